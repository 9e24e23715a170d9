//! Checks that a response is byte-identical to a local evaluation over all series, however the series are
//! distributed over shards and nodes.

use tricord_promql::eval::{EvalOptions, NoRemoteParts, evaluate};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::value::EvalGrid;

use super::cluster::{FakeCluster, example_series, url_encode};
use crate::render::{ResultShape, write_result};

pub(super) const QUERIES: &[&str] = &[
    "1 + 2",
    "time()",
    "vector(3)",
    "up",
    "up{instance=~\"host-[12].*\"} == 1",
    "up offset 1m",
    "up @ end()",
    "up @ 100 offset -30s",
    "timestamp(up)",
    "rate(requests_total[1m])",
    "increase(requests_total{code=\"500\"}[2m]) * 60 > 3",
    "sum(rate(requests_total[1m]))",
    "sum by (job) (rate(requests_total[1m]))",
    "sum without (instance) (rate(requests_total[1m]))",
    "sum(huge) + sum(tiny)",
    "sum({__name__=~\"huge|tiny|limits\"})",
    "avg(huge)",
    "avg by (code) (requests_total)",
    "count(up == 1) by (job)",
    "min(requests_total) / max(requests_total)",
    "group by (job) (up)",
    "stddev by (job) (requests_total)",
    "stdvar(rate(requests_total[1m]))",
    "quantile by (job) (0.9, requests_total)",
    "quantile(0.5, up)",
    "topk(3, requests_total)",
    "bottomk by (job) (1, rate(requests_total[1m]))",
    "topk(scalar(k), requests_total)",
    "limitk(3, up)",
    "limit_ratio(0.5, requests_total)",
    "count_values(\"value\", up)",
    "sum by (job) (max by (job, instance) (requests_total))",
    "max(sum by (job) (rate(requests_total[1m])))",
    "topk(1, sum by (job) (rate(requests_total[1m])))",
    "rate(requests_total{code=\"500\"}[1m]) / ignoring (code) rate(requests_total{code=\"200\"}[1m])",
    "requests_total - requests_total offset 1m",
    "sum(requests_total - requests_total offset 1m) by (code)",
    "sum by (job) (requests_total) / on (job) limits",
    "requests_total / on (job) group_left () limits",
    "up and on (job, instance) requests_total{code=\"500\"} > 20",
    "up unless up == 0",
    "up or limits",
    "histogram_quantile(0.9, rate(latency_bucket[1m]))",
    "histogram_quantile(0.5, sum by (le) (rate(latency_bucket[1m])))",
    "max_over_time(rate(requests_total[1m])[2m:15s])",
    "max_over_time(sum(requests_total)[2m:15s])",
    "avg_over_time(sum by (job) (rate(requests_total[1m]))[3m:30s] offset 30s)",
    "max_over_time(sum(requests_total)[2m:15s] @ end())",
    "quantile_over_time(scalar(k) / 4, requests_total[1m])",
    "sum(sum_over_time(quantile_over_time(scalar(k) / 4, requests_total[1m])[1m:30s]))",
    "seasonal_median(requests_total[30s], 1m, 3)",
    "sum by (job) (seasonal_mad(requests_total[1m], 1m, 2))",
    "seasonal_mad(rate(requests_total[1m])[30s:15s], 1m, 3)",
    "seasonal_median(sum by (job) (rate(requests_total[1m]))[45s:15s] offset -15s, 1m, 3)",
    "seasonal_median(sum(requests_total)[1m:15s] @ end(), 2m, 2)",
    "absent(nothing{a=\"b\"})",
    "absent(up)",
    "absent(up == 7)",
    "absent_over_time(nothing{a=\"b\", c=~\"d\"}[1m])",
    "absent_over_time(up[1m])",
    "absent(sum(nothing))",
    "scalar(k) + up",
    "scalar(up)",
    "sort_desc(requests_total)",
    "sort(sum by (job) (up))",
    "label_replace(up, \"host\", \"$1\", \"instance\", \"(.*):.*\")",
    "sum by (host) (label_replace(up, \"host\", \"$1\", \"instance\", \"(.*):.*\"))",
    "label_join(limits, \"x\", \"-\", \"job\", \"__name__\")",
    "predict_linear(requests_total[2m], 60)",
    "-up",
    "clamp(requests_total, 1, scalar(k))",
    "hour(up)",
    "hour()",
    "sum(up) by (job) > bool 2",
    "(up > 0) * on (job) group_left sum by (job) (limits)",
    "delta(requests_total[1m]) or vector(0)",
    "count(count by (job) (up))",
    // These produce annotations, whose positions in the query must not depend on what was pushed down.
    "  sum by (job) ( rate(limits [1m]) )",
    "rate(limits[1m]) + on (job) group_right rate(limits[1m]) + sum by (job) (rate(limits[2m]))",
    "quantile(scalar(k), quantile by (job) (2, up))",
    "topk(2, quantile_over_time(1 + 1, rate(up[1m])[2m:15s]))",
    "histogram_quantile(7, sum by (le, job) (increase(latency_bucket[1m])))",
    "histogram_quantile(0.5, abs(sum by (le) (latency_bucket @ 300) - 3000))",
    "absent(rate(limits[1m])) or (sum(rate(limits[1m] @ 200)))",
];

pub(super) const FAILING_QUERIES: &[&str] = &[
    "rate({__name__=~\"k|tiny\"}[1m])",
    "label_replace(up, \"instance\", \"\", \"\", \"\")",
    "sum(label_replace(up, \"instance\", \"\", \"\", \"\"))",
    "up / on (job) limits + on (job) up",
    "topk(scalar(nothing), up)",
];

/// Returns the expected response body or error, by running the PromQL evaluator directly over all series.
fn evaluate_locally(query: &str, grid: EvalGrid, shape: ResultShape) -> Result<String, String> {
    evaluate_locally_with(query, grid, shape, false)
}

fn evaluate_locally_with(
    query: &str,
    grid: EvalGrid,
    shape: ResultShape,
    delayed_name_removal: bool,
) -> Result<String, String> {
    let expr = parse(query, &ParserOptions::default()).map_err(|error| error.to_string())?;
    let options =
        EvalOptions { delayed_name_removal, query_text: Some(query.into()), ..EvalOptions::new(grid) };
    let evaluated = evaluate(&expr, grid, &example_series(), &NoRemoteParts, &options);
    let evaluated = evaluated.map_err(|error| error.to_string())?;
    let mut out = vec![b'{'];
    write_result(&mut out, &evaluated.value, grid, shape);
    out.push(b'}');
    let mut text = format!("{{\"status\":\"success\",\"data\":{}", String::from_utf8(out).unwrap());
    for (key, annotations) in
        [("warnings", &evaluated.annotations.warnings), ("infos", &evaluated.annotations.infos)]
    {
        if !annotations.is_empty() {
            text.push_str(&format!(",\"{key}\":{}", serde_json::to_string(annotations).unwrap()));
        }
    }
    text.push('}');
    Ok(text)
}

async fn query_cluster(cluster: &FakeCluster, path: &str) -> Result<String, String> {
    let request = axum::http::Request::get(path).body(axum::body::Body::empty()).unwrap();
    let (status, _, body) = cluster.send(request).await;
    let text = String::from_utf8(body).unwrap();
    if status.is_success() {
        return Ok(text);
    }
    let json: serde_json::Value = serde_json::from_str(&text).unwrap();
    Err(json["error"].as_str().unwrap().to_owned())
}

#[tokio::test]
async fn results_match_local_evaluation_for_any_shard_count() {
    let data = example_series();
    for (shards, nodes, replicas) in [(1, 1, 1), (3, 3, 1), (7, 3, 2)] {
        let cluster = FakeCluster::new(&data, shards, nodes, replicas);
        for query in QUERIES.iter().chain(FAILING_QUERIES) {
            let text = url_encode(query);
            let grid = EvalGrid { start_ms: 100_000, end_ms: 500_000, step_ms: 20_000 };
            let path = format!("/api/v1/query_range?query={text}&start=100&end=500&step=20");
            let expected = evaluate_locally(query, grid, ResultShape::Range);
            assert_eq!(query_cluster(&cluster, &path).await, expected, "range {query} on {shards} shards");
            assert_eq!(expected.is_err(), FAILING_QUERIES.contains(query), "{query}: {expected:?}");

            let expected = evaluate_locally(query, EvalGrid::instant(400_000), ResultShape::Instant);
            let path = format!("/api/v1/query?query={text}&time=400");
            assert_eq!(query_cluster(&cluster, &path).await, expected, "instant {query} on {shards} shards");
        }
    }
}

#[tokio::test]
async fn range_vector_results_match_local_evaluation() {
    let cluster = FakeCluster::new(&example_series(), 7, 3, 2);
    for query in ["up[1m]", "rate(requests_total[1m])[1m:30s]", "sum(up)[1m:15s]", "up[30s] @ 90 offset 10s"]
    {
        let expected = evaluate_locally(query, EvalGrid::instant(400_000), ResultShape::Instant);
        let path = format!("/api/v1/query?query={}&time=400", url_encode(query));
        assert_eq!(query_cluster(&cluster, &path).await, expected, "{query}");
    }
}

#[tokio::test]
async fn delayed_name_removal_matches_local_evaluation() {
    let config = crate::Config { delayed_name_removal: true, ..crate::Config::default() };
    let cluster = FakeCluster::with_config(&example_series(), 7, 3, 2, config);
    for query in QUERIES.iter().chain(&[
        "sum by (__name__) (rate({__name__=~\"up|requests_total\"}[1m]))",
        "quantile by (__name__) (0.5, label_replace(rate(requests_total[1m]), \"a\", \"b\", \"\", \"\"))",
        "count_values by (__name__) (\"value\", rate({__name__=~\"up|requests_total\"}[1m]))",
        "rate({__name__=~\"k|tiny\"}[1m])",
    ]) {
        let grid = EvalGrid { start_ms: 100_000, end_ms: 500_000, step_ms: 20_000 };
        let path = format!("/api/v1/query_range?query={}&start=100&end=500&step=20", url_encode(query));
        let expected = evaluate_locally_with(query, grid, ResultShape::Range, true);
        assert_eq!(query_cluster(&cluster, &path).await, expected, "{query}");
    }
}
