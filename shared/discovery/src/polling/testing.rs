//! Runs a [`DiscoveryApi`] against a mock server on loopback.

use std::net::SocketAddr;

use axum::Router;
use tricord_http_client::HttpClient;

use super::{DiscoveryApi, PolledSource};
use crate::source::DiscoveredTargets;

/// Serves `router` until the test ends.
pub(crate) async fn serve(router: Router) -> SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, router).into_future());
    address
}

/// Runs the first refresh of `source`.
pub(crate) async fn fetch<A: DiscoveryApi>(source: &PolledSource<A>) -> Result<DiscoveredTargets, String> {
    let client = HttpClient::new(source.http.clone());
    source.api.fetch_targets(&client, &mut A::Cache::default()).await
}

/// Formats each target as its address and its other labels, which must start with `prefix`.
pub(crate) fn describe(targets: &DiscoveredTargets, prefix: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for labels in targets.iter() {
        let mut words = vec![labels["__address__"].clone()];
        for (name, value) in labels.iter().filter(|(name, _)| name.as_str() != "__address__") {
            words.push(format!("{}={value}", name.strip_prefix(prefix).unwrap()));
        }
        lines.push(words.join(" "));
    }
    lines
}
