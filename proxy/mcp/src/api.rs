//! Sends the API requests of a tool call and collects their warnings.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tricord_api::client::{
    ApiRequest, MissingData, RequestTarget, ResponseOutcome, decode, decode_data, error_message,
    header_warnings,
};

use crate::backend::{ApiBackend, ApiResponse};
use crate::error::Error;

/// Maximum length of a request's path and query. HTTP libraries reject 64 KiB.
const MAX_TARGET_BYTES: usize = 60_000;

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
    allows_partial: bool,
    warnings: Mutex<ApiWarnings>,
}

impl ApiSession {
    pub(crate) fn new(backend: Arc<dyn ApiBackend>, allows_partial: bool) -> Self {
        Self { backend, allows_partial, warnings: Mutex::default() }
    }

    /// Returns the `data` of a successful response.
    pub(crate) async fn get<R: DeserializeOwned>(&self, request: ApiRequest<R>) -> Result<R, Error> {
        Ok(decode_data(&self.get_body(request.target).await?)?)
    }

    /// Decodes a successful response that has no envelope.
    pub(crate) async fn get_bare<T: DeserializeOwned>(&self, request: ApiRequest) -> Result<T, Error> {
        Ok(decode(&self.get_body(request.target).await?)?)
    }

    /// Returns the body of a successful response, and records its warnings.
    pub(crate) async fn get_body(&self, target: RequestTarget) -> Result<Vec<u8>, Error> {
        if target.as_str().len() > MAX_TARGET_BYTES {
            return Err(Error::InvalidArgument(format!(
                "the arguments exceed the limit of {MAX_TARGET_BYTES} bytes after URL encoding"
            )));
        }

        let target = if self.allows_partial { target.param("partial_response", "allow") } else { target };
        let response = self.backend.get(target.as_str()).await?;
        let status = response.status;
        if !status.is_success() {
            let message = error_message(&response.body);
            let message = if message.is_empty() { status.to_string() } else { message };
            return Err(Error::Api { status, message });
        }

        self.record_headers(&response);
        for warning in ResponseOutcome::from_body(&response.body).into_annotations() {
            self.warn(warning);
        }
        Ok(response.body)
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
        let missing = MissingData::from_headers(&response.headers);
        if let Some(count) = missing.spans {
            self.warn(format!("the trace is too large, and {count} of its spans were not read"));
        } else if let Some(&warning) = header_warnings(&response.headers).first() {
            self.warn(warning.to_owned());
        }
        if let Some(clusters) = missing.clusters {
            self.warn(format!("partial result: data of the clusters {clusters} is missing"));
        }
        let mut warnings = self.warnings.lock();
        warnings.missing_shards.extend(missing.shards);
        warnings.stale_shards.extend(missing.stale_shards);
    }
}
