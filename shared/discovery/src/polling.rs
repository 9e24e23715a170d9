//! The source that polls an HTTP API. Each mechanism describes its requests and labels as a [`DiscoveryApi`].

#[cfg(test)]
pub(crate) mod testing;

use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{sleep, timeout};
use tricord_http_client::{HttpClient, HttpSettings};

use crate::source::{DiscoveredTargets, TargetPublisher};

/// An HTTP API that lists targets.
#[async_trait]
pub(crate) trait DiscoveryApi {
    /// A refresh times out after the refresh interval, but not before this time.
    const MIN_REFRESH_TIMEOUT: Duration = Duration::from_secs(60);

    /// The results that later refreshes reuse, such as credentials.
    type Cache: Default + Send;

    /// Returns all current targets. An error contains no secrets.
    async fn fetch_targets(
        &self,
        client: &HttpClient,
        cache: &mut Self::Cache,
    ) -> Result<DiscoveredTargets, String>;
}

/// A validated entry of a mechanism that polls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PolledSource<A> {
    /// Identifies the source in errors: its configuration key and its server, without secrets.
    pub(crate) name: String,
    pub(crate) api: A,
    pub(crate) http: HttpSettings,
    pub(crate) refresh_interval: Duration,
}

/// Publishes the targets of `source` until the future is dropped. A failed refresh keeps the previous targets.
pub(crate) async fn run<A: DiscoveryApi>(source: PolledSource<A>, publisher: TargetPublisher) {
    let client = HttpClient::new(source.http.clone());
    let limit = source.refresh_interval.max(A::MIN_REFRESH_TIMEOUT);
    let mut cache = A::Cache::default();
    loop {
        let result = timeout(limit, source.api.fetch_targets(&client, &mut cache)).await;
        match result.unwrap_or_else(|_| Err(format!("request timed out after {limit:?}"))) {
            Ok(targets) => publisher.publish(targets),
            Err(error) => publisher.fail(format!("{}: {error}", source.name)),
        }
        sleep(source.refresh_interval).await;
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use axum::http::StatusCode;
    use axum::{Json, Router};
    use parking_lot::Mutex;
    use serde_json::json;

    use super::*;
    use crate::http::HttpSdConfig;

    #[tokio::test]
    async fn a_failed_refresh_keeps_the_previous_targets() {
        let reply = Arc::new(Mutex::new((StatusCode::OK, "")));
        let shared_reply = Arc::clone(&reply);
        let respond = move || {
            let (status, address) = *shared_reply.lock();
            std::future::ready((status, Json(json!([{"targets": [address]}]))))
        };
        let server = testing::serve(Router::new().fallback(respond)).await;
        let config: HttpSdConfig = tricord_yaml::from_str(&format!("url: http://{server}/")).unwrap();
        let mut source = config.into_source(Path::new("")).unwrap();
        source.refresh_interval = Duration::from_millis(10);

        let publisher = TargetPublisher::new();
        let mut states = publisher.subscribe();
        tokio::spawn(run(source, publisher));

        let failure = format!("http_sd_configs: http://{server}/: server responded with 502 Bad Gateway");
        for (status, served, expected, error) in [
            (StatusCode::OK, "a", "a", None),
            (StatusCode::BAD_GATEWAY, "b", "a", Some(failure)),
            (StatusCode::OK, "c", "c", None),
        ] {
            *reply.lock() = (status, served);
            let changed = states.wait_for(|state| state.is_ready && state.error == error);
            let state = timeout(Duration::from_secs(60), changed).await.unwrap().unwrap();
            assert_eq!(state.targets[0]["__address__"], expected);
        }
    }
}
