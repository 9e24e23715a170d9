//! Passes the series of remote read responses to the batcher.

use std::io::BufRead;

use tricord_model::protobuf;
use tricord_remote_read::SeriesSink;
pub use tricord_remote_read::encode_request;

use crate::batcher::{HISTOGRAMS_FIELD, RequestBatcher, SAMPLES_FIELD};
use crate::error::Error;

/// Passes the series of a response to the batcher.
///
/// # Errors
/// If the response is unreadable, malformed or too large.
pub fn read_response(
    content_type: &str,
    body: impl BufRead,
    batcher: &mut RequestBatcher,
) -> Result<(), Error> {
    Ok(tricord_remote_read::read_response(content_type, body, batcher)?)
}

/// Remote write uses the same messages, so samples and histograms are copied without decoding them.
impl SeriesSink for RequestBatcher {
    fn start_series(&mut self, labels: &[(&str, &str)]) -> bool {
        self.begin_series(labels)
    }

    fn push_sample_message(&mut self, message: &[u8]) {
        self.push_encoded(SAMPLES_FIELD, protobuf::number(message, 2) as i64, message);
    }

    fn push_histogram_message(&mut self, message: &[u8]) {
        self.push_encoded(HISTOGRAMS_FIELD, protobuf::number(message, 15) as i64, message);
    }

    fn is_stopped(&self) -> bool {
        self.check_canceled().is_err()
    }
}
