//! Tests of the authenticator with the route table.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Method, header};
use axum::response::Response;
use sha2::{Digest, Sha256};
use tricord_auth::{
    AccessPolicy, Authenticator, BrowserPolicy, ClientName, OriginScope, RouteAccess, WebConfig,
};
use tricord_model::{Tenant, TokenCredential};

use crate::routes;

const BROWSER_TOKEN: (&str, &str) = ("authorization", "Bearer web");
const SHOP_ORIGIN: (&str, &str) = ("origin", "https://shop.example");

fn hash(token: &str) -> String {
    hex::encode(Sha256::digest(token))
}

fn authenticator() -> Authenticator {
    let [writer, reader, web, blog] = ["writer", "reader", "web", "blog"].map(hash);
    let text = format!(
        "tokens:
  writer: {{sha256: [{writer}], tenants: [shop], rights: [write]}}
  reader: {{sha256: [{reader}], tenants: [shop], rights: [read]}}
browser_tokens:
  web: {{sha256: [{web}], tenant: shop, origins: ['https://shop.example', 'https://*.preview.example']}}
  blog: {{sha256: [{blog}], tenant: blog, origins: ['https://blog.example']}}"
    );
    let authenticator = Authenticator::default().with_routes(routes::find);
    authenticator.set_access(AccessPolicy::parse(&text).unwrap());
    authenticator
}

/// Sends a request such as `GET /path` to a route that echoes the request's headers.
async fn send(authenticator: &Authenticator, route: &str, headers: &[(&str, &str)]) -> Response {
    let (method, path) = route.split_once(' ').unwrap();
    let request = Request::builder().method(method).uri(path);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let echo = |request: Request| {
        let mut response = Response::new(Body::empty());
        *response.headers_mut() = request.headers().clone();
        std::future::ready(response)
    };
    authenticator.handle_request(request.body(Body::empty()).unwrap(), false, echo).await
}

/// Returns the status of a response, and whether a cross-origin page can read it.
fn status_and_cors(response: &Response) -> (u16, bool) {
    (response.status().as_u16(), response.headers().contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN))
}

#[tokio::test]
async fn browser_token_only_sends_otlp_to_its_tenant() {
    let authenticator = authenticator();
    for route in ["POST /v1/traces", "POST /otlp/v1/logs", "POST /api/v1/otlp/v1/metrics"] {
        let response = send(&authenticator, route, &[BROWSER_TOKEN, SHOP_ORIGIN]).await;
        assert_eq!(status_and_cors(&response), (200, true), "{route}");
        assert_eq!(response.headers()[Tenant::HEADER], "shop");
        let response =
            send(&authenticator, route, &[BROWSER_TOKEN, SHOP_ORIGIN, ("x-scope-orgid", "blog")]).await;
        assert_eq!(status_and_cors(&response), (403, true), "{route}");
    }
    for route in [
        "POST /v1/opamp",
        "POST /api/v1/changes",
        "POST /api/v1/write",
        "POST /otlp/v1development/profiles",
        "POST /opentelemetry.proto.collector.trace.v1.TraceService/Export",
        "GET /api/v1/query",
        "GET /api/v1/whoami",
        "GET /sampling",
    ] {
        let response = send(&authenticator, route, &[BROWSER_TOKEN, SHOP_ORIGIN]).await;
        assert_eq!(status_and_cors(&response), (403, false), "{route}");
    }
    assert!(authenticator.authorize_read(&authenticator.login("token", "web"), None).await.is_err());
}

#[tokio::test]
async fn browser_token_requires_one_of_its_origins() {
    let authenticator = authenticator();
    for (origin, expected) in [
        ("https://a.preview.example", (200, true)),
        ("https://blog.example", (403, true)),
        ("https://a.b.preview.example", (403, false)),
        ("https://preview.example", (403, false)),
        ("http://shop.example", (403, false)),
        ("https://shop.example:8443", (403, false)),
        ("https://shop.example.test", (403, false)),
        ("null", (403, false)),
    ] {
        let response = send(&authenticator, "POST /v1/logs", &[BROWSER_TOKEN, ("origin", origin)]).await;
        assert_eq!(status_and_cors(&response), expected, "{origin}");
    }
    assert_eq!(send(&authenticator, "POST /v1/logs", &[BROWSER_TOKEN]).await.status(), 403);
}

#[tokio::test]
async fn listed_origin_passes_otlp_preflight_and_reads_rejections() {
    let authenticator = authenticator();
    let config = WebConfig::parse("rate_limit: {interval: 1h, burst: 3}").unwrap();
    authenticator.set_rules(config.build_rules(&BTreeMap::new()).unwrap());
    for (route, origin, expected) in [
        ("OPTIONS /v1/logs", ("origin", "https://other.example"), (401, false)),
        ("OPTIONS /api/v1/query", SHOP_ORIGIN, (401, false)),
        ("POST /v1/logs", SHOP_ORIGIN, (401, true)),
        ("POST /v1/logs", SHOP_ORIGIN, (429, true)),
        ("OPTIONS /v1/logs", SHOP_ORIGIN, (204, true)),
    ] {
        let response = send(&authenticator, route, &[origin]).await;
        assert_eq!(status_and_cors(&response), expected, "{route} {origin:?}");
    }
}

#[tokio::test]
async fn stored_browser_token_without_its_origins_cannot_write() {
    let authenticator = authenticator();
    let mut credential = TokenCredential {
        tenants: ["shop".to_owned()].into(),
        secrets: [(hash("stored"), 0)].into(),
        origins: ["https://stored.example".to_owned()].into(),
        ..TokenCredential::default()
    };
    let headers = [("authorization", "Bearer stored"), ("origin", "https://stored.example")];
    for (map_version, expected) in [(1, (200, true)), (2, (403, false))] {
        authenticator.set_tokens(map_version, &[("stored".to_owned(), credential.clone())].into());
        assert_eq!(status_and_cors(&send(&authenticator, "POST /v1/logs", &headers).await), expected);
        credential.origins.clear();
    }
}

#[tokio::test]
async fn agent_listener_requires_write() {
    let listener = authenticator().for_agent_listener(None);
    for (route, token, expected) in [
        ("POST /TraceSegmentReportService/collect", "writer", 200_u16),
        ("POST /TraceSegmentReportService/collect", "reader", 403),
        ("POST /skywalking.v3.ManagementService/keepAlive", "reader", 403),
        ("POST /skywalking.v3.ManagementService/keepAlive", "unknown", 401),
        ("POST /v1/traces", "web", 403),
    ] {
        let response = send(&listener, route, &[("authentication", token)]).await;
        assert_eq!(response.status(), expected, "{route} {token}");
    }
}

#[tokio::test]
async fn agent_listener_replaces_the_tenant_before_authorization() {
    let tenant = Some(Tenant::new("pay").unwrap());
    let headers = [("authentication", "writer"), ("x-scope-orgid", "shop")];
    let open = Authenticator::default().for_agent_listener(tenant.clone());
    assert_eq!(send(&open, "POST /api/traces", &headers).await.headers()[Tenant::HEADER], "pay");
    let secured = authenticator().for_agent_listener(tenant);
    assert_eq!(send(&secured, "POST /api/traces", &headers).await.status(), 403);
}

#[tokio::test]
async fn session_cookie_gets_a_retryable_error_while_the_process_starts() {
    let headers = [("x-tricord-ui", "http"), ("cookie", "tricord_session_1=secret")];
    assert_eq!(send(&authenticator(), "GET /api/v1/whoami", &headers).await.status(), 503);
    assert_eq!(send(&authenticator(), "GET /api/v1/whoami", &headers[..1]).await.status(), 401);
}

/// Allows the shop's origin for one scope.
#[derive(Debug)]
struct ShopPolicy(OriginScope);

impl BrowserPolicy for ShopPolicy {
    fn allows_origin(&self, origin: &str, scope: OriginScope) -> bool {
        origin == SHOP_ORIGIN.1 && scope == self.0
    }

    fn is_own_host(&self, host: &str) -> bool {
        host == "obs.example"
    }

    fn redirect(&self, _: &Request) -> Option<Response> {
        None
    }
}

/// Returns the status of a request such as `GET /path`, and the client name that its handler saw.
async fn send_to_proxy(route: &str, token: &str, header: (&str, &str)) -> (u16, Option<String>) {
    let tokens = [("reader", "read"), ("writer", "write"), ("both", "read, write"), ("admin", "admin")];
    let tokens = tokens.map(|(name, rights)| {
        let hash = hex::encode(Sha256::digest(name));
        format!("{name}: {{sha256: [{hash}], tenants: [shop, pay], rights: [{rights}]}}")
    });
    let authenticator = Authenticator::default().with_routes(routes::find);
    authenticator.set_access(AccessPolicy::parse(&format!("tokens: {{{}}}", tokens.join(", "))).unwrap());
    let (method, path) = route.split_once(' ').unwrap();
    let request = Request::builder().method(method).uri(path).header(header.0, header.1);
    let request = request.header("authorization", format!("Bearer {token}")).body(Body::empty()).unwrap();
    let echo = |request: Request| {
        let mut response = Response::new(Body::empty());
        *response.extensions_mut() = request.extensions().clone();
        std::future::ready(response)
    };
    let response = authenticator.handle_request(request, false, echo).await;
    (response.status().as_u16(), response.extensions().get::<ClientName>().map(|name| name.0.clone()))
}

#[tokio::test]
async fn changes_need_a_responder_and_one_tenant() {
    let (silence, shop) = ("POST /alertmanager/api/v2/silences", ("x-scope-orgid", "shop"));
    for token in ["both", "admin"] {
        assert_eq!(send_to_proxy(silence, token, shop).await, (200, Some(token.to_owned())));
        assert_eq!(send_to_proxy(silence, token, ("x-scope-orgid", "shop|pay")).await.0, 403);
    }
    for token in ["reader", "writer"] {
        assert_eq!(send_to_proxy(silence, token, shop).await.0, 403, "{token}");
    }
    assert_eq!(send_to_proxy("GET /api/v1/on-call/pages", "reader", shop).await, (200, None));
    assert_eq!(send_to_proxy("POST /api/v1/write", "writer", shop).await, (200, None));
}

#[tokio::test]
async fn only_links_are_public_and_allowed_across_origins() {
    for (route, expected) in [
        ("GET /on-call/acknowledge?token=a", 200),
        ("POST /on-call/acknowledge?token=a", 200),
        ("GET /alertmanager", 200),
        ("GET /on-call/acknowledge/other", 403),
        ("GET /alertmanager/api/v2/alerts", 403),
        ("POST /alertmanager/api/v2/alerts", 403),
        ("POST /api/v1/on-call/webhook/default", 403),
        ("DELETE /api/v1/on-call/overrides/1", 403),
    ] {
        assert_eq!(
            send_to_proxy(route, "unknown", ("sec-fetch-site", "cross-site")).await.0,
            expected,
            "{route}"
        );
    }
}

#[tokio::test]
async fn origin_is_allowed_only_for_the_routes_of_its_setting() {
    let scopes = [
        (OriginScope::Query, "GET /loki/api/v1/tail"),
        (OriginScope::Ingestion, "POST /api/v1/import/prometheus"),
        (OriginScope::Administration, "POST /api/v1/admin/flush"),
    ];
    for (listed, _) in scopes {
        let open = Authenticator::default().with_routes(routes::find);
        let open = open.with_browser_policy(Arc::new(ShopPolicy(listed)));

        for (scope, route) in scopes {
            let status = send(&open, route, &[SHOP_ORIGIN]).await.status();
            assert_eq!(status.is_success(), scope == listed, "{listed:?}: {route}");
            assert_eq!(send(&open, route, &[("origin", "https://other.example")]).await.status(), 403);
        }
    }
}

#[tokio::test]
async fn other_sites_can_link_to_a_query_but_cannot_load_it() {
    let open = Authenticator::default().with_routes(routes::find);
    for (route, mode, expected) in [
        ("GET /api/v1/query", "navigate", 200_u16),
        ("GET /api/v1/query", "no-cors", 403),
        ("POST /api/v1/import/prometheus", "navigate", 403),
    ] {
        let headers = [("sec-fetch-site", "cross-site"), ("sec-fetch-mode", mode)];
        assert_eq!(send(&open, route, &headers).await.status(), expected, "{route} {mode}");
    }
}

#[tokio::test]
async fn open_loopback_listener_accepts_only_its_own_hosts() {
    let policy = || Arc::new(ShopPolicy(OriginScope::Query));
    let open = Authenticator::default().with_routes(routes::find).with_browser_policy(policy());
    let secured = authenticator().with_browser_policy(policy());

    for (host, expected) in [
        ("localhost:7300", 200_u16),
        ("[::1]:7300", 200),
        ("obs.example:443", 200),
        ("other.example", 403),
        ("localhost.other.example", 403),
        ("127.0.0.1.other.example", 403),
        ("not a host", 403),
    ] {
        let headers = [("host", host), ("authorization", "Bearer reader")];
        for (listener, expected) in [
            (open.with_loopback_listener(true), expected),
            (open.with_loopback_listener(false), 200),
            (secured.with_loopback_listener(true), 200),
        ] {
            assert_eq!(send(&listener, "GET /api/v1/query", &headers).await.status(), expected, "{host}");
        }
    }
}

#[test]
fn released_routes_keep_their_permissions() {
    use RouteAccess::{Admin, Any, Cluster, Read, Responder, Write};

    for (method, path, expected) in [
        ("GET", "/prometheus/config/v1/rules/shop/Export", Read),
        ("HEAD", "/loki/api/v1/rules/WriteSpan", Read),
        ("GET", "/api/v1/query", Read),
        ("POST", "/prometheus/api/v1/query_range", Read),
        ("POST", "/api/v1/read", Read),
        ("POST", "/api/v1/sql", Read),
        ("POST", "/api/v1/federation/fragment", Read),
        ("GET", "/api/v1/status/federation", Read),
        ("POST", "/mcp", Read),
        ("GET", "/jaeger/api/traces", Read),
        ("POST", "/api/v1/profiles/flamegraph", Read),
        ("POST", "/querier.v1.QuerierService/SelectMergeStacktraces", Read),
        ("POST", "/settings.v1.SettingsService/Get", Read),
        ("GET", "/pyroscope/render", Read),
        ("GET", "/loki/api/v1/delete", Read),
        ("POST", "/tempopb.StreamingQuerier/Search", Read),
        ("GET", "/api/v1/changes", Read),
        ("POST", "/api/v1/changes/verdict", Read),
        ("POST", "/api/v1/changes", Write),
        ("POST", "/ingest", Write),
        ("POST", "/pyroscope/ingest", Write),
        ("POST", "/push.v1.PusherService/Push", Write),
        ("POST", "/api/v1/write", Write),
        ("POST", "/api/v1/import", Write),
        ("POST", "/api/v1/import/prometheus", Write),
        ("POST", "/api/v1/otlp/v1/logs", Write),
        ("POST", "/v1/traces", Write),
        ("POST", "/v1development/profiles", Write),
        ("POST", "/otlp/v1development/profiles", Write),
        ("POST", "/loki/api/v1/push", Write),
        ("POST", "/elasticsearch/_bulk", Write),
        ("POST", "/journald/upload", Write),
        ("POST", "/api/v2/spans", Write),
        ("POST", "/api/v1/admin/tsdb/delete_series", Admin),
        ("POST", "/api/v1/admin/profiles/delete", Admin),
        ("PUT", "/prometheus/api/v1/admin/tsdb/delete_series", Admin),
        ("POST", "/loki/api/v1/delete", Admin),
        ("POST", "/api/v1/traces/pin", Admin),
        ("POST", "/api/v1/admin/traces/erase", Admin),
        ("GET", "/api/v1/admin/traces/erasure_status", Admin),
        ("POST", "/api/v1/snapshots", Admin),
        ("DELETE", "/api/v1/snapshots/outage", Admin),
        ("GET", "/api/v1/snapshots/outage", Read),
        ("GET", "/api/v1/snapshots/Export", Read),
        ("POST", "/prometheus/config/v1/rules/shop", Admin),
        ("DELETE", "/loki/api/v1/rules/shop/group", Admin),
        ("GET", "/api/prom/rules", Read),
        ("GET", "/api/v1/write_relabel_configs", Read),
        ("PUT", "/api/v1/write_relabel_configs", Admin),
        ("DELETE", "/prometheus/api/v1/write_relabel_configs", Admin),
        ("POST", "/api/v1/write_relabel_configs/dry_run", Read),
        ("GET", "/api/v1/tags/owners", Read),
        ("PUT", "/api/v1/tags/owners", Admin),
        ("DELETE", "/api/v1/tags/owners", Admin),
        ("POST", "/v1/opamp", Write),
        ("GET", "/v1/opamp", Write),
        ("GET", "/api/v1/agents", Read),
        ("GET", "/api/v1/agents/policies/Export", Read),
        ("PUT", "/api/v1/agents/policies/Export", Admin),
        ("GET", "/alertmanager/api/v2/alerts", Read),
        ("GET", "/alertmanager/api/v2/silence/Export", Read),
        ("POST", "/alertmanager/api/v2/alerts", Write),
        ("POST", "/alertmanager/api/v2/silences", Responder),
        ("DELETE", "/alertmanager/api/v2/silence/Export", Responder),
        ("GET", "/api/v1/on-call/pages/WriteSpan", Read),
        ("POST", "/api/v1/on-call/webhook/delete", Write),
        ("POST", "/api/v1/on-call/pages/1/acknowledge", Responder),
        ("DELETE", "/api/v1/on-call/overrides/Export", Responder),
        ("GET", "/api/sampling", Any),
        ("POST", "/jaeger.api_v2.SamplingManager/GetSamplingStrategy", Any),
        ("GET", "/metrics", Cluster),
        ("GET", "/api/v1/status/cluster", Cluster),
        ("POST", "/api/v1/admin/flush", Cluster),
        ("POST", "/api/v1/admin/tsdb/clean_tombstones", Cluster),
        ("POST", "/api/v1/admin/confirm_expiry", Cluster),
        ("GET", "/sampling", Any),
        ("GET", "/health", Any),
        ("GET", "/ready", Any),
    ] {
        let access = routes::find(&method.parse().unwrap(), path).map(|route| route.access);
        assert_eq!(access, Some(expected), "{method} {path}");
    }

    assert!(routes::find(&Method::DELETE, "/api/v1/query").is_none());
    assert!(routes::find(&Method::GET, "/api/v1/undeclared").is_none());
}
