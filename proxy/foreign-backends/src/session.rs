//! The state that the requests for one fragment share: the transport, the limits and the warnings.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::StreamExt;
use futures::future::{BoxFuture, Either, select};
use futures::stream::FuturesUnordered;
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
    /// The position among the member's replicas, if the session reads only one of them.
    position: usize,
}

/// The result of a read from one replica, with the final state of its session.
pub(crate) struct ReplicaRead<T> {
    result: Result<T, Error>,
    position: usize,
    received_bytes: u64,
    warnings: BTreeSet<String>,
    is_incomplete: bool,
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
            position: 0,
        }
    }

    pub(crate) fn has_replicas(&self) -> bool {
        !self.transport.replicas().is_empty()
    }

    /// Returns a session for each address of the member.
    pub(crate) fn replica_sessions(&self) -> Vec<Self> {
        let mut transports = self.transport.replicas();
        if transports.is_empty() {
            transports.push(self.transport);
        }

        let mut sessions = Vec::new();
        for (position, transport) in transports.into_iter().enumerate() {
            let warnings = BTreeSet::new();
            sessions.push(Self {
                transport,
                position,
                warnings,
                received_bytes: 0,
                is_incomplete: false,
                ..*self
            });
        }
        sessions
    }

    /// Ends one of the [`Self::replica_sessions`].
    pub(crate) fn finish_read<T>(self, result: Result<T, Error>) -> ReplicaRead<T> {
        let Self { position, received_bytes, warnings, is_incomplete, .. } = self;
        ReplicaRead { result, position, received_bytes, warnings, is_incomplete }
    }

    /// Returns the results of the replicas that respond, in the configured order. Fails if none does.
    pub(crate) async fn gather<T>(
        &mut self,
        reads: Vec<BoxFuture<'_, ReplicaRead<T>>>,
    ) -> Result<Vec<T>, Error> {
        let count = reads.len();
        let mut reads = FuturesUnordered::from_iter(reads);
        let mut results = BTreeMap::new();
        let mut failures = Vec::new();
        let mut is_incomplete = true;
        loop {
            let read = if results.is_empty() {
                reads.next().await
            } else {
                match select(reads.next(), self.transport.wait_for_slow_replicas()).await {
                    Either::Left((read, _)) => read,
                    Either::Right(_) => None,
                }
            };
            let Some(read) = read else { break };

            self.received_bytes += read.received_bytes;
            read.warnings.iter().for_each(|warning| self.warn(warning));
            match read.result {
                Ok(result) => {
                    results.insert(read.position, result);
                    is_incomplete &= read.is_incomplete;
                }
                Err(Error::Unavailable(reason)) => failures.push(reason),
                Err(error) => return Err(error),
            }
        }

        if results.is_empty() {
            return Err(Error::Unavailable(failures.join("; ")));
        }
        if results.len() < count {
            self.warn(&format!(
                "only {} of {count} replicas responded, so the data can have gaps",
                results.len()
            ));
        }
        self.is_incomplete |= is_incomplete;
        Ok(results.into_values().collect())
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

    /// Fetches a status page. Returns the default if the server does not have it.
    pub(crate) async fn fetch_status<T: DeserializeOwned + Default>(
        &mut self,
        path: &str,
    ) -> Result<T, Error> {
        let response = self.send(ApiRequest::get(path)).await?;
        let body = response.body.get(..MAX_INLINE_BYTES as usize).unwrap_or(&response.body[..]);
        Ok(serde_json::from_slice(body).unwrap_or_default())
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

/// Returns the major and minor number of a version such as `v2.43.0`.
pub(crate) fn parse_version(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.trim_start_matches('v').split('.').map(|number| number.parse::<u32>().ok());
    Some((numbers.next()??, numbers.next().flatten().unwrap_or(0)))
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
