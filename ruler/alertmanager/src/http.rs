//! The HTTP client of an Alertmanager set.

use std::path::Path;
use std::time::Duration;

use reqwest::Url;
use tricord_http_client::{HttpClient, HttpClientConfig};
use tricord_model::HumanDuration;

/// Alerts are resent about once a minute. By then a NAT or load balancer may have silently dropped an idle
/// connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// An HTTP client with a request timeout. Clones share the connection pool.
#[derive(Clone, Debug)]
pub(crate) struct AlertmanagerClient {
    pub(crate) client: HttpClient,
    timeout: Duration,
}

impl AlertmanagerClient {
    /// Validates `config` and resolves its paths against `dir`.
    pub(crate) fn new(mut config: HttpClientConfig, dir: &Path, timeout: Duration) -> Result<Self, String> {
        // Requests always use HTTP/1.1, because they are too infrequent to benefit from HTTP/2.
        config.enable_http2 = Some(false);
        let settings = config.into_settings(dir)?.with_idle_timeout(IDLE_TIMEOUT);
        Ok(Self { client: HttpClient::new(settings), timeout })
    }

    /// Posts a JSON body. The error message contains no secrets.
    pub(crate) async fn post(&self, url: &Url, body: Vec<u8>) -> Result<(), String> {
        let result = tokio::time::timeout(self.timeout, self.client.post_json(url, body.into())).await;
        let sent = result.map_err(|_| {
            let timeout =
                HumanDuration::from_millis(u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX));
            format!("request timed out after {timeout}")
        })?;
        Ok(sent?)
    }
}

/// Returns whether every `%` in a URL component is followed by two hex digits. `Url` and `percent_encoding`
/// pass malformed escapes through.
pub(crate) fn has_valid_escapes(text: &str) -> bool {
    let is_escape = |after: &str| {
        after.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    text.split('%').skip(1).all(is_escape)
}
