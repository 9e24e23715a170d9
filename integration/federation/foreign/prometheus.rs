//! Two of Debian's Prometheus servers with identical series, as members of a federation.

use anyhow::{Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tricord_testkit::remote_read::{ReadHistogram, ReadSeries, remote_write_body_with_histograms};
use tricord_testkit::{SingleProcess, TestClient};

use super::{base_time_s, member};
use crate::federation::{BINARY, EntryPoint};
use crate::json_comparison::json_approx_eq;
use crate::prometheus_process::PrometheusProcess;

const MEMBERS: [&str; 2] = ["a", "b"];
/// Remote read adds this label to every series, although only some series have it.
const CONFIG: &str = "global:\n  external_labels: {region: eu}\n";
const STALE_MARKER: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

/// Queries that must give the same results as one server that stores the cluster label.
const QUERIES: &[&str] = &[
    "requests_total",
    r#"requests_total{region="eu", __cluster__="b"}"#,
    r#"requests_total{region=""} offset 2m"#,
    r#"{path="/a \"b\" & c+d"}"#,
    "temperature",
    "requests_total @ end()",
    "rate(requests_total[2m])",
    "sum by (job) (rate(requests_total[2m]))",
    "sum without (instance) (requests_total)",
    "count by (__cluster__, __name__) (requests_total)",
    "avg by (job) (requests_total)",
    "avg(temperature)",
    "max(requests_total) - min(requests_total)",
    "group by (job) (requests_total)",
    "topk(2, requests_total)",
    "quantile(0.3, requests_total)",
    "stddev(requests_total)",
    "max_over_time(requests_total[5m:1m])",
    "mad_over_time(requests_total[3m])",
    "requests_total / on (__cluster__, job) group_left sum by (__cluster__, job) (requests_total)",
    "absent(missing)",
    "sum(latency)",
];

/// Returns 20 minutes of samples. None is at a step, where Prometheus 2 and 3 treat a range differently.
fn test_series(base_s: i64, cluster: Option<&str>) -> Vec<ReadSeries> {
    let labels = |name: &str, extra: &[(&str, &str)]| {
        let mut pairs = vec![("__name__", name)];
        pairs.extend(extra);
        pairs.extend(cluster.map(|cluster| ("__cluster__", cluster)));
        pairs.sort_unstable();
        pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect::<Vec<_>>()
    };
    let time_ms = |index: i64| base_s * 1000 + index * 15_000 + 137;
    let counter = |slope: i64, extra: &[(&str, &str)]| ReadSeries {
        labels: labels("requests_total", extra),
        floats: (0..80).map(|index| (time_ms(index), (100_000 + index * slope) as f64)).collect(),
        histograms: vec![],
    };
    let temperature = |index: i64| match index % 16 {
        3 => f64::NAN,
        7 => f64::INFINITY,
        11 => STALE_MARKER,
        _ => index as f64 / 4.0,
    };
    let histogram = |count: f64| ReadHistogram {
        schema: 1,
        count: 3.0 * count,
        sum: 5.0 * count,
        positive: vec![(1, count), (2, 2.0 * count)],
        ..ReadHistogram::default()
    };
    vec![
        counter(3, &[("job", "web"), ("instance", "1"), ("region", "eu")]),
        // Remote read returns the same labels for this series as for the previous one.
        counter(5, &[("job", "web"), ("instance", "1")]),
        counter(11, &[("job", "db"), ("instance", "3"), ("path", "/a \"b\" & c+d")]),
        ReadSeries {
            labels: labels("temperature", &[]),
            floats: (0..80).map(|index| (time_ms(index), temperature(index))).collect(),
            histograms: vec![],
        },
        ReadSeries {
            labels: labels("latency", &[]),
            floats: vec![],
            histograms: (0..80).map(|index| (time_ms(index), histogram(index as f64 + 1.0))).collect(),
        },
    ]
}

async fn write(client: &TestClient, series: &[ReadSeries]) -> Result<()> {
    let headers = [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy")];
    client
        .post("/api/v1/write", &headers, remote_write_body_with_histograms(series)?)
        .await?
        .success()
        .map(drop)
}

/// Compares two responses, allowing for rounding errors in sample values.
fn is_close(actual: &Value, expected: &Value) -> bool {
    json_approx_eq(actual, expected, |a, b| b.is_finite() && (a - b).abs() <= 1e-9 * b.abs())
}

async fn compare(
    entry: &TestClient,
    reference: &TestClient,
    path: &str,
    params: &[(&str, &str)],
) -> Result<()> {
    let expected = reference.get_json(path, params).await?;
    let actual = entry.get(path, params).await?.json()?;
    let items = expected["data"].get("result").unwrap_or(&expected["data"]);
    ensure!(items.as_array().is_some_and(|items| !items.is_empty()), "{path} {params:?} has no results");
    ensure!(is_close(&actual["data"], &expected["data"]), "{path} {params:?}:\n{actual}\n{expected}");
    Ok(())
}

async fn compare_queries(entry: &TestClient, reference: &TestClient, base_s: i64) -> Result<()> {
    let (start, end) = ((base_s + 480).to_string(), (base_s + 1080).to_string());
    let (start, end) = (start.as_str(), end.as_str());
    for &query in QUERIES {
        compare(entry, reference, "/api/v1/query", &[("query", query), ("time", start)]).await?;
        let params = [("query", query), ("start", start), ("end", end), ("step", "60")];
        compare(entry, reference, "/api/v1/query_range", &params).await?;
    }
    compare(entry, reference, "/api/v1/query", &[("query", "requests_total[1m]"), ("time", end)]).await?;
    // The subquery has more steps than Prometheus allows in one request.
    let params = [("query", "count_over_time(sum(requests_total)[10m:50ms])"), ("time", end)];
    compare(entry, reference, "/api/v1/query", &params).await?;
    for path in ["/api/v1/series", "/api/v1/labels", "/api/v1/label/job/values"] {
        compare(entry, reference, path, &[("match[]", "requests_total"), ("start", start), ("end", end)])
            .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn prometheus_members_are_added_up_and_named_when_stopped() -> Result<()> {
    let (dir, base_s) = (TempDir::new()?, base_time_s());
    let reference = SingleProcess::start(BINARY).await?;
    let (mut servers, mut members) = (Vec::new(), Vec::new());
    for name in MEMBERS {
        let flags = ["--web.enable-remote-write-receiver"];
        let server = PrometheusProcess::start(dir.path(), name, CONFIG, &flags).await?;
        write(&server.client, &test_series(base_s, None)).await?;
        write(&reference.client(), &test_series(base_s, Some(name))).await?;
        members.push(member(name, "prometheus", &server.client.url("")));
        servers.push(server);
    }
    let time_s = Some((base_s + 10) as f64);
    let mut entry_points = Vec::new();
    for pushdown in [true, false] {
        members.iter_mut().for_each(|member| member["pushdown"] = pushdown.into());
        let entry_point = EntryPoint::start(&members, &[]).await?;
        let client = entry_point.client();
        ensure!(client.value("count(requests_total)", time_s).await? == 6.0, "pushdown: {pushdown}");
        ensure!(client.value("sum(requests_total)", time_s).await? == 600_000.0, "pushdown: {pushdown}");
        let compared = compare_queries(&client, &reference.client(), base_s).await;
        compared.map_err(|error| error.context(format!("pushdown: {pushdown}")))?;
        entry_points.push(entry_point);
    }

    drop(servers.pop());
    let time = (base_s + 10).to_string();
    for entry_point in &entry_points {
        let params =
            [("query", "count(requests_total)"), ("time", time.as_str()), ("partial_response", "allow")];
        let response = entry_point.client().get("/api/v1/query", &params).await?.success()?;
        let body = response.json()?;
        ensure!(
            response.headers.get("x-tricord-missing-clusters").is_some_and(|names| names == "b"),
            "{body}"
        );
        ensure!(body["warnings"].to_string().contains("cluster b"), "{body}");
        ensure!(body["data"]["result"][0]["value"][1] == "3", "{body}");
    }
    Ok(())
}
