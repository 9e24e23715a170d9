//! The fields of the `TimeSeries` message, which remote write and remote read share.

use tricord_model::protobuf;

/// The number of the `samples` field.
pub(crate) const SAMPLES_FIELD: u32 = 2;
/// The number of the `histograms` field.
pub(crate) const HISTOGRAMS_FIELD: u32 = 4;

/// Returns the timestamp of an encoded `Sample`.
pub(crate) fn sample_time_ms(message: &[u8]) -> i64 {
    protobuf::number(message, 2) as i64
}

/// Returns the timestamp of an encoded `Histogram`.
pub(crate) fn histogram_time_ms(message: &[u8]) -> i64 {
    protobuf::number(message, 15) as i64
}
