//! Encoded write requests, as the load generators produce them.

/// Samples in a request, as Prometheus sends them by default.
pub(crate) const SAMPLES_PER_REQUEST: usize = 2_000;

/// A request and what it holds.
pub(crate) struct Request {
    pub(crate) body: Vec<u8>,
    pub(crate) samples: u64,
}
