//! Encoded write requests, as the load generators produce them.

/// Samples per request, which is the default of Prometheus remote write.
pub(crate) const SAMPLES_PER_REQUEST: usize = 2_000;

/// A request body and the number of samples in it.
pub(crate) struct EncodedRequest {
    pub(crate) body: Vec<u8>,
    pub(crate) samples: u64,
}
