//! The URLs and requests of discovery APIs.

use std::path::PathBuf;

use reqwest::Url;
use reqwest::header::HeaderMap;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tricord_http_client::{HttpClient, HttpSettings, read_body};
use tricord_runtime::blocking;

use crate::null;

/// Limits one response to a source that polls.
pub(crate) const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// The body of an error response is reported only up to this size.
pub(crate) const MAX_ERROR_BYTES: usize = 64 << 10;
const MAX_REASON_CHARS: usize = 200;

/// An entry of `filters`, which the server evaluates.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ApiFilter {
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
    pub(crate) name: String,
    #[serde(deserialize_with = "null::string_list")]
    pub(crate) values: Vec<String>,
}

/// Parses a URL, or `HOST:PORT` with `default_scheme`. Errors omit the URL, which may contain a password.
pub(crate) fn parse_base_url(text: &str, default_scheme: &str) -> Result<Url, String> {
    let text = if text.contains("://") { text.to_owned() } else { format!("{default_scheme}://{text}") };
    let url = Url::parse(&text).map_err(|error| format!("invalid URL: {error}"))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err("the URL scheme must be http or https".to_owned());
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err("the URL must not contain credentials; use basic_auth".to_owned());
    }
    Ok(url)
}

/// Like [`parse_base_url`], but also accepts `unix://PATH`. Returns the settings that connect to the server.
pub(crate) fn parse_server(
    text: &str,
    default_scheme: &str,
    http: HttpSettings,
) -> Result<(Url, HttpSettings), String> {
    match text.strip_prefix("unix://") {
        Some("") => Err("the path of the Unix socket is missing".to_owned()),
        Some(path) => Ok((parse_base_url("localhost", "http")?, http.with_unix_socket(PathBuf::from(path)))),
        None => Ok((parse_base_url(text, default_scheme)?, http)),
    }
}

/// Appends path segments and query parameters to `base`.
pub(crate) fn build_url(base: &Url, segments: &[&str], parameters: &[(&str, String)]) -> Url {
    let mut url = base.clone();
    // This fails only for a URL without a host.
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(segments);
    }
    for (name, value) in parameters {
        url.query_pairs_mut().append_pair(name, value);
    }
    url
}

/// Sends a GET request, and parses the response on the blocking pool.
pub(crate) async fn get_json<T: DeserializeOwned + Send + 'static>(
    client: &HttpClient,
    url: Url,
) -> Result<T, String> {
    let path = url.path();
    let response = client.get(&url, HeaderMap::new()).await?;

    let status = response.status();
    if !status.is_success() {
        let body = read_body(response, MAX_ERROR_BYTES).await.unwrap_or_default();
        let text = String::from_utf8_lossy(&body);
        let reason: String = text.trim().chars().take(MAX_REASON_CHARS).collect();
        // Some servers echo the rejected request, including its credentials.
        if reason.is_empty() || client.contains_secret(&text) {
            return Err(format!("{path}: server responded with {status}"));
        }
        return Err(format!("{path}: server responded with {status}: {reason}"));
    }

    let body = read_body(response, MAX_RESPONSE_BYTES).await?;
    let parsed = blocking(move || serde_json::from_slice::<T>(&body)).await;
    parsed.map_err(|error| format!("{path}: invalid response: {error}"))
}
