//! Every API fails without a member, or reports it if partial results are allowed. The route table provides the HTTP routes,
//! so a new route fails this test until it does that or is listed as an exception.

use anyhow::{Result, ensure};
use reqwest::Method;
use tricord_api::{RouteEntry, routes};
use tricord_model::{LOCAL_ONLY_WARNING, format_timestamp};
use tricord_runtime::now_ms;
use tricord_testkit::{
    HttpResponse, SingleProcess, TestClient, TestProfile, TestSpan, eventually, free_ports,
};

use super::{BINARY, EntryPoint, TIMEOUT, header, remote_member};
use crate::sql::postgres::exchange;

const MISSING_WARNING: &str = "cluster us is unavailable";
const RULES: &str = "groups: [{name: g, interval: 1s, rules: [\
                     {rollup: 'job:orders_total', selector: orders_total, type: counter, by: [job], delay: 1s}]}]";
const TRACE_ID: &str = "000000000000000000000000000000a1";

/// The route groups that query no telemetry.
const SKIPPED_GROUPS: [&str; 11] = [
    "server",
    "ingestion",
    "admin",
    "federation",
    "agents",
    "rules",
    "alertmanager",
    "on_call",
    "dashboards",
    "access",
    "setup",
];
/// The routes that query no telemetry, and the live tails, whose responses do not end.
const SKIPPED_ROUTES: &str = "FORMAT_QUERY PARSE_QUERY WAL_REPLAY BUILD_INFO RUNTIME_INFO CONFIG FEATURES TARGETS \
    SCRAPE_POOLS TARGETS_METADATA INDEX_SHARDS DRILLDOWN_LIMITS LIST_DELETES READY ECHO LIST_SNAPSHOTS \
    GET_SNAPSHOT LIST_TAG_TABLES GET_TAG_TABLE TAIL TAIL_LOGS GET_INCIDENT LIST_SLOS GET_SLO LIST_DISABLED_CHECKS";

/// Sends a valid request to a route.
async fn send_request(
    client: &TestClient,
    group: &str,
    entry: &RouteEntry,
    allows_partial: bool,
) -> Result<HttpResponse> {
    let start = format_timestamp(now_ms() - 600_000);
    let end = format_timestamp(now_ms());
    let profiles = format!("{}{{service_name=\"web\"}}", TestProfile::CPU);
    let selector = r#"{job="web"}"#;

    let mut parameters: Vec<(&str, &str)> = match (group, entry.name) {
        ("prometheus", "QUERY_RANGE") => {
            vec![("query", selector), ("start", start.as_str()), ("end", end.as_str()), ("step", "60")]
        }
        ("prometheus", _) => {
            vec![("query", selector), ("match[]", selector), ("selector", selector), ("label_names[]", "job")]
        }
        ("loki", "QUERY") => vec![("query", r#"rate({job="web"}[1m])"#)],
        ("loki" | "signals", _) => vec![("query", selector), ("match[]", selector)],
        ("tempo", "QUERY" | "QUERY_RANGE") => vec![("q", "{} | rate()")],
        ("tempo", _) => vec![("q", "{}")],
        ("jaeger", _) => vec![
            ("service", "web"),
            ("query.serviceName", "other"),
            ("query.startTimeMin", start.as_str()),
            ("query.startTimeMax", end.as_str()),
        ],
        ("profiles", "RENDER_DIFF") => {
            vec![("leftQuery", profiles.as_str()), ("rightQuery", profiles.as_str())]
        }
        ("profiles", _) => vec![("query", profiles.as_str())],
        ("sql", _) => vec![("query", "SELECT count(*) FROM spans")],
        (_, "COMPARE") => vec![("signal", "logs"), ("selection", selector)],
        (_, "LIST_CHECKS") => vec![("name", "web")],
        (_, "CORRELATE") => vec![("trace_id", TRACE_ID)],
        (_, "SOURCE_LINKS") => vec![("query", profiles.as_str())],
        _ => vec![("service", "web")],
    };
    if allows_partial {
        parameters.push(("partial_response", "allow"));
    }
    if entry.name == "EXPLAIN" {
        parameters.push(("analyze", "true"));
    }

    let mut path = entry.route.full_paths().swap_remove(0);
    for (name, value) in [("{id}", TRACE_ID), ("{name}", "job"), ("{tag}", "span.user"), ("{service}", "web")]
    {
        path = path.replace(name, value);
    }
    client.get(&path, &parameters).await
}

/// Returns whether a response reports the member. A header counts only if the format has no field for warnings.
fn reports_member(group: &str, route: &str, response: &HttpResponse) -> bool {
    match (group, route) {
        ("tempo", "SEARCH") => response.text().contains(r#""completedJobs":1,"totalJobs":2"#),
        ("tempo", "TRACE" | "TAGS" | "TAGS_V2" | "TAG_VALUES" | "TAG_VALUES_V2")
        | ("profiles", "PPROF")
        | ("jaeger", "SERVICES_V3" | "OPERATIONS_V3" | "SUMMARIES_V3" | "TRACE_V3") => {
            header(response, "x-tricord-missing-clusters") == "us"
        }
        _ => response.text().contains(MISSING_WARNING),
    }
}

async fn check_routes(client: &TestClient) -> Result<()> {
    let mut failures = Vec::new();
    for group in routes::GROUPS.iter().filter(|group| !SKIPPED_GROUPS.contains(&group.name)) {
        for entry in group.entries {
            let is_skipped = SKIPPED_ROUTES.split(' ').any(|name| name == entry.name)
                || (group.name, entry.name) == ("incidents", "LIST");
            if is_skipped || !entry.route.methods.contains(&Method::GET) {
                continue;
            }

            for allows_partial in [false, true] {
                let response = send_request(client, group.name, entry, allows_partial).await?;
                let is_reported = if allows_partial {
                    reports_member(group.name, entry.name, &response)
                } else {
                    response.status == 503 && response.text().contains(MISSING_WARNING)
                };
                if !is_reported {
                    let route = format!("{} {}", group.name, entry.name);
                    failures.push(format!(
                        "{route}, {allows_partial}: {} {}",
                        response.status,
                        response.text()
                    ));
                }
            }
        }
    }
    ensure!(failures.is_empty(), "routes without an error or a warning:\n{}", failures.join("\n"));
    Ok(())
}

/// Checks that a missing member fails a query by default, unless the query excludes it.
async fn check_sql(client: &TestClient) -> Result<()> {
    for (query, status) in [
        ("SELECT count(*) FROM spans", 503),
        ("SELECT count(*) FROM spans WHERE resource->>'__cluster__' <> 'us'", 200),
        ("SELECT 1", 200),
    ] {
        let response = client.get("/api/v1/sql", &[("query", query)]).await?;
        let is_named = response.text().contains(MISSING_WARNING);
        ensure!(response.status == status && is_named == (status == 503), "{query}: {}", response.text());
    }
    Ok(())
}

/// Checks that the requests that apply only to the local cluster report it.
async fn check_deletes(client: &TestClient) -> Result<()> {
    for (path, parameter) in [
        ("/api/v1/admin/traces/erase", ("attribute", "user.id=u17")),
        ("/api/v1/admin/tsdb/delete_series", ("match[]", "refunds")),
    ] {
        let response = client.post_form(path, &[parameter]).await?.success()?;
        let text = format!("{:?} {}", response.headers, response.text());
        ensure!(text.contains(LOCAL_ONLY_WARNING), "{path}: {text}");
    }
    Ok(())
}

async fn write_span(client: &TestClient) -> Result<()> {
    let start_ns = (now_ms() - 1_000) * 1_000_000;
    let span = TestSpan::new(TRACE_ID, 1, "pay", start_ns, start_ns + 1_000);
    client.export_spans(&[("service.name", "web")], &[span]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_api_reports_the_members_that_it_omits() -> Result<()> {
    let mut us = SingleProcess::start(BINARY).await?;
    let rules = us.dir().join("rules.yaml");
    std::fs::write(&rules, RULES)?;

    let [port] = free_ports::<1>()?;
    let flags = [
        format!("--postgres-listen=127.0.0.1:{port}"),
        format!("--rule-files={}", rules.display()),
        "--proxy-enable-admin-api".to_owned(),
    ];
    let entry = EntryPoint::start(&[remote_member("us", &[&us])], &flags).await?;
    let client = entry.client();
    write_span(&client).await?;
    us.kill().await?;

    check_routes(&client).await?;

    check_sql(&client).await?;

    let query = b"SELECT count(*) FROM spans\0";
    let length = u32::try_from(query.len() + 4)?.to_be_bytes();
    let messages = [b"Q".as_slice(), &length, query, b"X\0\0\0\x04"].concat();
    let response = exchange(&port.to_string(), &messages).await?;
    ensure!(response.contains(MISSING_WARNING), "{response:?}");

    check_deletes(&client).await?;

    eventually(TIMEOUT, || async {
        let rules = client.get("/api/v1/rules", &[]).await?.text();
        ensure!(rules.contains(LOCAL_ONLY_WARNING), "{rules}");
        Ok(())
    })
    .await
}
