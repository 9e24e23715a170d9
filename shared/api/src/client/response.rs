//! Decodes the envelopes, errors, warnings and partial-result headers of responses.

use axum::http::HeaderMap;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::ClientError;

/// Decodes a whole body. Use only this deserializer for responses, because each further deserializer compiles
/// the types again.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(ClientError::InvalidResponse)
}

/// Decodes the `data` of an envelope.
pub fn decode_data<T: DeserializeOwned>(body: &[u8]) -> Result<T, ClientError> {
    #[derive(Deserialize)]
    struct DataField<T> {
        data: T,
    }

    Ok(decode::<DataField<T>>(body)?.data)
}

/// The fields of an envelope other than `data`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ResponseOutcome {
    status: String,
    /// The class of the error, such as `timeout`.
    pub error_type: Option<String>,
    /// The error message.
    pub error: Option<String>,
    /// The error message of the Alertmanager API.
    pub message: Option<String>,
    warnings: Option<Vec<String>>,
    infos: Option<Vec<String>>,
}

impl ResponseOutcome {
    /// Reads the fields from a body. They are empty unless the body is an envelope.
    #[must_use]
    pub fn from_body(body: &[u8]) -> Self {
        decode(body).unwrap_or_default()
    }

    /// Returns whether the envelope reports success.
    #[must_use]
    pub fn is_success(&self) -> bool {
        self.status == "success"
    }

    /// Returns the warnings, followed by the infos.
    #[must_use]
    pub fn into_annotations(self) -> Vec<String> {
        self.warnings.into_iter().chain(self.infos).flatten().collect()
    }
}

/// Returns the message of an error response. The Loki and Tempo APIs report errors as plain text.
#[must_use]
pub fn error_message(body: &[u8]) -> String {
    ResponseOutcome::from_body(body).error.unwrap_or_else(|| String::from_utf8_lossy(body).trim().to_owned())
}

/// Returns the warnings of a response that has no envelope.
#[must_use]
pub fn header_warnings(headers: &HeaderMap) -> Vec<&str> {
    headers.get_all("x-tricord-warning").iter().filter_map(|warning| warning.to_str().ok()).collect()
}

/// The headers that mark a response as partial.
#[derive(Debug)]
pub struct MissingData {
    /// The shards that did not respond.
    pub shards: Option<String>,
    /// The shards that may be missing their newest writes.
    pub stale_shards: Option<String>,
    /// The federation members that did not respond.
    pub clusters: Option<String>,
    /// The number of spans that were not read, because their trace is too large.
    pub spans: Option<String>,
}

impl MissingData {
    /// Reads the headers of a response.
    #[must_use]
    pub fn from_headers(headers: &HeaderMap) -> Self {
        let header = |name: &str| Some(headers.get(name)?.to_str().unwrap_or_default().to_owned());
        Self {
            shards: header("x-tricord-missing-shards"),
            stale_shards: header("x-tricord-behind-shards"),
            clusters: header("x-tricord-missing-clusters"),
            spans: header("x-tricord-missing-spans"),
        }
    }

    /// Describes the affected shards and clusters. Returns an empty string if there are none.
    #[must_use]
    pub fn describe(self) -> String {
        let descriptions = [
            self.shards.map(|shards| format!("the data of shards {shards}")),
            self.stale_shards.map(|shards| format!("possibly the newest writes of shards {shards}")),
            self.clusters.map(|names| format!("data of the clusters {names}")),
        ];
        descriptions.into_iter().flatten().collect::<Vec<_>>().join(", and ")
    }
}
