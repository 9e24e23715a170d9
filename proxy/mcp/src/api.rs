//! Builds API requests, decodes their responses and collects their warnings.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::backend::{ApiBackend, ApiResponse};
use crate::error::Error;
use crate::json::{items, text};
use crate::time::{TimeRange, format_seconds};

/// Maximum length of a request's path and query. HTTP libraries reject 64 KiB.
const MAX_TARGET_BYTES: usize = 60_000;
/// Everything except the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The path and query of a URL. The path is a constant with at most one encoded segment, so an argument cannot
/// select another route.
#[derive(Clone, Debug)]
pub(crate) struct RequestTarget {
    encoded: String,
}

impl RequestTarget {
    pub(crate) fn new(path: &'static str) -> Self {
        Self { encoded: path.to_owned() }
    }

    /// Replaces `{}` in `template` with `name`.
    pub(crate) fn with_segment(template: &'static str, name: &str) -> Result<Self, Error> {
        // URL parsers resolve dot segments even if they are percent-encoded.
        if matches!(name, "" | "." | "..") {
            return Err(Error::InvalidArgument(format!("{name:?} is not a valid name or ID")));
        }
        Ok(Self { encoded: template.replace("{}", &utf8_percent_encode(name, RESERVED).to_string()) })
    }

    /// Adds a parameter, unless its value is empty.
    pub(crate) fn param(mut self, name: &'static str, value: impl Display) -> Self {
        let value = value.to_string();
        if !value.is_empty() {
            self.encoded.push(if self.encoded.contains('?') { '&' } else { '?' });
            self.encoded.extend(utf8_percent_encode(name, RESERVED));
            self.encoded.push('=');
            self.encoded.extend(utf8_percent_encode(&value, RESERVED));
        }
        self
    }

    /// Adds the parameters `start` and `end`.
    pub(crate) fn range(self, range: TimeRange) -> Self {
        self.param("start", format_seconds(range.start_ms)).param("end", format_seconds(range.end_ms))
    }

    /// Adds the parameters `baseline_start` and `baseline_end` if there is a baseline.
    pub(crate) fn baseline(self, baseline: Option<TimeRange>) -> Self {
        let Some(range) = baseline else { return self };
        self.param("baseline_start", format_seconds(range.start_ms))
            .param("baseline_end", format_seconds(range.end_ms))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.encoded
    }
}

/// The reasons why a result may be incomplete.
#[derive(Debug, Default)]
pub(crate) struct ApiWarnings {
    pub(crate) messages: Vec<String>,
    /// The distinct values of `X-Tricord-Missing-Shards`.
    pub(crate) missing_shards: BTreeSet<String>,
    /// The distinct values of `X-Tricord-Behind-Shards`.
    pub(crate) stale_shards: BTreeSet<String>,
}

/// Sends the requests of one tool call.
pub(crate) struct ApiSession {
    backend: Arc<dyn ApiBackend>,
    warnings: Mutex<ApiWarnings>,
}

impl ApiSession {
    pub(crate) fn new(backend: Arc<dyn ApiBackend>) -> Self {
        Self { backend, warnings: Mutex::default() }
    }

    /// Returns the JSON body of a successful response, or its `data` if it has the Prometheus envelope.
    pub(crate) async fn get(&self, target: RequestTarget) -> Result<Value, Error> {
        if target.as_str().len() > MAX_TARGET_BYTES {
            return Err(Error::InvalidArgument(format!(
                "the arguments exceed the limit of {MAX_TARGET_BYTES} bytes after URL encoding"
            )));
        }
        let response = self.backend.get(target.as_str()).await?;
        let mut body = decode_body(&response)?;
        self.record_headers(&response);
        for warning in items(&body["warnings"]).iter().chain(items(&body["infos"])) {
            self.warn(text(warning).to_owned());
        }
        let data = body.get_mut("data").map(Value::take);
        Ok(data.unwrap_or(body))
    }

    /// Adds a warning to the result, unless it already has the same one.
    pub(crate) fn warn(&self, message: String) {
        let mut warnings = self.warnings.lock();
        if !warnings.messages.contains(&message) {
            warnings.messages.push(message);
        }
    }

    pub(crate) fn into_warnings(self) -> ApiWarnings {
        self.warnings.into_inner()
    }

    /// Records the headers of a partial response. Tempo's responses report missing data only there.
    fn record_headers(&self, response: &ApiResponse) {
        let header = |name: &str| Some(response.headers.get(name)?.to_str().ok()?.to_owned());
        if let Some(count) = header("x-tricord-missing-spans") {
            self.warn(format!("the trace is too large, and {count} of its spans were not read"));
        } else if let Some(warning) = header("x-tricord-warning") {
            self.warn(warning);
        }
        if let Some(clusters) = header("x-tricord-missing-clusters") {
            self.warn(format!("partial result: data of the clusters {clusters} is missing"));
        }
        let mut warnings = self.warnings.lock();
        warnings.missing_shards.extend(header("x-tricord-missing-shards"));
        warnings.stale_shards.extend(header("x-tricord-behind-shards"));
    }
}

fn decode_body(response: &ApiResponse) -> Result<Value, Error> {
    let (status, json) = (response.status, serde_json::from_slice::<Value>(&response.body));
    if status.is_success() {
        return json.map_err(|error| Error::Transport(format!("the API response is not JSON: {error}")));
    }
    // The Loki and Tempo APIs report errors as plain text.
    let message = json.ok().and_then(|json| json["error"].as_str().map(str::to_owned));
    let message = message.unwrap_or_else(|| String::from_utf8_lossy(&response.body).trim().to_owned());
    Err(Error::Api { status, message: if message.is_empty() { status.to_string() } else { message } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_cannot_change_the_route_or_add_parameters() {
        let template = "/api/v1/label/{}/values";
        let target = RequestTarget::with_segment(template, "../../status/cluster?a=#").unwrap();
        assert_eq!(
            target.param("match[]", "a&snapshot=b").param("empty", "").param("limit", 5).as_str(),
            "/api/v1/label/..%2F..%2Fstatus%2Fcluster%3Fa%3D%23/values?match%5B%5D=a%26snapshot%3Db&limit=5"
        );
        for name in ["", ".", ".."] {
            assert!(RequestTarget::with_segment(template, name).is_err(), "{name:?}");
        }
    }
}
