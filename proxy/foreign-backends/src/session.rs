//! The state that the requests for one fragment share: the transport, the limits and the warnings.

use std::collections::BTreeSet;

use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tricord_fragment::{Fragment, Partial, PartialBody, QueryLimits};

use crate::error::Error;
use crate::request::ApiRequest;
use crate::transport::{BackendResponse, BackendTransport};

/// Once a fragment has received this much data, its responses are processed in the blocking pool.
const MAX_INLINE_BYTES: u64 = 32 << 10;
/// Longer errors and warnings from a backend are truncated.
const MAX_MESSAGE_CHARS: usize = 500;
const MAX_WARNINGS: usize = 10;
/// Response headers with which a Tricord server reports missing data through the compatible APIs.
const MISSING_DATA_HEADERS: [&str; 3] =
    ["x-tricord-missing-shards", "x-tricord-missing-spans", "x-tricord-missing-clusters"];

/// Sends the requests for one fragment.
pub(crate) struct BackendSession<'a> {
    transport: &'a dyn BackendTransport,
    pub(crate) limits: QueryLimits,
    pub(crate) now_ms: i64,
    pub(crate) received_bytes: u64,
    pub(crate) warnings: BTreeSet<String>,
    pub(crate) is_incomplete: bool,
}

impl<'a> BackendSession<'a> {
    pub(crate) fn new(transport: &'a dyn BackendTransport, fragment: &Fragment) -> Self {
        Self {
            transport,
            limits: fragment.limits,
            now_ms: fragment.now_ms,
            received_bytes: 0,
            warnings: BTreeSet::new(),
            is_incomplete: false,
        }
    }

    /// Returns the response to a request, with any status.
    pub(crate) async fn send(&mut self, request: ApiRequest) -> Result<BackendResponse, Error> {
        let response = self.transport.send(request.build(self.limits.max_bytes)).await?;
        self.received_bytes += response.body.len() as u64;
        Ok(response)
    }

    /// Returns the body of a successful response, and converts any other response to an error.
    pub(crate) fn accept(&mut self, response: BackendResponse) -> Result<Bytes, Error> {
        let status = response.status;
        if matches!(status.as_u16(), 400 | 413 | 422) {
            return Err(Error::Rejected(error_message(&response)));
        }
        if !status.is_success() {
            // The body is omitted, because server errors can contain internal addresses.
            return Err(Error::Unavailable(format!("the server responded with status {status}")));
        }
        let has_missing_data = MISSING_DATA_HEADERS.iter().any(|name| response.headers.contains_key(*name));
        if has_missing_data || status == StatusCode::PARTIAL_CONTENT {
            self.mark_incomplete("the response is partial");
        }
        Ok(response.body)
    }

    /// Parses the body of a successful response.
    pub(crate) async fn parse_json<T: DeserializeOwned + Send + 'static>(
        &mut self,
        response: BackendResponse,
    ) -> Result<T, Error> {
        let body = self.accept(response)?;
        self.compute(move || serde_json::from_slice::<T>(&body).map_err(|error| malformed_json(&error))).await
    }

    pub(crate) async fn fetch_json<T: DeserializeOwned + Send + 'static>(
        &mut self,
        request: ApiRequest,
    ) -> Result<T, Error> {
        let response = self.send(request).await?;
        self.parse_json(response).await
    }

    /// Runs work whose cost depends on the size of the responses, without stalling the async runtime.
    pub(crate) async fn compute<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> R {
        tricord_runtime::blocking_when(self.received_bytes > MAX_INLINE_BYTES, work).await
    }

    pub(crate) fn warn(&mut self, warning: &str) {
        if self.warnings.len() < MAX_WARNINGS {
            self.warnings.insert(shorten(warning));
        }
    }

    pub(crate) fn mark_incomplete(&mut self, reason: &str) {
        self.is_incomplete = true;
        self.warn(reason);
    }

    /// Builds a partial with the sorted and distinct `items`. A `limit` of 0 applies only `max_series`.
    pub(crate) async fn list_partial<T: Ord + Send + 'static>(
        &self,
        mut items: Vec<T>,
        limit: u64,
        to_body: fn(Vec<T>) -> PartialBody,
    ) -> Result<Partial, Error> {
        let limits = self.limits;
        self.compute(move || -> Result<Partial, Error> {
            items.sort_unstable();
            items.dedup();
            let truncated = limit > 0 && items.len() as u64 > limit;
            if truncated {
                items.truncate(limit as usize);
            }
            check_series(&limits, items.len())?;
            Ok(Partial { truncated, ..Partial::new(to_body(items)) })
        })
        .await
    }
}

pub(crate) fn check_series(limits: &QueryLimits, count: usize) -> Result<(), Error> {
    check_limit(count as u64, limits.max_series, "series or values", "max_series")
}

pub(crate) fn check_samples(limits: &QueryLimits, count: u64) -> Result<(), Error> {
    check_limit(count, limits.max_samples, "samples", "max_samples")
}

pub(crate) fn check_bytes(limits: &QueryLimits, bytes: u64) -> Result<(), Error> {
    check_limit(bytes, limits.max_bytes, "bytes", "max_partial_bytes")
}

fn check_limit(value: u64, limit: u64, unit: &str, setting: &str) -> Result<(), Error> {
    if value <= limit {
        return Ok(());
    }
    Err(Error::Rejected(format!(
        "the result of one member has more than {limit} {unit}; narrow the query or raise the \
         proxy's {setting}"
    )))
}

/// Serde quotes unexpected strings, which can be as long as the response.
fn malformed_json(error: &serde_json::Error) -> Error {
    Error::malformed(shorten(&error.to_string()))
}

/// Returns the message of an error response, which is either plain text or JSON as in Prometheus.
pub(crate) fn error_message(response: &BackendResponse) -> String {
    #[derive(Deserialize)]
    struct ErrorBody {
        error: String,
    }
    let body = response.body.get(..MAX_INLINE_BYTES as usize).unwrap_or(&response.body[..]);
    match serde_json::from_slice::<ErrorBody>(body) {
        Ok(parsed) => shorten(&parsed.error),
        Err(_) if body.is_empty() => format!("the server responded with status {}", response.status),
        Err(_) => shorten(&String::from_utf8_lossy(body)),
    }
}

fn shorten(message: &str) -> String {
    let printable = |c: char| if c.is_control() { ' ' } else { c };
    message.trim().chars().take(MAX_MESSAGE_CHARS).map(printable).collect()
}
