//! HTTP-based discovery: an endpoint returns target groups as JSON.

use std::fmt::{self, Debug, Formatter};
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{StatusCode, Url};
use serde::Deserialize;
use tricord_http_client::{HttpClient, read_body, with_http_client_fields};
use tricord_model::HumanDuration;
use tricord_runtime::blocking;

use crate::polling::{DiscoveryApi, PolledSource};
use crate::request::MAX_RESPONSE_BYTES;
use crate::source::{DiscoveredTargets, refresh_interval};
use crate::target_group::{TargetGroup, expand_groups};

const DEFAULT_REFRESH_INTERVAL: Duration = Duration::from_secs(60);

with_http_client_fields! {
    /// An entry of `http_sd_configs`.
    #[derive(Debug, Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct HttpSdConfig {
        url: String,
        refresh_interval: Option<HumanDuration>,
    }
}

/// An endpoint that returns target groups.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct HttpApi {
    url: Url,
    /// The URL without credentials, for `__meta_url`.
    public_url: String,
    refresh_interval: Duration,
}

impl Debug for HttpApi {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.debug_tuple("HttpApi").field(&self.endpoint()).finish()
    }
}

impl HttpSdConfig {
    pub(crate) fn into_source(mut self, dir: &Path) -> Result<PolledSource<HttpApi>, String> {
        let http = self.take_http_config().into_settings(dir)?;
        let url = Url::parse(&self.url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or("url must be an http or https URL")?;
        let mut stripped = url.clone();
        // These fail only for a URL without a host.
        let _ = stripped.set_username("");
        let _ = stripped.set_password(None);
        let public_url = if stripped == url { self.url } else { stripped.to_string() };

        let refresh_interval = refresh_interval(self.refresh_interval, DEFAULT_REFRESH_INTERVAL);
        let api = HttpApi { url, public_url, refresh_interval };
        Ok(PolledSource { name: format!("http_sd_configs: {}", api.endpoint()), api, http, refresh_interval })
    }
}

impl HttpApi {
    /// Returns the URL for messages. Its query is left out, because it may contain a token.
    fn endpoint(&self) -> &str {
        self.public_url.split('?').next().unwrap_or_default()
    }
}

#[async_trait]
impl DiscoveryApi for HttpApi {
    const MIN_REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

    type Cache = ();

    async fn fetch_targets(&self, client: &HttpClient, _cache: &mut ()) -> Result<DiscoveredTargets, String> {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        headers.insert(
            "x-prometheus-refresh-interval-seconds",
            HeaderValue::from(self.refresh_interval.as_secs()),
        );
        let response = client.get(&self.url, headers).await?;
        if response.status() != StatusCode::OK {
            return Err(format!("server responded with {}", response.status()));
        }
        let content_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let media_type = content_type.and_then(|value| value.split(';').next()).unwrap_or_default().trim();
        if !media_type.eq_ignore_ascii_case("application/json") {
            return Err(format!("unsupported content type {media_type:?}; expected application/json"));
        }
        let body = read_body(response, MAX_RESPONSE_BYTES).await?;
        let public_url = self.public_url.clone();
        blocking(move || parse_targets(&body, &public_url)).await
    }
}

fn parse_targets(body: &[u8], url: &str) -> Result<DiscoveredTargets, String> {
    let groups: Option<Vec<TargetGroup>> =
        serde_json::from_slice(body).map_err(|error| format!("invalid response: {error}"))?;
    Ok(expand_groups(groups.unwrap_or_default(), Some(("__meta_url", url)))?.into())
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::routing::get;

    use super::*;
    use crate::polling::testing;

    #[tokio::test]
    async fn fetches_targets_and_rejects_invalid_responses() {
        let list = |headers: HeaderMap| async move {
            let header = |name: &str| headers[name].to_str().unwrap().to_owned();
            let labels = serde_json::json!({
                "auth": header("authorization"), "refresh": header("x-prometheus-refresh-interval-seconds"),
            });
            axum::Json(serde_json::json!([{"targets": ["a:1"], "labels": labels}, {"targets": null}]))
        };
        let router = Router::new()
            .route("/list", get(list))
            .route("/text", get(|| async { "[]" }))
            .route("/object", get(|| async { axum::Json(serde_json::json!({})) }));
        let address = testing::serve(router).await;
        let fetch = async |path: &str| {
            let text = format!("{{url: 'http://ann:secret@{address}/{path}', refresh_interval: 2m}}");
            let source =
                tricord_yaml::from_str::<HttpSdConfig>(&text).unwrap().into_source(Path::new("")).unwrap();
            testing::fetch(&source).await
        };
        let targets = fetch("list").await.unwrap();
        assert_eq!(targets.len(), 1);
        let values: Vec<&str> = targets[0].values().map(String::as_str).collect();
        let url = format!("http://{address}/list");
        assert_eq!(values, ["a:1", url.as_str(), "Basic YW5uOnNlY3JldA==", "120"]);
        for (path, expected) in [("missing", "404"), ("text", "content type"), ("object", "invalid response")]
        {
            let error = fetch(path).await.unwrap_err();
            assert!(error.contains(expected), "{path}: {error}");
        }
    }
}
