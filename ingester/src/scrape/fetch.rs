//! Sends a scrape request and reads the response within the job's limits.

use bytes::Bytes;
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, StatusCode};
use tricord_http_client::HttpClient;
use tricord_scrape_targets::{ScrapeSettings, ScrapeTarget};

use crate::config::Config;
use crate::decode::exposition::ExpositionFormat;
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::receive::body::{self, ContentEncoding};

/// A gzip stream ends with the size of its content, which estimates the cost of decoding it.
const GZIP_SIZE_BYTES: usize = 4;

/// A response as it was received.
#[derive(Clone, Debug)]
pub(super) struct ScrapeBody {
    pub(super) bytes: Bytes,
    pub(super) encoding: ContentEncoding,
    pub(super) format: ExpositionFormat,
    /// The maximum size after decompression.
    pub(super) max_bytes: usize,
}

impl ScrapeBody {
    /// Returns the size after decompression, according to the target.
    pub(super) fn estimated_size(&self) -> usize {
        match (self.encoding, self.bytes.last_chunk::<GZIP_SIZE_BYTES>()) {
            (ContentEncoding::Gzip, Some(size)) => self.bytes.len().max(u32::from_le_bytes(*size) as usize),
            _ => self.bytes.len(),
        }
    }

    pub(super) fn decompress(&self, reservation: &mut InFlightReservation) -> Result<Bytes, String> {
        body::decompress(self.encoding, self.bytes.clone(), self.max_bytes, reservation)
            .map_err(|error| describe_body_error(error, self.max_bytes))
    }
}

fn describe_body_error(error: Error, max_bytes: usize) -> String {
    match error {
        Error::Overloaded { message, .. } => message,
        Error::TooLarge(_) => format!(
            "body size limit exceeded: the response is larger than {max_bytes} bytes; see body_size_limit \
             and ingester.max_scrape_bytes"
        ),
        other => other.to_string().replace("request body", "response body"),
    }
}

/// Scrapes a target. The response is charged to `reservation`.
pub(super) async fn fetch(
    client: &HttpClient,
    target: &ScrapeTarget,
    settings: &ScrapeSettings,
    config: &Config,
    reservation: &mut InFlightReservation,
) -> Result<ScrapeBody, String> {
    let max_bytes = match settings.body_size_limit {
        0 => config.max_scrape_bytes.as_usize(),
        limit => limit.min(config.max_scrape_bytes.as_usize()),
    };

    let request = async {
        let response = client.get(&target.url, request_headers(target, settings)).await;
        let (head, body) = http::Response::from(response.map_err(|error| error.0)?).into_parts();
        if head.status != StatusCode::OK {
            return Err(format!("server returned HTTP status {}", head.status));
        }

        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let format = ExpositionFormat::from_content_type(header(CONTENT_TYPE));
        let format = format.or(settings.fallback_format).unwrap_or(ExpositionFormat::Text);
        let encoding = ContentEncoding::from_name(header(CONTENT_ENCODING)).unwrap_or(ContentEncoding::None);

        let bytes = body::read(axum::body::Body::new(body), max_bytes, target.timeout, reservation).await;
        let bytes = bytes.map_err(|error| describe_body_error(error, max_bytes))?;
        Ok(ScrapeBody { bytes, encoding, format, max_bytes })
    };

    tokio::time::timeout(target.timeout, request)
        .await
        .unwrap_or_else(|_| Err(format!("scrape timed out after {:?}; see scrape_timeout", target.timeout)))
}

fn request_headers(target: &ScrapeTarget, settings: &ScrapeSettings) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(ACCEPT, settings.accept.clone());
    let encoding = if settings.enable_compression { "gzip" } else { "identity" };
    headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(encoding));
    if let Ok(seconds) = HeaderValue::try_from(target.timeout.as_secs_f64().to_string()) {
        headers.insert("x-prometheus-scrape-timeout-seconds", seconds);
    }
    headers
}
