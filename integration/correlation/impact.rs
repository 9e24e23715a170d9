//! The impact API and `tricord investigate`, on traces whose affected requests are known.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, TestClient, TestSpan, now_ns, resource_spans};

use crate::BINARY;

const SECOND_NS: u64 = 1_000_000_000;

/// A span's parent (its 1-based position in the trace, or 0 if the span is the root), service, name and
/// `tier` attribute. A span named `decline` fails.
type SpanSpec = (u64, &'static str, &'static str, &'static str);

/// The number of copies, the environment and the spans of each kind of request.
const REQUESTS: [(u64, &str, &[SpanSpec]); 8] = [
    // Calls `pay`, the analyzed service, twice. Two spans below the root have the `tier` attribute.
    (
        4,
        "prod",
        &[
            (0, "web", "buy", ""),
            (1, "cart", "order", "gold"),
            (2, "pay", "charge", "gold"),
            (2, "pay", "charge", ""),
        ],
    ),
    (
        2,
        "prod",
        &[
            (0, "web", "buy", "free"),
            (1, "cart", "order", ""),
            (2, "pay", "charge", ""),
            (3, "pay", "decline", ""),
        ],
    ),
    (2, "prod", &[(0, "web", "buy", ""), (1, "cart", "order", "gold")]),
    // `search` is in the same trace as `pay`, but does not call `pay`.
    (3, "prod", &[(0, "app", "\"quote\"", ""), (1, "search", "find", ""), (1, "pay", "price", "")]),
    (5, "prod", &[(0, "web", "browse", "free"), (1, "search", "find", "")]),
    (1, "prod", &[(0, "pay", "settle", "")]),
    // The span between the root and the service is lost.
    (1, "prod", &[(0, "admin", "refund", ""), (9, "pay", "charge", "")]),
    (7, "test", &[(0, "web", "buy", "gold"), (1, "pay", "decline", "")]),
];

async fn start_with_requests() -> Result<SingleProcess> {
    let tricord = SingleProcess::start(BINARY).await?;
    let start_ns = now_ns() - 60 * SECOND_NS;
    let traces = REQUESTS
        .into_iter()
        .flat_map(|(copies, environment, spans)| (0..copies).map(move |_| (environment, spans)));
    let mut groups = Vec::new();
    for (trace, (environment, spans)) in (1_u64..).zip(traces) {
        for (id, &(parent, service, name, tier)) in (1_u64..).zip(spans) {
            let attributes = (!tier.is_empty()).then_some(("tier", tier));
            let span = TestSpan::new(trace, id, name, start_ns, start_ns + 1000)
                .with_parent(parent)
                .with_attributes(attributes.as_slice())
                .with_error(name == "decline");
            // The spans of `pay` use both the current and the deprecated name of the environment attribute.
            let key = if id == 1 { "deployment.environment" } else { "deployment.environment.name" };
            groups.push(resource_spans(&[("service.name", service), (key, environment)], &[span]));
        }
    }
    tricord.client().export_traces(&groups).await?;
    Ok(tricord)
}

/// Checks the `fields` and counts of each row, and that its query matches its affected requests.
async fn check_rows(client: &TestClient, rows: &Value, fields: &[&str], expected: Value) -> Result<()> {
    let mut actual = Vec::new();
    for row in rows.as_array().context("no rows")? {
        let values: Vec<&Value> =
            fields.iter().chain(&["affected", "total"]).map(|field| &row[*field]).collect();
        actual.push(json!(values));
        let query = format!("{} | count_over_time()", row["query"].as_str().context("no query")?);
        let counts = client.get_json("/tempo/api/metrics/query", &[("q", query.as_str())]).await?;
        ensure!(counts["series"][0]["value"].as_f64() == row["affected"].as_f64(), "{row}: {counts}");
    }
    let actual = Value::Array(actual);
    ensure!(actual == expected, "expected {expected}, got {actual}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_exactly_the_affected_endpoints_callers_and_values() -> Result<()> {
    let tricord = start_with_requests().await?;
    let client = tricord.client();
    let mut params = vec![("service", "pay"), ("environment", "prod"), ("by", "tier")];
    let impact = client.api("/api/v1/impact", &params).await?;
    check_rows(&client, &json!([impact["requests"]]), &[], json!([[11, 18]])).await?;
    let endpoints = json!([
        ["web", "buy", 6, 8],
        ["app", "\"quote\"", 3, 3],
        ["admin", "refund", 1, 1],
        ["pay", "settle", 1, 1]
    ]);
    check_rows(&client, &impact["endpoints"], &["service", "name"], endpoints).await?;
    ensure!(impact["endpoints"][0]["share"] == 0.75, "{impact}");
    let callers = json!([["cart", true, 6, 8], ["web", false, 6, 13], ["app", true, 3, 3]]);
    check_rows(&client, &impact["callers"], &["service", "direct"], callers).await?;
    let values = json!([["gold", 4, 6], ["free", 2, 7]]);
    check_rows(&client, &impact["attributes"][0]["values"], &["value"], values).await?;

    params.push(("failed", "true"));
    let impact = client.api("/api/v1/impact", &params).await?;
    check_rows(&client, &impact["endpoints"], &["service", "name"], json!([["web", "buy", 2, 8]])).await?;
    check_rows(&client, &impact["attributes"][0]["values"], &["value"], json!([["free", 2, 7]])).await?;

    // The environment is inferred if the service runs in only one.
    let impact = client.api("/api/v1/impact", &[("service", "cart")]).await?;
    check_rows(&client, &impact["endpoints"], &["environment", "name"], json!([["prod", "buy", 8, 8]]))
        .await?;

    let impact = client.api("/api/v1/impact", &[("service", "unknown"), ("by", "tier")]).await?;
    ensure!(impact["endpoints"] == json!([]) && impact["requests"]["share"] == 0.0, "{impact}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_ambiguous_services_and_invalid_parameters() -> Result<()> {
    let tricord = start_with_requests().await?;
    for (parameter, message) in [
        (("environment", ""), "is ambiguous"),
        (("failed", "yes"), "expected true or false"),
        (("by", ""), "an attribute name must have"),
    ] {
        let response = tricord.client().get("/api/v1/impact", &[("service", "pay"), parameter]).await?;
        ensure!(response.status == 400 && response.text().contains(message), "{}", response.text());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn investigate_prints_the_verdict_endpoints_and_warnings() -> Result<()> {
    let tricord = start_with_requests().await?;
    let arguments = ["investigate", "pay", "--environment", "test", "--url", tricord.http()];
    let output = tokio::process::Command::new(BINARY).args(arguments).output().await?;
    let (stdout, stderr) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
    ensure!(output.status.success() && stderr.contains("the baseline has no traces"), "{stderr}");
    ensure!(stdout.contains("Verdict:  inconclusive"), "{stdout}");
    ensure!(stdout.ends_with("web (environment test)  buy       7         7      100.0%\n"), "{stdout}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn investigate_requests_the_impact_only_for_a_service() -> Result<()> {
    let tricord = start_with_requests().await?;
    for service in [Some("pay"), None] {
        let arguments = ["investigate", "--json", "--environment", "test", "--url", tricord.http()];
        let output = tokio::process::Command::new(BINARY).args(arguments).args(service).output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        let printed: serde_json::Value = serde_json::from_slice(&output.stdout)?;
        ensure!(printed["causes"].is_object(), "{printed}");
        ensure!(printed.get("impact").is_some() == service.is_some(), "{printed}");
    }
    Ok(())
}
