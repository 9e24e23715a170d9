//! Tests `/api/v1/compare` on requests that mostly fail for one product, and more often on one pod.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{START_TIMEOUT, SingleProcess, SpanKind, TestClient, TestSpan, eventually, now_ns};

use crate::BINARY;

const SECOND_NS: u64 = 1_000_000_000;
const REQUESTS: u64 = 1_500;
const FAILURES: u64 = 200;
/// The product that most failed requests have. It contains quotes to test that the returned queries escape
/// them.
const PRODUCT: &str = "lamp \"XL\"";

/// One of `REQUESTS` requests, of which the first `FAILURES` fail.
struct Request(u64);

impl Request {
    fn is_failed(&self) -> bool {
        self.0 < FAILURES
    }

    fn time_ns(&self, start_s: u64) -> String {
        ((start_s + 1) * SECOND_NS + (self.0 + 1) * 1_000_000).to_string()
    }

    fn attributes(&self) -> Vec<(&'static str, String)> {
        let n = self.0;
        let product = if n < 140 { PRODUCT.to_owned() } else { format!("product-{}", n % 400) };
        let pod = if self.is_failed() && n % 10 < 6 { 0 } else { 1 + n % 7 };
        let pod = if n % 100 == 99 { 0 } else { pod };
        // The `beta` cohort has as many failed and successful requests as pod 0, but they are different
        // requests.
        let is_in_cohort = (10..132).contains(&n) || (300..313).contains(&n);
        vec![
            ("product", product),
            ("pod", format!("pod-{pod}")),
            ("pod_ip", format!("10.0.0.{pod}")),
            ("cohort", if is_in_cohort { "beta" } else { "stable" }.to_owned()),
            ("region", format!("region-{}", n % 3)),
            ("request_id", format!("request-{n}")),
        ]
    }

    fn span(&self, start_s: u64) -> TestSpan {
        let attributes = self.attributes();
        let attributes: Vec<(&str, &str)> =
            attributes.iter().map(|(key, value)| (*key, value.as_str())).collect();
        let status = if self.is_failed() { json!({"code": 2, "message": "failed"}) } else { json!({}) };
        TestSpan::new(self.0 + 1, self.0 + 1, "buy", self.time_ns(start_s), self.time_ns(start_s))
            .with_kind(SpanKind::Server)
            .with_field("status", status)
            .with_attributes(&attributes)
    }

    /// Returns a Loki entry. The product is in the line, and the other attributes are structured metadata.
    fn log_entry(&self, start_s: u64) -> Value {
        let mut metadata: serde_json::Map<String, Value> =
            self.attributes().into_iter().map(|(name, value)| (name.to_owned(), json!(value))).collect();
        let (level, message) =
            if self.is_failed() { ("error", "purchase failed") } else { ("info", "purchased") };
        let line = json!({"level": level, "message": message, "product": metadata.remove("product")});
        let line = if self.0 == REQUESTS - 1 { "not JSON".to_owned() } else { line.to_string() };
        json!([self.time_ns(start_s), line, metadata])
    }
}

/// A server with a span and a log line for each request, in the minute after `start_s`.
struct Fixture {
    _tricord: SingleProcess,
    client: TestClient,
    start_s: u64,
}

impl Fixture {
    async fn start() -> Result<Self> {
        let tricord = SingleProcess::start(BINARY).await?;
        let (client, start_s) = (tricord.client(), (now_ns() / SECOND_NS / 60 - 3) * 60);
        let spans: Vec<TestSpan> = (0..REQUESTS).map(|n| Request(n).span(start_s)).collect();
        let entries: Vec<Value> = (0..REQUESTS).map(|n| Request(n).log_entry(start_s)).collect();
        client.export_spans(&[("service.name", "shop")], &spans).await?;
        let logs = json!({"streams": [{"stream": {"app": "shop"}, "values": entries}]});
        client.post_json("/loki/api/v1/push", &logs).await?.success()?;
        Ok(Self { _tricord: tricord, client, start_s })
    }

    async fn get(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Value> {
        let (start, end) = (self.start_s.to_string(), (self.start_s + 60).to_string());
        let mut parameters = parameters.to_vec();
        parameters.extend([("start", start.as_str()), ("end", end.as_str())]);
        self.client.get_json(path, &parameters).await
    }

    /// Runs a comparison until its selection and baseline have the expected sizes.
    async fn compare(&self, parameters: &[(&str, &str)], totals: [u64; 2]) -> Result<Value> {
        eventually(START_TIMEOUT, || async move {
            let report = self.get("/api/v1/compare", parameters).await?["data"].clone();
            ensure!(
                report["selection"]["total"] == totals[0] && report["baseline"]["total"] == totals[1],
                "{report}"
            );
            Ok(report)
        })
        .await
    }

    /// Returns the number of spans or lines that a search returns. Each trace has one span.
    async fn count(&self, signal: &str, query: &str) -> Result<usize> {
        let length = |list: &Value| list.as_array().map_or(0, Vec::len);
        if signal == "traces" {
            return Ok(length(
                &self.get("/tempo/api/search", &[("q", query), ("limit", "1000")]).await?["traces"],
            ));
        }
        let response = self.get("/loki/api/v1/query_range", &[("query", query), ("limit", "1000")]).await?;
        let streams = response["data"]["result"].as_array().context("no streams")?;
        Ok(streams.iter().map(|stream| length(&stream["values"])).sum())
    }
}

async fn check_findings(signal: &str, selection: &str, prefix: &str) -> Result<()> {
    let fixture = Fixture::start().await?;
    let parameters = [("signal", signal), ("selection", selection)];
    let report = fixture.compare(&parameters, [FAILURES, REQUESTS - FAILURES]).await?;
    let findings = report["findings"].as_array().context("no findings")?;
    let summarize = |finding: &Value| {
        json!([finding["attribute"], finding["value"], finding["baseline_count"], finding["together_with"]])
    };
    let name = |attribute: &str| format!("{prefix}{attribute}");
    let expected = [
        json!([name("product"), PRODUCT, 0, []]),
        json!([name("cohort"), "beta", 13, []]),
        json!([name("pod"), "pod-0", 13, [{"attribute": name("pod_ip"), "value": "10.0.0.0"}]]),
    ];
    assert_eq!(findings.iter().map(summarize).collect::<Vec<_>>(), expected);
    let condition =
        if signal == "traces" { r#"span.product = "lamp \"XL\"""# } else { r#"product="lamp \"XL\"""# };
    assert_eq!(findings[0]["condition"], condition);
    for finding in findings {
        let query = finding["query"].as_str().context("no query")?;
        assert_eq!(finding["selection_count"], fixture.count(signal, query).await?, "{query}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn planted_span_attribute_ranks_first() -> Result<()> {
    check_findings("traces", "{ status = error }", "span.").await
}

#[tokio::test(flavor = "multi_thread")]
async fn planted_log_field_ranks_first() -> Result<()> {
    check_findings("logs", r#"{app="shop"} |= "failed" | json"#, "").await
}

#[tokio::test(flavor = "multi_thread")]
async fn baseline_filter_and_time_range_scope_the_comparison() -> Result<()> {
    let fixture = Fixture::start().await?;
    let (earlier, middle) = ((fixture.start_s - 60).to_string(), format!("{}.1", fixture.start_s + 1));
    for (signal, selection, baseline) in [
        ("traces", "{ status = error }", r#"{ span.region = "region-0" }"#),
        ("logs", r#"{app="shop"} |= "failed" | json"#, r#"{app="shop"} | region="region-0""#),
    ] {
        let mut parameters =
            vec![("signal", signal), ("selection", selection), ("baseline", baseline), ("limit", "1")];
        let report = fixture.compare(&parameters, [67, 433]).await?;
        assert_eq!(report["findings"].as_array().map(Vec::len), Some(1), "{report}");
        assert_eq!(report["findings"][0]["value"], PRODUCT);

        // Everything in this range belongs to the selection, so the baseline is empty.
        parameters.extend([("baseline_start", earlier.as_str()), ("baseline_end", middle.as_str())]);
        assert_eq!(fixture.compare(&parameters, [67, 0]).await?["findings"], json!([]));
        let response = fixture.get("/api/v1/compare", &parameters).await?;
        assert_eq!(response["warnings"], json!(["nothing to compare: the baseline is empty"]));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_rejected() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    for (signal, selection, extra, expected) in [
        ("metrics", "{}", ("limit", "1"), "expected traces or logs"),
        ("traces", " ", ("limit", "1"), "a query is required"),
        ("traces", "{ status = }", ("limit", "1"), "selection"),
        ("traces", "{} | rate()", ("limit", "1"), "not a metrics query"),
        ("traces", "{}", ("baseline", "{} >> {}"), "expected one span filter"),
        ("traces", "{}", ("limit", "101"), "maximum of 100"),
        ("traces", "{}", ("start", "1"), "longer than 31 days"),
        ("traces", "{}", ("start", "9000000000"), "must start before it ends"),
        ("traces", "{}", ("baseline_start", "1"), "set both"),
        ("logs", r#"rate({a="b"}[1m])"#, ("limit", "1"), "not a metric query"),
        ("logs", r#"{a="b"}"#, ("baseline", "{"), "baseline"),
    ] {
        let parameters = [("signal", signal), ("selection", selection), extra];
        let response = tricord.client().get("/api/v1/compare", &parameters).await?;
        ensure!(
            response.status == 400 && response.text().contains(expected),
            "{parameters:?}: {}",
            response.text()
        );
    }
    Ok(())
}
