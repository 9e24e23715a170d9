//! Passes the series of remote read responses to the batcher.

use std::io::BufRead;

use tricord_remote_read::SeriesSink;
pub use tricord_remote_read::encode_request;

use crate::batcher::RequestBatcher;
use crate::error::Error;
use crate::time_series::{HISTOGRAMS_FIELD, SAMPLES_FIELD, histogram_time_ms, sample_time_ms};

/// Passes the series of a response to the batcher.
///
/// # Errors
/// If the response is unreadable, malformed or too large.
pub fn read_response(
    content_type: &str,
    body: impl BufRead,
    batcher: &mut RequestBatcher,
) -> Result<(), Error> {
    let result = tricord_remote_read::read_response(content_type, body, batcher);
    batcher.check_canceled()?;
    Ok(result?)
}

/// Remote write uses the same messages, so samples and histograms are copied without decoding them.
impl SeriesSink for RequestBatcher {
    fn start_series(&mut self, labels: &[(&str, &str)]) -> bool {
        self.begin_series(labels, &[])
    }

    fn push_sample_message(&mut self, message: &[u8]) {
        self.push_encoded(SAMPLES_FIELD, sample_time_ms(message), message);
    }

    fn push_histogram_message(&mut self, message: &[u8]) {
        self.push_encoded(HISTOGRAMS_FIELD, histogram_time_ms(message), message);
    }

    fn is_stopped(&self) -> bool {
        self.check_canceled().is_err()
    }
}
