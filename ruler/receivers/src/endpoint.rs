//! Posts JSON to a configured URL and classifies the response.

use std::path::{Path, PathBuf};
use std::time::Duration;

use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER};
use reqwest::{Response, StatusCode, Url};
use serde_json::Value;
use tricord_http_client::{HttpClient, HttpClientConfig, InlineOrFile, Secret, read_body};
use tricord_runtime::now_ms;

use crate::error::{ConfigError, DeliveryError, ReplyScrubber};
use crate::text::parse_http_url;

/// The default `timeout` for the API of a service, which responds quickly and gets one request at a time.
pub(crate) const API_TIMEOUT: Duration = Duration::from_secs(30);
/// The default `timeout` for a webhook or mail server, which may do its work before it responds and repeats
/// that work for every retry. Alertmanager waits for `group_interval`, whose default this is.
pub(crate) const SLOW_SERVER_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const MAX_RESPONSE_BYTES: usize = 256 << 10;
const MAX_RETRY_AFTER: Duration = Duration::from_secs(15 * 60);

/// A URL that receives JSON. Redirects are never followed, so only the configured address is called.
#[derive(Clone, Debug)]
pub struct WebhookEndpoint {
    url: InlineOrFile,
    client: HttpClient,
    timeout: Duration,
}

/// Returns the error that a service reports in a response body.
pub(crate) type BodyCheck = fn(&str) -> Result<(), DeliveryError>;

/// The HTTP methods that the APIs of services require.
#[derive(Clone, Copy, Default)]
pub(crate) enum RequestMethod {
    #[default]
    Post,
    Put,
    /// The body is not sent.
    Get,
}

/// The method of a request, and its additions to the URL and headers of the endpoint.
#[derive(Clone, Default)]
pub(crate) struct RequestTarget {
    pub(crate) method: RequestMethod,
    /// Path segments. They are percent-encoded, so that a value cannot select another resource.
    pub(crate) path: Vec<String>,
    pub(crate) query: Vec<(&'static str, String)>,
    /// Headers with credentials. Their names are lowercase.
    pub(crate) headers: Vec<(&'static str, String)>,
}

impl RequestTarget {
    fn extend_url(&self, url: &mut Url) {
        if !self.path.is_empty()
            && let Ok(mut segments) = url.path_segments_mut()
        {
            segments.pop_if_empty().extend(&self.path);
        }
        for (name, value) in &self.query {
            url.query_pairs_mut().append_pair(name, value);
        }
    }
}

/// One request to a [`WebhookEndpoint`].
pub(crate) struct JsonRequest<'a> {
    pub(crate) idempotency_key: &'a str,
    pub(crate) body: &'a Value,
    pub(crate) target: RequestTarget,
    /// The secrets of the request, apart from those of the endpoint.
    pub(crate) scrubber: ReplyScrubber,
    /// `None` if the status alone indicates success.
    pub(crate) check_body: Option<BodyCheck>,
    /// The status with which the service reports its rate limit, if that is not 429.
    pub(crate) rate_limit_status: Option<StatusCode>,
}

impl<'a> JsonRequest<'a> {
    pub(crate) fn new(idempotency_key: &'a str, body: &'a Value, scrubber: ReplyScrubber) -> Self {
        Self {
            idempotency_key,
            body,
            target: RequestTarget::default(),
            scrubber,
            check_body: None,
            rate_limit_status: None,
        }
    }
}

impl WebhookEndpoint {
    /// Validates the settings and resolves their paths against `dir`. Files are read for each request.
    ///
    /// # Errors
    /// If the URL is missing or invalid, or `http_config` is invalid.
    pub fn new(
        url: Option<Secret>,
        url_file: Option<PathBuf>,
        http_config: Option<HttpClientConfig>,
        dir: &Path,
    ) -> Result<Self, ConfigError> {
        let url =
            InlineOrFile::from_config("url", url, url_file, dir).map_err(|error| ConfigError(error.0))?;
        let url = url.ok_or_else(|| ConfigError("url or url_file is required".to_owned()))?;
        Self::from_source("url", url, http_config.unwrap_or_default(), dir).map_err(ConfigError)
    }

    /// Like [`WebhookEndpoint::new`], for a URL from the setting `name`.
    pub(crate) fn from_source(
        name: &str,
        url: InlineOrFile,
        http_config: HttpClientConfig,
        dir: &Path,
    ) -> Result<Self, String> {
        if let InlineOrFile::Inline(Secret(text)) = &url {
            if text.contains("{{") {
                return Err(format!("{name} cannot be a template; use one receiver for each URL"));
            }
            parse_http_url(text).ok_or_else(|| format!("{name} must be an http or https URL"))?;
        }
        let settings = HttpClientConfig { follow_redirects: Some(false), ..http_config }.into_settings(dir);
        let client = HttpClient::new(settings.map_err(|error| format!("http_config: {error}"))?);
        Ok(Self { url, client, timeout: API_TIMEOUT })
    }

    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    pub(crate) fn url(&self) -> &InlineOrFile {
        &self.url
    }

    /// Makes one attempt to post `body`, with the header `Idempotency-Key`. The caller applies a timeout.
    ///
    /// # Errors
    /// If the request fails or the response status is not 2xx.
    pub async fn post_json(&self, idempotency_key: &str, body: &Value) -> Result<(), DeliveryError> {
        let request = JsonRequest::new(idempotency_key, body, ReplyScrubber::default());
        self.send_without_timeout(request).await.map(drop)
    }

    pub(crate) async fn post(&self, request: JsonRequest<'_>) -> Result<(), DeliveryError> {
        self.send(request).await.map(drop)
    }

    /// Returns the body of the response, which is empty unless the request has a `check_body`.
    pub(crate) async fn send(&self, request: JsonRequest<'_>) -> Result<String, DeliveryError> {
        let result = tokio::time::timeout(self.timeout, self.send_without_timeout(request)).await;
        result.unwrap_or_else(|_| Err(DeliveryError::timeout(self.timeout)))
    }

    async fn send_without_timeout(&self, mut request: JsonRequest<'_>) -> Result<String, DeliveryError> {
        // A problem with a file is transient, because the operator can fix it without a reload.
        let url = self.url.load().await.map_err(DeliveryError::transient)?;
        let mut url = parse_http_url(&url)
            .ok_or_else(|| DeliveryError::transient("the URL file does not contain an http or https URL"))?;
        request.target.extend_url(&mut url);
        request.scrubber.add_url(&url);

        let key = HeaderValue::from_str(request.idempotency_key)
            .map_err(|_| DeliveryError::permanent("the idempotency key is not a valid header value"))?;
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert("idempotency-key", key);
        for (name, value) in &request.target.headers {
            let mut value = HeaderValue::from_str(value).map_err(|_| {
                DeliveryError::permanent(format!("the secret for the header {name} has an invalid character"))
            })?;
            value.set_sensitive(true);
            headers.insert(*name, value);
        }

        let body = request.body.to_string();
        let response = match request.target.method {
            RequestMethod::Post => self.client.post(&url, headers, body.into()).await,
            RequestMethod::Put => self.client.put(&url, headers, body.into()).await,
            RequestMethod::Get => self.client.get(&url, headers).await,
        };
        self.check_response(response.map_err(DeliveryError::transient)?, &request).await
    }

    async fn check_response(
        &self,
        response: Response,
        request: &JsonRequest<'_>,
    ) -> Result<String, DeliveryError> {
        let status = response.status();
        if status.is_success() && request.check_body.is_none() {
            return Ok(String::new());
        }
        if status.is_redirection() {
            return Err(DeliveryError::permanent(format!(
                "server responded with {status}, and redirects are not followed; configure the final URL"
            )));
        }
        let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let retry_after = retry_after.and_then(|value| parse_retry_after(value, now_ms()));
        let body = match read_body(response, MAX_RESPONSE_BYTES).await {
            Ok(body) => decode_body(&body),
            Err(error) if status.is_success() => return Err(DeliveryError::transient(error)),
            Err(_) => String::new(),
        };
        let error = match request.check_body.and_then(|check| check(&body).err()) {
            Some(error) => error,
            None if status.is_success() => return Ok(body),
            None => DeliveryError::permanent(body),
        };
        let mut message = format!("server responded with {status}");
        let reason = request.scrubber.scrub(&error.message);
        if !reason.is_empty() && !self.client.contains_secret(&error.message) {
            message = format!("{message}: {reason}");
        }
        let is_retryable = error.is_retryable
            || status.is_server_error()
            || request.rate_limit_status == Some(status)
            || matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS);
        let retry_after = retry_after.max(error.retry_after).filter(|_| is_retryable);
        let retry_after = retry_after.map(|delay| delay.min(MAX_RETRY_AFTER));
        Err(DeliveryError { message, is_retryable, retry_after })
    }
}

/// Returns a response body as text. JSON is encoded again, so that optional escapes cannot disguise a secret.
fn decode_body(body: &[u8]) -> String {
    match serde_json::from_slice::<Value>(body) {
        Ok(value) => value.to_string(),
        Err(_) => String::from_utf8_lossy(body).into_owned(),
    }
}

/// Parses a `Retry-After` header, which is a number of seconds or a date.
fn parse_retry_after(value: &str, now_ms: i64) -> Option<Duration> {
    let delay = match value.trim().parse::<u64>() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let time = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(value).ok()?;
            Duration::from_millis(u64::try_from(time.as_millisecond() - now_ms).ok()?)
        }
    };
    Some(delay.min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date_and_is_capped() {
        for (value, seconds) in [
            ("7", Some(7)),
            ("86400", Some(900)),
            ("Thu, 01 Jan 1970 00:01:30 GMT", Some(30)),
            ("Thu, 01 Jan 1970 00:00:30 GMT", None),
            ("-1", None),
            ("soon", None),
        ] {
            assert_eq!(parse_retry_after(value, 60_000), seconds.map(Duration::from_secs), "{value}");
        }
    }
}
