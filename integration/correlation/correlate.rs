//! Tests `/api/v1/correlate` with the simulator's data. Every count must equal the result of its query.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use tricord_demo::{FaultKind, Scenario};
use tricord_testkit::{
    ClusterTopology, LocalCluster, SingleProcess, TestClient, TestSpan, items, log_record, resource_logs,
};

use super::causes::write_telemetry;
use crate::BINARY;
use crate::faults::oracle::now_ms;

const PATH: &str = "/api/v1/correlate";
const CHECKOUT_ALERT: &str =
    r#"{alertname="Slow", job="shop/checkout", deployment_environment_name="production"}"#;
const STACK_TRACE: &str = include_str!("../../analysis/traces/fixtures/stack_traces/python.txt");

type Parameters = Vec<(&'static str, String)>;

/// Returns a time that is far from the span metrics, which are stamped on arrival.
fn incident_time_s() -> i64 {
    now_ms() / 60_000 * 60 - 5_400
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Writes the shop's telemetry for five minutes before and three minutes after `time_s`.
async fn write_shop(client: &TestClient, seed: u64, environment: &str, time_s: i64) -> Result<()> {
    let scenario = Scenario::new(seed, environment, time_s * 1_000, Some(FaultKind::BadDeployment));
    let telemetry = tricord_demo::generate(&scenario, (time_s - 300) * 1_000..(time_s + 180) * 1_000);
    write_telemetry(client, &telemetry).await
}

async fn correlate(client: &TestClient, parameters: &[(&str, String)]) -> Result<Value> {
    let mut pairs: Vec<(&str, &str)> =
        parameters.iter().map(|(name, value)| (*name, value.as_str())).collect();
    pairs.push(("partial_response", "deny"));
    client.api(PATH, &pairs).await.with_context(|| format!("{parameters:?}"))
}

/// Returns one request for each kind of starting point. All refer to one request to `checkout` in production.
async fn list_starting_points(client: &TestClient, time_s: i64) -> Result<Vec<Parameters>> {
    let query = r#"{service_name="checkout", deployment_environment_name="production"} |= "PlaceOrder""#;
    let (time, start) = (time_s.to_string(), (time_s - 120).to_string());
    let parameters = [("query", query), ("start", &start), ("end", &time), ("limit", "1")];
    let found = client.get_json("/loki/api/v1/query_range", &parameters).await?;
    let (labels, line) = (&found["data"]["result"][0]["stream"], &found["data"]["result"][0]["values"][0][1]);
    let [trace_id, span_id, pod] = ["trace_id", "span_id", "k8s_pod_name"].map(|name| text(&labels[name]));
    ensure!(!trace_id.is_empty(), "{found}");

    let query = format!("{{ trace:id = \"{trace_id}\" && span.customer.id != \"\" }}");
    let parameters = [("q", query.as_str()), ("start", &start), ("end", &time)];
    let found = client.get_json("/tempo/api/search", &parameters).await?;
    let attributes = items(&found["traces"][0]["spanSets"][0]["spans"][0]["attributes"]);
    let customer = attributes.iter().find(|pair| pair["key"] == "customer.id").context(found.to_string())?;
    let id = format!("customer.id={}", text(&customer["value"]["stringValue"]));

    let series = format!("process_cpu_time_seconds_total{{job=\"shop/checkout\", instance=\"{pod}\"}}");
    let exemplar = json!({ "trace_id": trace_id, "span_id": span_id }).to_string();
    Ok(vec![
        vec![("alert", CHECKOUT_ALERT.to_owned()), ("time", time.clone())],
        vec![("series", series.clone()), ("time", time.clone())],
        vec![("exemplar", exemplar), ("series", series)],
        vec![("trace_id", trace_id.clone())],
        vec![("trace_id", trace_id), ("span_id", span_id)],
        vec![("log", labels.to_string()), ("line", text(line)), ("time", time.clone())],
        vec![("id", id), ("time", time), ("environment", "production".to_owned())],
    ])
}

/// Runs a neighbor's query, and returns the size of its result and the environments in it.
async fn run_query(client: &TestClient, neighbor: &Value) -> Result<(u64, BTreeSet<String>)> {
    let (query, start, end) =
        (text(&neighbor["query"]), neighbor["start"].to_string(), neighbor["end"].to_string());
    let get = async |path: &str, name: &str, query: &str| {
        let parameters = [(name, query), ("start", start.as_str()), ("end", end.as_str()), ("limit", "5000")];
        client.get_json(path, &parameters).await
    };
    let rows: Vec<(u64, String)> = match neighbor["language"].as_str() {
        Some("promql") => {
            let body = get("/api/v1/series", "match[]", &query).await?;
            items(&body["data"])
                .iter()
                .map(|labels| (1, text(&labels["deployment_environment_name"])))
                .collect()
        }
        Some("logql") => {
            let body = get("/loki/api/v1/query_range", "query", &query).await?;
            let to_row = |stream: &Value| {
                (
                    items(&stream["values"]).len() as u64,
                    text(&stream["stream"]["deployment_environment_name"]),
                )
            };
            items(&body["data"]["result"]).iter().map(to_row).collect()
        }
        Some("traceql") => {
            let query = format!("{query} | count_over_time() by (resource.deployment.environment.name)");
            let body = get("/tempo/api/metrics/query", "q", &query).await?;
            let to_row = |series: &Value| {
                let environment = text(&series["labels"][0]["value"]["stringValue"]);
                (series["value"].as_f64().unwrap_or_default() as u64, environment)
            };
            items(&body["series"]).iter().map(to_row).collect()
        }
        _ => bail!("unknown language: {neighbor}"),
    };
    Ok((rows.iter().map(|(count, _)| count).sum(), rows.into_iter().map(|(_, name)| name).collect()))
}

async fn check_counts(client: &TestClient, report: &Value) -> Result<()> {
    for neighbor in items(&report["neighbors"]) {
        let (count, environments) = run_query(client, neighbor).await.context(neighbor.to_string())?;
        ensure!(count > 0 && neighbor["count"] == count, "the query returns {count}: {neighbor}");
        ensure!(!environments.contains("staging"), "{neighbor}");
    }
    Ok(())
}

fn find_neighbors<'a>(report: &'a Value, relation: &str, signal: &str) -> Vec<&'a Value> {
    let neighbors = items(&report["neighbors"]).iter();
    neighbors.filter(|neighbor| neighbor["relation"] == relation && neighbor["signal"] == signal).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_equal_query_results_for_every_starting_point() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (client, time_s) = (server.client(), incident_time_s());
    write_shop(&client, 1, "production", time_s).await?;
    // With a second environment, selectors need more labels and spans are no longer counted from roll-ups.
    for has_staging in [false, true] {
        if has_staging {
            write_shop(&client, 2, "staging", time_s).await?;
            client.flush().await?;
        }
        for parameters in list_starting_points(&client, time_s).await? {
            let report = correlate(&client, &parameters).await?;
            check_counts(&client, &report).await.with_context(|| format!("{parameters:?}"))?;
            ensure!(report["resources"][0]["environment"] == "production", "{report}");
            let kind = parameters[0].0;
            for signal in ["metrics", "logs", "traces"] {
                let has = |relation: &str| !find_neighbors(&report, relation, signal).is_empty();
                ensure!(has("service") && has("instance") == (kind != "alert"), "{kind}, {signal}: {report}");
                ensure!(has("node") || kind == "alert", "{kind}, {signal}: {report}");
                let has_trace = signal != "metrics" && !matches!(kind, "alert" | "series");
                ensure!(has("trace") == has_trace, "{kind}, {signal}: {report}");
                let examples = items(&find_neighbors(&report, "service", signal)[0]["examples"]);
                ensure!((1..=3).contains(&examples.len()), "{kind}, {signal}: {report}");
            }
            ensure!(find_neighbors(&report, "id", "traces").is_empty() == (kind != "id"), "{report}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_peers_alerts_changes_and_errors_first() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (client, time_s) = (server.client(), incident_time_s());
    write_shop(&client, 1, "production", time_s).await?;
    let (time, time_ms) = (time_s.to_string(), time_s * 1_000);
    for service in ["payment", "ads"] {
        let labels = format!(r#"alertname="Errors",alertstate="firing",job="shop/{service}""#);
        client.import(&format!("ALERTS{{{labels}}} 1 {time_ms}\n")).await?;
        let change = [("service", service), ("kind", "config"), ("time", &time)];
        client.api("/api/v1/changes", &change).await?;
    }

    client.import("traces_spanmetrics_root_sampled_total 1\n").await?;
    let body =
        client.get_json(PATH, &[("alert", r#"{job="shop/frontend"}"#), ("time", time.as_str())]).await?;
    let warnings = body["warnings"].to_string();
    ensure!(warnings.contains("a Jaeger sampler") && warnings.contains("from only 30 of"), "{warnings}");

    let report = correlate(&client, &[("alert", CHECKOUT_ALERT.to_owned()), ("time", time.clone())]).await?;
    let targets = |relation: &str| -> Vec<String> {
        find_neighbors(&report, relation, "traces").iter().map(|neighbor| text(&neighbor["target"])).collect()
    };
    assert_eq!(targets("caller"), ["shop/frontend"]);
    assert_eq!(targets("callee"), ["shop/cart", "shop/inventory", "shop/payment", "shop/shipping"]);
    let labels = json!({ "alertname": "Errors", "job": "shop/payment" });
    assert_eq!(
        report["alerts"],
        json!([{ "relation": "callee", "target": "shop/payment", "labels": labels }])
    );
    let changes: Vec<&Value> =
        items(&report["changes"]).iter().filter(|change| change["kind"] == "config").collect();
    ensure!(
        changes.len() == 1 && changes[0]["service"] == "payment" && changes[0]["distance"] == 1,
        "{report}"
    );

    for alert in [r#"{client="frontend", server="checkout"}"#, r#"{"resource.service.name": "checkout"}"#] {
        let other = correlate(&client, &[("alert", alert.to_owned()), ("time", time.clone())]).await?;
        assert_eq!(other["neighbors"], report["neighbors"], "{alert}");
    }

    let report = correlate(&client, &[("alert", "{job=\"shop/ads\"}".to_owned()), ("time", time)]).await?;
    let [logs, spans] = ["logs", "traces"].map(|signal| find_neighbors(&report, "service", signal)[0]);
    ensure!(logs["errors"].is_u64() && logs["examples"][0]["level"] == "error", "{logs}");
    ensure!(spans["errors"].is_u64() && spans["examples"][0]["error"].is_string(), "{spans}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_equals_single_process_and_tenants_are_isolated() -> Result<()> {
    let single = SingleProcess::start(BINARY).await?;
    let topology = ClusterTopology { metadata: 1, ..ClusterTopology::default() };
    let cluster = LocalCluster::start(BINARY, &topology).await?;
    let (client, proxy) = (single.client().with_tenant("shop"), cluster.proxy()?.with_tenant("shop"));
    let time_s = incident_time_s();
    write_shop(&client, 1, "production", time_s).await?;
    write_shop(&cluster.ingester()?.with_tenant("shop"), 1, "production", time_s).await?;
    write_shop(&cluster.ingester()?.with_tenant("neighbor"), 2, "production", time_s).await?;
    for parameters in list_starting_points(&client, time_s).await? {
        assert_eq!(
            correlate(&proxy, &parameters).await?,
            correlate(&client, &parameters).await?,
            "{parameters:?}"
        );
        if let ("trace_id", trace_id) = &parameters[0] {
            let response = cluster
                .proxy()?
                .with_tenant("neighbor")
                .get(PATH, &[("trace_id", trace_id.as_str())])
                .await?;
            ensure!(response.status == 404, "{}", response.text());
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn log_examples_of_an_id_link_to_the_deployed_commit() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (client, time_s) = (server.client(), incident_time_s());
    let time_ns = time_s * 1_000_000_000;
    let repository = ("vcs.repository.url.full", "https://github.com/acme/shop");
    let logs = |resource: &[(&str, &str)], line: &str, fields: &[(&str, &str)]| {
        resource_logs(resource, &[log_record(time_ns, line, fields)])
    };
    let (order, code) =
        (("order.id", "A-17"), [("code.file.path", "/app/cart.py"), ("code.line.number", "5")]);
    let resources = [
        logs(
            &[("service.name", "record"), repository, ("vcs.ref.head.revision", "aaaaaaa")],
            "failed",
            &[order, code[0], code[1]],
        ),
        logs(
            &[("service.name", "catalog")],
            &json!({ "orderId": "A-17", "stack": STACK_TRACE }).to_string(),
            &[],
        ),
        logs(
            &[("service.name", "change"), repository, ("service.version", "2.0")],
            "failed",
            &[order, ("exception.stacktrace", STACK_TRACE)],
        ),
        logs(&[("service.name", "other")], "order_id=A-171", &[]),
    ];
    client.export_logs(&resources).await?;

    let span = TestSpan::new("1f".repeat(16), "2f".repeat(8), "add", time_ns, time_ns)
        .with_error(true)
        .with_attributes(&code);
    let resource = [("service.name", "catalog"), repository, ("vcs.ref.head.revision", "bbbbbbb")];
    client.export_spans(&resource, &[span]).await?;

    let deployed = (time_s - 3 * 3_600).to_string();
    let change = [("service", "change"), ("version", "2.0"), ("revision", "ccccccc"), ("time", &deployed)];
    client.api("/api/v1/changes", &change).await?;

    let url = |revision: &str| format!("https://github.com/acme/shop/blob/{revision}/cart.py#L5");
    let report =
        correlate(&client, &[("id", "order.id=A-17".to_owned()), ("time", time_s.to_string())]).await?;
    check_counts(&client, &report).await?;
    let examples =
        find_neighbors(&report, "id", "logs").into_iter().flat_map(|neighbor| items(&neighbor["examples"]));
    let mut urls: Vec<String> = examples.map(|example| text(&example["source_links"][0]["url"])).collect();
    urls.sort();
    assert_eq!(urls, ["aaaaaaa", "bbbbbbb", "ccccccc"].map(url), "{report}");

    let report = correlate(&client, &[("trace_id", "1f".repeat(16))]).await?;
    check_counts(&client, &report).await?;
    assert_eq!(report["neighbors"][0]["examples"][0]["source_links"][0]["url"], url("bbbbbbb"), "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_parameters_get_clear_errors() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    client.import("up{job=\"cart\",env=\"production\"} 1\nup{job=\"cart\",env=\"staging\"} 1\n").await?;
    let cart = ("alert", "{job=\"cart\"}");
    for (parameters, status, expected) in [
        (vec![], 400, "set exactly one starting point"),
        (vec![cart, ("trace_id", "1")], 400, "set exactly one starting point"),
        (vec![("series", "{job=~\"c.*\"}")], 400, "is not an equality"),
        (vec![("log", "{")], 400, "expected labels"),
        (vec![("trace_id", "1"), ("span_id", "x")], 400, "expected up to 16 hex digits"),
        (vec![("id", "1234")], 400, "expected NAME=VALUE"),
        (vec![cart, ("window", "0")], 400, "must be positive"),
        (vec![cart, ("time", "1798308922000")], 400, "between the years 1970 and 2262"),
        (vec![cart, ("signals", "spans")], 400, "expected metrics, logs, traces or profiles"),
        (vec![cart, ("limit", "21")], 400, "must be at most 20"),
        (vec![cart], 400, "matches several environments"),
        (vec![("trace_id", "1")], 404, "not found in spans or log records"),
        (vec![("id", "order.id=7")], 404, "no span or log record has order.id=7"),
    ] {
        let response = client.get(PATH, &parameters).await?;
        let is_clear = response.text().contains(expected);
        ensure!(
            response.status == status && is_clear,
            "{parameters:?}: {} {}",
            response.status,
            response.text()
        );
    }
    let report = client.api(PATH, &[cart, ("environment", "staging")]).await?;
    ensure!(report["neighbors"][0]["count"] == 1, "{report}");
    Ok(())
}
