//! Tests of authentication, permissions and tenant isolation for every route of the route table, and of the
//! audit log.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tempfile::TempDir;
use tricord_api::routes;
use tricord_auth::RouteAccess;
use tricord_runtime::now_ms;
use tricord_testkit::{
    SingleProcess, TestSpan, TestStream, eventually, log_push_body, resource_spans, trace_export_body,
};

use crate::BINARY;

/// The name, tenant and permissions of each token. Its secret is `key-of-NAME`.
const TOKENS: [(&str, &str, &[&str]); 6] = [
    ("reader", "shop", &["read"]),
    ("writer", "shop", &["write"]),
    ("responder", "shop", &["read", "write"]),
    ("admin", "shop", &["admin"]),
    ("neighbor", "pay", &["read", "write", "admin"]),
    ("root", "*", &["read", "write", "admin"]),
];
/// Only the data of the tenant `pay` contains this word.
const MARKER: &str = "confidential";
const TRACE_ID: &str = "5b8efff798038103d269b633813fc60c";
const RULE_GROUP: &str = "{name: Export, rules: [{alert: confidential, expr: vector(1)}]}";

struct SecuredServer {
    process: SingleProcess,
    http: reqwest::Client,
    _files: TempDir,
}

impl SecuredServer {
    async fn start() -> Result<Self> {
        let mut access = json!({});
        for (name, tenant, rights) in TOKENS {
            let hash = hex::encode(Sha256::digest(format!("key-of-{name}")));
            access["tokens"][name] = json!({ "sha256": [hash], "tenants": [tenant], "rights": rights });
        }
        let files = tempfile::tempdir()?;
        let path = files.path().join("access.yaml");
        std::fs::write(&path, access.to_string())?;

        let access_flag = format!("--access={}", path.display());
        let flags =
            [&access_flag, "--proxy-enable-admin-api", "--own-telemetry=true", "--own-telemetry-interval=1s"];
        let process = SingleProcess::builder(BINARY).flags(flags).start().await?;

        let http =
            tricord_testkit::http_client_builder().redirect(reqwest::redirect::Policy::none()).build()?;
        Ok(Self { process, http, _files: files })
    }

    /// Sends a request such as `GET /path`, and returns the status and the body.
    async fn send(&self, token: &str, tenant: &str, route: &str, body: &str) -> Result<(u16, String)> {
        let (method, path) = route.split_once(' ').unwrap();
        let mut request = self.http.request(method.parse()?, format!("http://{}{path}", self.process.http()));
        if body.starts_with("{\"") {
            request = request.header("Content-Type", "application/json");
        }

        let request = request.bearer_auth(format!("key-of-{token}")).header("X-Scope-OrgID", tenant);
        let response = request.body(body.to_owned()).send().await?;
        Ok((response.status().as_u16(), response.text().await?))
    }
}

/// Replaces the parameters of a path pattern with `value`.
fn fill_path(pattern: &str, value: &str) -> String {
    let segments = pattern.split('/').map(|segment| match segment {
        "{id}" => TRACE_ID,
        "{*file}" => "overview",
        _ if segment.starts_with('{') => value,
        _ => segment,
    });
    segments.collect::<Vec<_>>().join("/")
}

/// Returns whether a token may call a route for the tenant `shop`.
fn is_allowed(access: RouteAccess, token: &str) -> bool {
    match access {
        RouteAccess::Probe | RouteAccess::Public | RouteAccess::Identity => true,
        RouteAccess::Any => token != "neighbor",
        RouteAccess::Read => matches!(token, "reader" | "responder" | "root"),
        RouteAccess::Write => matches!(token, "writer" | "responder" | "root"),
        RouteAccess::Responder => matches!(token, "responder" | "admin" | "root"),
        RouteAccess::Admin => matches!(token, "admin" | "root"),
        RouteAccess::Cluster => token == "root",
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_is_served_and_requires_its_permission() -> Result<()> {
    let server = SecuredServer::start().await?;
    let anonymous = server.process.client();

    for route in routes::entries().map(|entry| entry.route) {
        let patterns = route.full_paths();
        let requests = route.methods.iter().flat_map(|method| std::iter::repeat(method).zip(&patterns));
        for (method, pattern) in requests {
            let path = fill_path(pattern, "Export");
            let is_public = matches!(route.access, RouteAccess::Public | RouteAccess::Probe);
            let response = anonymous.request(method.as_str(), &path, "").await?;
            ensure!((response.status == 401) != is_public, "{method} {path}: {}", response.status);

            for (token, ..) in TOKENS.iter().filter(|_| !is_public) {
                let (status, text) = server.send(token, "shop", &format!("{method} {path}"), "").await?;
                let is_expected = if is_allowed(route.access, token) {
                    ![401, 403, 405, 500].contains(&status) && !text.contains("unknown path")
                } else {
                    status == 403
                };
                ensure!(is_expected, "{token}: {method} {path}: {status} {text}");
            }

            if method == Method::POST && matches!(route.access, RouteAccess::Write | RouteAccess::Admin) {
                let (status, _) = server.send("root", "a b", &format!("POST {path}"), "orders 1").await?;
                ensure!(status >= 400, "{path} accepted an invalid tenant name");
            }
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_group_named_export_requires_the_read_permission() -> Result<()> {
    let server = SecuredServer::start().await?;
    let created = server.send("admin", "shop", "POST /prometheus/config/v1/rules/shop", RULE_GROUP).await?;
    ensure!(created.0 == 202, "{created:?}");

    for (token, expected) in [("reader", 200), ("writer", 403)] {
        let response = server.send(token, "shop", "GET /prometheus/config/v1/rules/shop/Export", "").await?;
        ensure!(response.0 == expected, "{token}: {response:?}");
    }
    Ok(())
}

/// Stores the marker in every signal and in some configuration of the tenant `pay`.
async fn write_marked_data(server: &SecuredServer) -> Result<()> {
    let time_ns = (now_ms() - 5_000) * 1_000_000;
    let lines = log_push_body(&[TestStream::new(&[("service_name", MARKER)]).with_line(time_ns, MARKER)]);
    let span = TestSpan::new(TRACE_ID, "eee19b7ec3c1b174", MARKER, time_ns, time_ns);
    let spans = trace_export_body(&[resource_spans(&[("service.name", MARKER)], &[span])]);

    for (route, body) in [
        ("POST /api/v1/import/prometheus", r#"confidential{service_name="confidential"} 1"#),
        ("POST /loki/api/v1/push", lines.as_str()),
        ("POST /v1/traces", spans.as_str()),
        ("POST /ingest?name=confidential&format=folded", "main;confidential 1"),
        ("POST /api/v1/changes?service=confidential&version=2", ""),
        ("POST /config/v1/rules/service_name", RULE_GROUP),
        ("PUT /api/v1/tags/service_name", "service,confidential\nconfidential,yes\n"),
    ] {
        let (status, text) = server.send("neighbor", "pay", route, body).await?;
        ensure!(status < 300, "{route}: {status} {text}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_route_returns_the_data_of_another_tenant() -> Result<()> {
    let server = SecuredServer::start().await?;
    write_marked_data(&server).await?;

    let selector = r#"{service_name=~".%2B"}"#;
    let range = format!("start={}&end={}&step=10", now_ms() / 1000 - 60, now_ms() / 1000 + 60);
    let queries = [
        String::new(),
        format!("query={selector}&match[]={selector}&selector={selector}&q={{}}&{range}&duration=1ms"),
        format!("q={{}}|rate()by(name)&label_names[]=service_name&{range}"),
        "query=SELECT line FROM logs".to_owned(),
    ];

    let mut groups_with_marker = BTreeSet::new();
    for group in routes::GROUPS {
        let routes = group.entries.iter().map(|entry| entry.route);
        for route in routes.filter(|route| route.methods.contains(&Method::GET)) {
            for query in &queries {
                let request = format!("GET {}?{query}", fill_path(&route.full_paths()[0], "service_name"));
                let (_, text) = server.send("responder", "shop", &request, "").await?;
                ensure!(!text.contains(MARKER), "{request}: {text}");

                if server.send("neighbor", "pay", &request, "").await?.1.contains(MARKER) {
                    groups_with_marker.insert(group.name);
                }
            }
        }
    }

    // The owner must get the marker from the same requests. Otherwise they would prove nothing.
    let expected = ["prometheus", "loki", "tempo", "jaeger", "profiles", "correlation", "signals", "rules"];
    for name in expected.into_iter().chain(cfg!(feature = "sql").then_some("sql")) {
        ensure!(groups_with_marker.contains(name), "no route of {name} returned the owner's data");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_log_has_the_client_and_outcome_but_no_secrets() -> Result<()> {
    let server = SecuredServer::start().await?;
    let delete = "POST /api/v1/admin/tsdb/delete_series";
    let delete_lines = r#"POST /loki/api/v1/delete?query={app="a"}|="key-of-leak"&start=0&token=key-of-url"#;
    let cases = [
        (
            "admin",
            "shop",
            &*format!("{delete}?match[]=orders"),
            r#"details="match[]=orders" outcome="success""#,
        ),
        ("admin", "shop", delete, r#"outcome="failure" status=400"#),
        ("reader", "shop", delete, r#"outcome="denied" status=403"#),
        ("root", "tricord", delete_lines, r#"details="start=0 selector={app=\"a\"}" outcome="success""#),
        ("admin", "shop", "POST /config/v1/rules/shop", r#"details="group=Export" outcome="success""#),
    ];

    server.send("unknown", "shop", delete, "").await?;
    server.send("reader", "shop", "POST /api/v1/query?query=1", "").await?;
    for (token, tenant, route, _) in cases {
        server.send(token, tenant, route, RULE_GROUP).await?;
    }
    let limits = ["cluster", "limits", "shop", "--rate=5", "--metadata", server.process.rpc()];
    ensure!(std::process::Command::new(BINARY).args(limits).output()?.status.success());

    let query = r#"GET /api/v1/logs/export?query={service_name="tricord"}|target="audit""#;
    eventually(Duration::from_secs(60), || async {
        let (_, log) = server.send("root", "tricord", query, "").await?;
        let records: Vec<Value> = log.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        let lines: Vec<&str> = records.iter().filter_map(|record| record["line"].as_str()).collect();
        ensure!(lines.len() == cases.len() + 1 && !log.contains("key-of-"), "{log}");
        ensure!(lines.iter().any(|line| line.contains(r#"SetLimits" details="tenant=shop""#)), "{log}");

        for (token, tenant, _, outcome) in cases {
            let actor = format!("client={token:?} tenant={tenant:?}");
            ensure!(
                lines.iter().any(|line| line.contains(&actor) && line.contains(outcome)),
                "{outcome}: {log}"
            );
        }
        Ok(())
    })
    .await
}
