//! Tests the tables and table functions whose rows come from the query engine. One server has all the data.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::prompb::{Exemplar, Label, Sample, TimeSeries, write_request_body};
use tricord_testkit::{
    RemoteSeries, START_TIMEOUT, SingleProcess, TestClient, TestSpan, TestStream, eventually,
};

use super::support::{BINARY, query_rows, send_query};
use crate::faults::oracle::now_ms;

const SQL: &str = "/api/v1/sql";
/// More lines than one page has. All lines have the same timestamp.
const LINES: usize = 9_000;
/// More traces than one search returns.
const TRACES: i64 = 10_100;
/// More spans than a search returns for one trace.
const WIDE_TRACE_SPANS: i64 = 1_001;

struct Fixture {
    client: TestClient,
    /// The time of the first data. It is a whole minute, and all data is in the following five minutes.
    start_s: i64,
}

fn span(trace: i64, id: i64, name: &str, start_ms: i64) -> TestSpan {
    let start_ns = start_ms * 1_000_000;
    TestSpan::new(trace, id, name, start_ns, start_ns + 500).with_parent(if id == 1 { 0 } else { 1 })
}

impl Fixture {
    async fn write_metrics(&self) -> Result<()> {
        let start_ms = self.start_s * 1000;
        let counter = |job: &str, rate: f64| {
            let series =
                RemoteSeries::new("orders_total", &[("job", job), ("instance", "a"), ("zone", "eu")]);
            (0..20).fold(series, |series, i: i64| {
                series.with_sample(start_ms + i * 15_000, rate * (i * i) as f64)
            })
        };
        let series = [counter("cart", 0.5), counter("web", 3.0)];
        eventually(START_TIMEOUT, || self.client.remote_write(&series)).await?;

        let labels = vec![Label::new("traceID", "ab")];
        let series = TimeSeries {
            labels: vec![Label::new("__name__", "refunds_total"), Label::new("job", "cart")],
            samples: vec![Sample::new(start_ms, 7.0)],
            exemplars: vec![Exemplar { labels, value: 1.5, timestamp: start_ms }],
            ..TimeSeries::default()
        };
        let headers = [("content-type", "application/x-protobuf"), ("content-encoding", "snappy")];
        let body = write_request_body(vec![series])?;
        self.client.post("/api/v1/write", &headers, body).await?.success()?;

        let point = json!({
            "timeUnixNano": format!("{start_ms}000000"), "count": "3", "sum": 4.5, "scale": 0,
            "positive": { "offset": 0, "bucketCounts": ["3"] },
        });
        let histogram = json!({ "aggregationTemporality": 2, "dataPoints": [point] });
        let metrics = json!([{ "metrics": [{ "name": "took", "exponentialHistogram": histogram }] }]);
        let request = json!({ "resourceMetrics": [{ "scopeMetrics": metrics }] });
        self.client.post_json("/v1/metrics", &request).await?.success().map(drop)
    }

    async fn write_logs(&self) -> Result<()> {
        let time_ns = (self.start_s + 1) * 1_000_000_000;
        let streams = ["a", "b"].map(|half| {
            let lines = (0..LINES / 2).map(|i| (time_ns, format!("id={half}{i}")));
            TestStream::new(&[("service_name", "mail"), ("half", half)]).with_lines(lines)
        });
        self.client.push_logs(&streams).await
    }

    async fn write_spans(&self) -> Result<()> {
        let start_ms = self.start_s * 1000;
        let charge = span(1, 2, "charge", start_ms + 1).with_attributes(&[("http.route", "/pay")]);
        let order = vec![span(1, 1, "order", start_ms), charge];
        let upgraded = vec![span(2, 1, "order", start_ms + 120_000)];
        let wide: Vec<TestSpan> = (1..=WIDE_TRACE_SPANS).map(|id| span(3, id, "wide", start_ms)).collect();
        let pings: Vec<TestSpan> = (0..TRACES).map(|i| span(10 + i, 1, "ping", start_ms + i)).collect();
        for (service, version, spans) in
            [("shop", "1", order), ("shop", "2", upgraded), ("load", "1", wide), ("load", "1", pings)]
        {
            self.client
                .export_spans(&[("service.name", service), ("service.version", version)], &spans)
                .await?;
        }
        Ok(())
    }

    /// Replaces `START` and `END` with the bounds of the data in Unix seconds.
    fn expand(&self, query: &str) -> String {
        query.replace("START", &self.start_s.to_string()).replace("END", &(self.start_s + 300).to_string())
    }

    /// Returns the rows of a query, which must not depend on pushdown.
    async fn rows(&self, query: &str) -> Result<Value> {
        let query = self.expand(query);
        let pushed = query_rows(&self.client, &query).await?;
        let plain = self.client.api(SQL, &[("query", query.as_str()), ("pushdown", "false")]).await?;
        ensure!(pushed == plain["rows"], "{query}: {pushed} with pushdown, {plain} without");
        Ok(pushed)
    }

    async fn check(&self, query: &str, expected: Value) -> Result<()> {
        let actual = self.rows(query).await?;
        ensure!(actual == expected, "{query}: expected {expected}, got {actual}");
        Ok(())
    }

    async fn check_error(&self, query: &str, status: u16, message: &str) -> Result<()> {
        let response = send_query(&self.client, &self.expand(query), &[]).await?;
        let text = response.text();
        ensure!(response.status == status && text.contains(message), "{query}: {} {text}", response.status);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_and_table_functions_return_complete_results() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let fixture = Fixture { client: server.client(), start_s: (now_ms() / 60_000 - 6) * 60 };
    fixture.write_metrics().await?;
    fixture.write_logs().await?;
    fixture.write_spans().await?;
    check_series_and_exemplars(&fixture).await.context("series and exemplars")?;
    check_promql_equals_api(&fixture).await.context("promql() and the API")?;
    check_promql_types(&fixture).await.context("promql()")?;
    check_arguments(&fixture).await.context("arguments")?;
    check_logql(&fixture).await.context("logql()")?;
    check_traceql(&fixture).await.context("traceql()")?;
    check_attributes(&fixture).await.context("attributes")?;
    check_resources_and_changes(&fixture).await.context("resources and changes")?;
    check_uploaded_tables(&fixture).await.context("uploaded tables")
}

async fn check_series_and_exemplars(fixture: &Fixture) -> Result<()> {
    let query = "SELECT * FROM series WHERE name = 'orders_total' AND job IN ('web', 'db')";
    let labels = r#"{"instance":"a","job":"web","zone":"eu"}"#;
    fixture.check(query, json!([["orders_total", "web", "a", labels]])).await?;
    let query = "SELECT count(*) FROM series WHERE name LIKE '%ders%' AND labels->>'zone' = 'eu'";
    fixture.check(query, json!([[2]])).await?;
    let query = "SELECT value, trace_id, span_id, exemplar_labels FROM exemplars \
                 WHERE name = 'refunds_total' AND time = to_timestamp(START)";
    fixture.check(query, json!([[1.5, "ab", null, r#"{"traceID":"ab"}"#]])).await
}

async fn check_promql_equals_api(fixture: &Fixture) -> Result<()> {
    let (start, end) = (fixture.expand("START"), fixture.expand("END"));
    for query in ["orders_total", "sum by (job) (rate(orders_total[1m]))", "orders_total > 20", "time() / 7"]
    {
        let parameters = [("query", query), ("start", start.as_str()), ("end", end.as_str()), ("step", "20")];
        let response = fixture.client.api("/api/v1/query_range", &parameters).await?;
        let mut expected = Vec::new();
        for series in response["result"].as_array().context("no series")? {
            let mut labels = series["metric"].as_object().context("no labels")?.clone();
            let name = labels.remove("__name__").unwrap_or_default();
            for point in series["values"].as_array().context("no points")? {
                let value: f64 = point[1].as_str().context("no value")?.parse()?;
                expected.push((name.clone(), Value::Object(labels.clone()), point[0].as_i64(), value));
            }
        }
        // The value is compared as text, because parsing a JSON number can change its last bit.
        let sql = format!(
            "SELECT name, labels, CAST(extract(epoch FROM time) AS BIGINT), CAST(value AS TEXT) \
             FROM promql('{query}', START, END, 20) ORDER BY labels, time"
        );
        let mut actual = Vec::new();
        for row in fixture.rows(&sql).await?.as_array().context("no rows")? {
            let labels: Value = serde_json::from_str(row[1].as_str().context("no labels")?)?;
            let value: f64 = row[3].as_str().context("no value")?.parse()?;
            actual.push((row[0].clone(), labels, row[2].as_i64(), value));
        }
        ensure!(!expected.is_empty() && actual == expected, "{query}: expected {expected:?}, got {actual:?}");
    }
    Ok(())
}

async fn check_promql_types(fixture: &Fixture) -> Result<()> {
    let query = r#"SELECT value FROM promql('orders_total{job="cart"}[31s]', START + 45) ORDER BY time"#;
    fixture.check(query, json!([[0.5], [2.0], [4.5]])).await?;
    let query = "SELECT value, histogram->>'sum' FROM promql('took', END - 10)";
    fixture.check(query, json!([[null, "4.5"]])).await?;
    let query =
        "SELECT (SELECT value FROM promql('1.5', START)), (SELECT value FROM promql('2.5', START)) AS b";
    fixture.check(query, json!([[1.5, 2.5]])).await?;
    fixture.check_error("SELECT * FROM promql('up[1m]', START, END, 60)", 400, "range vector").await?;
    fixture.check_error("SELECT * FROM promql('up{', START)", 400, "invalid PromQL query").await
}

async fn check_arguments(fixture: &Fixture) -> Result<()> {
    for arguments in [
        "now() - interval '1 hour', now(), interval '1 minute'",
        "'2026-01-01T00:00:00Z', TIMESTAMP '2026-01-01 01:00:00', '1m'",
        "0, '3600', 60",
    ] {
        fixture.check(&format!("SELECT count(*) FROM promql('1', {arguments})"), json!([[61]])).await?;
    }
    fixture.check("SELECT time <= now() FROM promql('1', now())", json!([[true]])).await?;
    for (arguments, message) in [
        ("'1'", "promql(query, time) or"),
        ("'1', NULL", "other than NULL"),
        ("'1', 'noon'", "RFC 3339"),
        ("'1', END, START, 60", "before start"),
        ("'1', START, END, 0", "at least 1 ms"),
        ("'1', 0, END, 1", "more than 11000 steps"),
    ] {
        fixture.check_error(&format!("SELECT * FROM promql({arguments})"), 400, message).await?;
    }
    let query = ("query", "SELECT value FROM promql($query, $time)");
    let described = fixture.client.api(SQL, &[query, ("validate", "true")]).await?;
    ensure!(described["columns"] == json!([{ "name": "value", "type": "float" }]), "{described}");
    let bound = fixture.client.api(SQL, &[query, ("param_query", "time()"), ("param_time", "12.5")]).await?;
    ensure!(bound["rows"] == json!([[12.5]]), "{bound}");
    Ok(())
}

async fn check_logql(fixture: &Fixture) -> Result<()> {
    let query = r#"SELECT count(*), count(DISTINCT line) FROM logql('{service_name="mail"}', START, END)"#;
    fixture.check(query, json!([[LINES, LINES]])).await?;
    let query = r#"SELECT line, labels->>'half', labels->>'id'
                   FROM logql('{service_name="mail"} | logfmt | id="b7"', START, END)"#;
    fixture.check(query, json!([["id=b7", "b", "b7"]])).await?;
    let query = r#"SELECT labels, CAST(value AS BIGINT), time = to_timestamp(START + 60)
                   FROM logql('sum by (half) (count_over_time({half="a"}[1m]))', START, END, '1m')"#;
    fixture.check(query, json!([[r#"{"half":"a"}"#, LINES / 2, true]])).await?;
    let query = r#"SELECT * FROM logql('rate({half="a"}[1m])', START, END)"#;
    fixture.check_error(query, 400, "needs a step").await
}

async fn check_traceql(fixture: &Fixture) -> Result<()> {
    let query = r#"SELECT trace_id, span_id, service_name, name, duration_ns, attributes
                   FROM traceql('{ name = "order" } > { span.http.route != "" }', START, END)"#;
    let (trace_id, span_id) = (format!("{:032x}", 1), format!("{:016x}", 2));
    let expected = json!([[trace_id, span_id, "shop", "charge", 500, r#"{"http.route":"/pay"}"#]]);
    fixture.check(query, expected).await?;
    let query = r#"SELECT count(*), count(DISTINCT trace_id) FROM traceql('{ name = "ping" }', START, END)"#;
    fixture.check(query, json!([[TRACES, TRACES]])).await?;
    for (search, message) in [
        (r#"{ name = "ping" } | count() > 0"#, "10000 or more traces match"),
        (r#"{ name = "wide" }"#, "1001 spans of trace"),
    ] {
        let query = format!("SELECT count(*) FROM traceql('{search}', START, END)");
        fixture.check_error(&query, 422, message).await?;
    }
    Ok(())
}

async fn check_attributes(fixture: &Fixture) -> Result<()> {
    let keys =
        json!([["attributes", "http.route"], ["resource", "service.name"], ["resource", "service.version"]]);
    fixture.check("SELECT * FROM attribute_keys('spans', START, END) ORDER BY 1, 2", keys).await?;
    for (table, key) in [("logs", "half"), ("samples", "zone")] {
        let query = format!(
            "SELECT * FROM attribute_keys('{table}', START, END) k WHERE k.key IN ('{key}', '__name__')"
        );
        fixture.check(&query, json!([["labels", key]])).await?;
    }
    for (table, key, expected) in [
        ("spans", "http.route", json!([["/pay"]])),
        ("spans", "service.name", json!([["load"], ["shop"]])),
        ("logs", "half", json!([["a"], ["b"]])),
        ("samples", "zone", json!([["eu"]])),
    ] {
        let query = format!("SELECT value FROM attribute_values('{table}', '{key}', START, END) ORDER BY 1");
        fixture.check(&query, expected).await?;
    }
    fixture.check_error("SELECT * FROM attribute_keys('series', START, END)", 400, "expected 'spans'").await
}

async fn check_resources_and_changes(fixture: &Fixture) -> Result<()> {
    let query = "SELECT version, signals, first_seen = to_timestamp(START) FROM resources \
                 WHERE service_name = 'shop' ORDER BY version";
    fixture.check(query, json!([["1", r#"["traces"]"#, true], ["2", r#"["traces"]"#, false]])).await?;

    // This change is older than the default range of the changes API.
    let time = (fixture.start_s - 2 * 86_400).to_string();
    let change = [("service", "billing"), ("kind", "config"), ("time", time.as_str())];
    fixture.client.api("/api/v1/changes", &change).await?;
    let columns = "SELECT service_name, kind, previous_version, version, sources FROM changes";
    let recorded = json!(["billing", "config", null, null, r#"["api"]"#]);
    let detected = json!(["shop", "deployment", "1", "2", r#"["detected"]"#]);
    fixture.check(&format!("{columns} ORDER BY time"), json!([recorded, detected])).await?;
    fixture.check(&format!("{columns} WHERE time = to_timestamp(START + 120)"), json!([detected])).await
}

async fn check_uploaded_tables(fixture: &Fixture) -> Result<()> {
    let upload = |csv: &'static str| fixture.client.request("PUT", "/api/v1/tags/owners", csv);
    fixture.check_error("SELECT * FROM tables.owners", 400, "PUT /api/v1/tags/owners").await?;
    upload("service,team,tier\ncart,shop,\nweb,front,1\n").await?.success()?;
    let query = "SELECT o.* FROM series s JOIN tables.owners o ON o.service = s.job \
                 WHERE s.name = 'orders_total' ORDER BY 1";
    fixture.check(query, json!([["cart", "shop", null], ["web", "front", "1"]])).await?;

    upload("service,team,valid_from\ncart,pay,2026-01-01T00:00:00Z\n").await?.success()?;
    let query = "SELECT team, valid_from = TIMESTAMP '2026-01-01 00:00:00', valid_to FROM tables.owners";
    fixture.check(query, json!([["pay", true, null]])).await?;
    let query = "SELECT table_name, count(*) FROM information_schema.columns WHERE table_schema = 'tables' GROUP BY 1";
    fixture.check(query, json!([["owners", 4]])).await?;
    let other_tenant =
        Fixture { client: fixture.client.clone().with_tenant("other"), start_s: fixture.start_s };
    other_tenant.check_error("SELECT * FROM tables.owners", 400, "not found").await
}
