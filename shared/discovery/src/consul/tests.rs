//! Tests Consul discovery against a mock agent on loopback.

use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use parking_lot::Mutex;

use super::*;
use crate::polling::testing::{describe, fetch, serve};

const WEB_INSTANCES: &str = r#"[
    {
        "Node": {"Node": "n1", "Address": "192.0.2.1", "Meta": {"rack-id": "7"}, "TaggedAddresses": {"wan": "w"}},
        "Service": {
            "ID": "web-1", "Address": "2001:db8::1", "Port": 81, "Tags": ["blue", "v2"], "Meta": {"a.b": "c"},
            "Namespace": "shop", "Partition": "eu", "TaggedAddresses": {"lan": {"Port": 81}}
        },
        "Checks": [{"CheckID": "disk", "Status": "warning"}, {"CheckID": "serfHealth", "Status": "passing"}]
    },
    {
        "Node": {"Node": "n2", "Address": "192.0.2.2", "Meta": null, "TaggedAddresses": null},
        "Service": {"ID": "web-2", "Address": "", "Port": 82, "Tags": null, "Meta": null},
        "Checks": [{"CheckID": "_service_maintenance:web-2", "Status": "critical"}]
    }
]"#;

fn respond(uri: &Uri, headers: &HeaderMap) -> (StatusCode, String) {
    let token = headers["x-consul-token"].to_str().unwrap();
    let body = match uri.path().trim_start_matches("/prefix") {
        _ if token != "hunter2" => return (StatusCode::FORBIDDEN, format!("unknown token {token}")),
        "/v1/agent/self" => r#"{"Config": {"Datacenter": "home"}}"#,
        "/v1/catalog/services" => r#"{"db": null, "web": ["blue", "v2"]}"#,
        "/v1/health/service/web" => WEB_INSTANCES,
        "/v1/health/service/db" => "[]",
        _ => return (StatusCode::INTERNAL_SERVER_ERROR, "no leader".to_owned()),
    };
    (StatusCode::OK, body.to_owned())
}

/// Returns the result of one refresh, and the sorted requests that it sent.
async fn discover(settings: &str) -> (Result<DiscoveredTargets, String>, Vec<String>) {
    let requests = Arc::new(Mutex::new(Vec::<String>::new()));
    let log = Arc::clone(&requests);
    let handler = move |uri: Uri, headers: HeaderMap| {
        log.lock().push(uri.to_string());
        std::future::ready(respond(&uri, &headers))
    };
    let server = serve(Router::new().fallback(handler)).await;

    let config: ConsulSdConfig =
        tricord_yaml::from_str(&format!("{{server: '{server}', {settings}}}")).unwrap();
    let result = fetch(&config.into_source(Path::new("")).unwrap()).await;

    let mut requests = requests.lock().clone();
    requests.sort();
    (result, requests)
}

#[tokio::test]
async fn instances_have_the_labels_of_prometheus() {
    let (targets, _) = discover("token: hunter2").await;
    let expected = [
        "[2001:db8::1]:81 address=192.0.2.1 dc=home health=warning metadata_rack_id=7 namespace=shop node=n1 \
         partition=eu service=web service_address=2001:db8::1 service_id=web-1 service_metadata_a_b=c \
         service_port=81 tagged_address_wan=w tags=,blue,v2,",
        "192.0.2.2:82 address=192.0.2.2 dc=home health=maintenance node=n2 service=web service_id=web-2 \
         service_port=82 tags=,,",
    ];
    assert_eq!(describe(&targets.unwrap(), "__meta_consul_"), expected);
}

#[tokio::test]
async fn settings_select_the_requests() {
    for (settings, expected) in [
        (
            "services: ~, datacenter: ''",
            "/v1/agent/self /v1/catalog/services?stale= /v1/health/service/db?stale= /v1/health/service/web?stale=",
        ),
        (
            "services: [web], datacenter: d, namespace: n, partition: p, node_meta: {k: 1}, path_prefix: /prefix",
            "/prefix/v1/health/service/web?dc=d&ns=n&partition=p&node-meta=k%3A1&stale=",
        ),
        (
            "tags: [blue, v2], datacenter: d, allow_stale: false",
            "/v1/catalog/services?dc=d /v1/health/service/web?dc=d&tag=blue&tag=v2",
        ),
        (
            "services: [db, gone], filter: f, health_filter: h, datacenter: d, allow_stale: ~",
            "/v1/catalog/services?dc=d&filter=f /v1/health/service/db?dc=d&filter=h",
        ),
    ] {
        let (targets, requests) = discover(&format!("token: hunter2, {settings}")).await;
        assert_eq!(targets.err(), None, "{settings}");
        assert_eq!(requests.join(" "), expected, "{settings}");
    }
}

#[tokio::test]
async fn errors_give_the_reason_unless_it_contains_the_token() {
    for (settings, expected) in [
        ("token: expired", "/v1/agent/self: server responded with 403 Forbidden"),
        (
            "token: hunter2, services: [web, broken]",
            "/v1/health/service/broken: server responded with 500 Internal Server Error: no leader",
        ),
    ] {
        assert_eq!(discover(settings).await.0.unwrap_err(), expected);
    }
}
