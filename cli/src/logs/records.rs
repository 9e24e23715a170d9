//! Reads the newline-delimited JSON of an export or a live tail.

use anyhow::{Context, anyhow};
use tricord_api::client::{ApiRequest, error_message};

use super::lines::ExportRecord;
use crate::client::ApiClient;

/// A failed request for log lines.
pub(super) enum FetchError {
    /// A retry may succeed.
    Transient(anyhow::Error),
    /// A retry cannot succeed.
    Permanent(anyhow::Error),
}

/// An open response.
pub(super) struct RecordStream {
    response: reqwest::Response,
    /// The beginning of the next record.
    buffer: Vec<u8>,
}

impl RecordStream {
    /// Sends a request. The statuses 5xx and 429 are transient errors.
    pub(super) async fn open(server: &ApiClient, request: ApiRequest) -> Result<Self, FetchError> {
        let response = server.send(request).await.map_err(FetchError::Transient)?;
        let status = response.status();
        if status.is_success() {
            return Ok(Self { response, buffer: Vec::new() });
        }

        let message = error_message(&response.bytes().await.unwrap_or_default());
        let error = anyhow!("{message} ({status})");
        if status.is_server_error() || status.as_u16() == 429 {
            Err(FetchError::Transient(error))
        } else {
            Err(FetchError::Permanent(error))
        }
    }

    /// Returns the records that the next chunk completes. The caller must stop at the record that ends the response.
    pub(super) async fn read(&mut self) -> Result<Vec<ExportRecord>, FetchError> {
        let chunk = self
            .response
            .chunk()
            .await
            .context("the response was truncated")
            .map_err(FetchError::Transient)?;
        let chunk = chunk.ok_or_else(|| FetchError::Transient(anyhow!("the response was truncated")))?;
        self.buffer.extend_from_slice(&chunk);

        let Some(end) = self.buffer.iter().rposition(|byte| *byte == b'\n') else { return Ok(Vec::new()) };
        let records = serde_json::Deserializer::from_slice(&self.buffer[..end]).into_iter::<ExportRecord>();
        let records = records.collect::<Result<Vec<_>, _>>().context("cannot parse the response");
        self.buffer.drain(..=end);
        records.map_err(FetchError::Permanent)
    }
}
