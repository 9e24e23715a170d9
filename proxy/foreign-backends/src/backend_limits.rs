//! Works within the limits that a backend sets on one request.
//!
//! The limits are configurable and no API reports them, so they are recognized by their error messages.

use std::ops::Range;

use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::{BackendSession, error_message};
use crate::transport::BackendResponse;

/// Parts of the messages with which Loki and Tempo reject a long time range.
const RANGE_LIMIT_MESSAGES: [&str; 2] =
    ["time range exceeds the", "range specified by start and end exceeds"];
/// Parts of the messages with which versions of Loki reject a result with many series.
const SERIES_LIMIT_MESSAGES: [&str; 2] = ["maximum number of series (", "maximum of series ("];
/// Maximum number of requests for a rejected range. It is enough for 30 days at Tempo 2's limit of 3 hours.
const MAX_SPLIT_REQUESTS: usize = 300;

/// Returns whether a backend's error message reports its limit on the time range or the number of series.
pub(crate) fn is_limit_message(message: &str) -> bool {
    RANGE_LIMIT_MESSAGES.iter().chain(&SERIES_LIMIT_MESSAGES).any(|part| message.contains(part))
}

fn exceeds_range_limit(response: &BackendResponse) -> bool {
    response.status.is_client_error() && {
        let message = error_message(response);
        RANGE_LIMIT_MESSAGES.iter().any(|part| message.contains(part))
    }
}

/// Requests a range of times or steps in slices that the backend accepts. The first slice is the whole range, and
/// each rejection halves the length of the following slices.
pub(crate) struct RangeSplitter {
    /// The part of the range that has no response yet.
    pub(crate) remaining: Range<i64>,
    is_forward: bool,
    /// `None` until the backend has rejected a slice.
    max_length: Option<i64>,
    split_requests: usize,
}

impl RangeSplitter {
    /// Creates a splitter that begins at the end of `range`. The range must not start below 0.
    pub(crate) fn newest_first(range: Range<i64>) -> Self {
        Self::new(range, false)
    }

    /// Creates a splitter that begins at the start of `range` if `is_forward` is set.
    pub(crate) fn new(range: Range<i64>, is_forward: bool) -> Self {
        Self { remaining: range, is_forward, max_length: None, split_requests: 0 }
    }

    /// Returns the next slice and its response, which may have any status, or `None` after the last slice.
    pub(crate) async fn send_next(
        &mut self,
        session: &mut BackendSession<'_>,
        build_request: impl Fn(Range<i64>) -> ApiRequest + Send,
    ) -> Result<Option<(Range<i64>, BackendResponse)>, Error> {
        while !self.remaining.is_empty() {
            self.split_requests += usize::from(self.max_length.is_some());
            if self.split_requests > MAX_SPLIT_REQUESTS {
                session.mark_incomplete(&format!(
                    "the time range needs more than {MAX_SPLIT_REQUESTS} requests; use a shorter range"
                ));
                break;
            }

            let Range { start, end } = self.remaining;
            let length = (end - start).min(self.max_length.unwrap_or(i64::MAX));
            let (slice, rest) = if self.is_forward {
                (start..start + length, start + length..end)
            } else {
                (end - length..end, start..end - length)
            };

            let request = build_request(slice.clone());
            let response = session.send(request).await?;
            if length > 1 && exceeds_range_limit(&response) {
                self.max_length = Some(length - length / 2);
            } else {
                self.remaining = rest;
                return Ok(Some((slice, response)));
            }
        }
        Ok(None)
    }
}
