//! Checks of the server that commands run before they write historical samples.

use anyhow::{Context, Result, bail};
use reqwest::StatusCode;
use serde::de::DeserializeOwned;
use tricord_api::client::prometheus::RuntimeInfo;
use tricord_api::client::{ApiRequest, decode_data};
use tricord_api::routes::prometheus;
use tricord_model::HumanDuration;

use crate::client::ApiClient;
use crate::{remote_write, retry};

/// Safety margin subtracted from the retention, so that samples do not expire between their query and their
/// write.
const RETENTION_MARGIN_MS: i64 = 10 * 60_000;

/// Sends an empty write to detect a missing permission or an incorrect URL before any work is done.
pub(crate) async fn check_write_access(writer: &ApiClient) -> Result<()> {
    let response = writer.remote_write(remote_write::encode_request(&[])?).await?;
    match response.status() {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            bail!("write access denied: {}", retry::read_error(response).await)
        }
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
            let message = retry::read_error(response).await;
            bail!("the server does not accept writes: {message}; set --write-url to an ingester")
        }
        _ => Ok(()),
    }
}

/// Fetches the maximum age of writable samples in milliseconds: the retention minus a safety margin. Returns
/// `None` if the retention is unknown or unlimited.
pub(crate) async fn fetch_retention_ms(server: &ApiClient) -> Result<Option<i64>> {
    let request = prometheus::RUNTIME_INFO.request(&()).returning();
    let RuntimeInfo { storage_retention } = fetch_data(server, request).await?;

    let retention = storage_retention.parse::<HumanDuration>().ok().filter(|retention| !retention.is_zero());
    let retention_ms = retention.and_then(|retention| i64::try_from(retention.as_millis()).ok());
    Ok(retention_ms.map(max_writable_age_ms))
}

/// Subtracts the safety margin from a retention period.
pub(crate) fn max_writable_age_ms(retention_ms: i64) -> i64 {
    retention_ms - (retention_ms / 10).min(RETENTION_MARGIN_MS)
}

/// Fetches the `data` field of a Prometheus API response.
pub(crate) async fn fetch_data<T: DeserializeOwned>(server: &ApiClient, request: ApiRequest<T>) -> Result<T> {
    let response = server.fetch(request.returning()).await?;
    if !response.status.is_success() {
        bail!("{} responded with {}: {}", response.url, response.status, response.body.trim());
    }

    decode_data(response.body.as_bytes())
        .with_context(|| format!("{} did not return a valid Prometheus API response", response.url))
}
