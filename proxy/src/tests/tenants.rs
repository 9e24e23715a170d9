//! Tests of multi-tenant queries. A query across tenants must return the same result as a query of one tenant
//! that has all their series and streams, each with a `__tenant_id__` label.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use serde_json::{Value, json};
use tricord_model::{Labels, Sample, SeriesPoints};

use super::cluster::{FakeCluster, MemoryStorage, example_series, url_encode};
use super::logs;
use super::logs::TestStream;
use super::shard_equivalence::{FAILING_QUERIES, QUERIES};
use crate::Config;

const TENANT_LABEL: &str = "__tenant_id__";
const ORIGINAL_TENANT_LABEL: &str = "original___tenant_id__";

/// Queries that use the tenant label.
const TENANT_LABEL_QUERIES: &[&str] = &[
    "up{__tenant_id__=\"a\"}",
    "up{__tenant_id__!=\"a\"}",
    "up{__tenant_id__=~\"b|c\"}",
    "up{__tenant_id__!~\"b|c\"}",
    "up{__tenant_id__=\"c\"}",
    "up{__tenant_id__=\"\"}",
    "{__tenant_id__=\"b\"}",
    "rate({__tenant_id__=\"b\", code=\"200\"}[1m])",
    "sum by (__tenant_id__) (rate(requests_total[1m]))",
    "sum by (job, __tenant_id__) (requests_total)",
    "sum without (__tenant_id__) (requests_total)",
    "sum without (__tenant_id__, instance, code) (requests_total)",
    "sum by (job) (rate(requests_total{__tenant_id__=\"b\"}[1m]))",
    "quantile by (__tenant_id__) (0.9, requests_total)",
    "topk by (__tenant_id__) (1, requests_total)",
    "count by (__tenant_id__) ({__tenant_id__=~\".+\"})",
    "count_values by (__tenant_id__) (\"v\", up)",
    "up{__tenant_id__=\"a\"} - ignoring (__tenant_id__) up{__tenant_id__=\"b\"}",
    "up{__tenant_id__=\"a\"} or up{__tenant_id__=\"b\"}",
    "sum(up{__tenant_id__=\"a\"} or requests_total{__tenant_id__=\"b\"})",
    "requests_total / on (job, __tenant_id__) group_left () limits",
    "label_replace(up, \"whose\", \"$1\", \"__tenant_id__\", \"(.*)\")",
    "sum by (whose) (label_replace(up, \"whose\", \"$1\", \"__tenant_id__\", \"(.*)\"))",
    "max_over_time(up{__tenant_id__=\"a\"}[2m:15s])",
    "max_over_time(sum by (__tenant_id__) (up)[2m:15s])",
    "absent(up{__tenant_id__=\"c\"})",
    "absent(up{__tenant_id__=\"a\"})",
    "absent_over_time({__tenant_id__=\"c\"}[1m])",
    "nested",
    "nested{original___tenant_id__=\"x\"}",
    "sum by (original___tenant_id__) (nested)",
    "sum without (original___tenant_id__) (nested)",
    "sum without (__tenant_id__) (nested)",
];

/// Returns the series of tenant `b`. Some overlap with those of tenant `a`, some are new, and one has a
/// stored `__tenant_id__` label.
fn second_tenant_series() -> MemoryStorage {
    let is_shared = |labels: &Labels| ["up", "requests_total", "limits"].contains(&labels.name());
    let mut series: Vec<(Labels, SeriesPoints)> = example_series().0;
    series.retain(|(labels, _)| is_shared(labels) && labels.get("job") != Some("job-0"));
    for (_, points) in &mut series {
        *points = points.iter().map(|sample| Sample::float(sample.t_ms, sample.t_ms as f64 / 7e4)).collect();
    }
    let points: SeriesPoints = (0..=40).map(|index| Sample::float(index * 15_000, index as f64)).collect();
    for (name, value) in [("Z", "1"), (TENANT_LABEL, "x")] {
        series.push((Labels::from_pairs([("__name__", "nested"), (name, value)]), points.clone()));
    }
    MemoryStorage(series)
}

fn with_tenant(labels: &Labels, tenant: &str) -> Labels {
    let mut builder = labels.to_builder();
    if let Some(stored) = labels.get(TENANT_LABEL) {
        builder.set(ORIGINAL_TENANT_LABEL, stored);
    }
    builder.set(TENANT_LABEL, tenant).finish()
}

/// Returns a cluster with the tenants `a`, `b` and `c`, and a cluster whose default tenant has the combined
/// data of `a` and `b`.
fn clusters(config: &Config) -> (FakeCluster, FakeCluster) {
    let federated = FakeCluster::with_config(&MemoryStorage::default(), 7, 3, 2, config.clone());
    let (mut all, mut streams) = (MemoryStorage::default(), Vec::new());
    for (tenant, data, logs) in [
        ("a", example_series(), logs::example_streams()),
        ("b", second_tenant_series(), logs::example_streams()[1..].to_vec()),
    ] {
        federated.set_tenant_data(tenant, &data, &logs);
        all.0.extend(data.0.iter().map(|(labels, points)| (with_tenant(labels, tenant), points.clone())));
        streams.extend(
            logs.into_iter()
                .map(|stream| TestStream { labels: with_tenant(&stream.labels, tenant), ..stream }),
        );
    }
    federated.set_tenant_data("c", &example_series(), &logs::example_streams());
    let combined = FakeCluster::with_config(&MemoryStorage::default(), 7, 3, 2, config.clone());
    combined.set_tenant_data("default", &all, &streams);
    (federated, combined)
}

async fn get_as(cluster: &FakeCluster, tenants: Option<&str>, path: &str) -> (StatusCode, String) {
    let request =
        tenants.into_iter().fold(Request::get(path), |request, names| request.header("X-Scope-OrgID", names));
    let (status, _, body) = cluster.send(request.body(Body::empty()).unwrap()).await;
    (status, String::from_utf8(body).unwrap())
}

/// Asserts that the two responses are identical.
#[track_caller]
fn check(path: &str, federated: &(StatusCode, String), combined: &(StatusCode, String)) {
    assert_eq!(federated, combined, "{path}");
}

#[tokio::test]
async fn promql_results_match_combined_tenant() {
    for delayed_name_removal in [false, true] {
        let (federated, combined) = clusters(&Config { delayed_name_removal, ..Config::default() });
        for query in TENANT_LABEL_QUERIES.iter().chain(QUERIES).chain(FAILING_QUERIES) {
            let text = url_encode(query);
            for path in [
                format!("/api/v1/query_range?query={text}&start=100&end=500&step=20"),
                format!("/api/v1/query?query={text}&time=400"),
                format!("/api/v1/query?query={text}&time=400&limit=2"),
            ] {
                let found = get_as(&federated, Some("b|a"), &path).await;
                check(&format!("{query}: {path}"), &found, &get_as(&combined, None, &path).await);
            }
        }
        for query in ["up[1m]", "{__tenant_id__=\"b\"}[1m]", "sum by (__tenant_id__) (up)[1m:15s]"] {
            let path = format!("/api/v1/query?query={}&time=400", url_encode(query));
            check(
                query,
                &get_as(&federated, Some("b|a"), &path).await,
                &get_as(&combined, None, &path).await,
            );
        }
    }
}

#[tokio::test]
async fn label_and_series_lookups_match_combined_tenant() {
    let (federated, combined) = clusters(&Config::default());
    let tenant_b_selector = url_encode("{__tenant_id__=\"b\"}");
    let nested = url_encode("{original___tenant_id__=\"x\"}");
    for path in [
        "labels".to_owned(),
        format!("labels?match[]={tenant_b_selector}"),
        format!("labels?match[]={nested}"),
        "label/job/values".to_owned(),
        format!("label/job/values?match[]={tenant_b_selector}"),
        format!("label/{TENANT_LABEL}/values"),
        format!("label/{TENANT_LABEL}/values?match[]=nested"),
        format!("label/{TENANT_LABEL}/values?match[]=nothing"),
        format!("label/{ORIGINAL_TENANT_LABEL}/values"),
        "series?match[]=up".to_owned(),
        format!("series?match[]={nested}&match[]=limits"),
        format!("series?match[]={tenant_b_selector}"),
        "cardinality/label_names?time=100".to_owned(),
        format!("cardinality/label_values?label_names[]={TENANT_LABEL}&label_names[]=job&time=100"),
        format!("cardinality/active_series?selector={tenant_b_selector}&time=100"),
    ] {
        let path = format!("/api/v1/{path}");
        check(&path, &get_as(&federated, Some("a|b"), &path).await, &get_as(&combined, None, &path).await);
    }
}

#[tokio::test]
async fn log_results_match_combined_tenant() {
    let (federated, combined) = clusters(&Config::default());
    for query in [
        "{app=\"shop\"}",
        "{app=\"shop\", __tenant_id__=\"a\"}",
        "{__tenant_id__=~\"b|c\"}",
        "{app=\"shop\"} | __tenant_id__=\"b\"",
        "{app=\"shop\"} | logfmt | at > 3 | line_format \"{{.__tenant_id__}} {{.at}}\"",
        "{app=\"gate\"} | json | user_id=\"u1\"",
        "{app=~\".+\"} | drop __tenant_id__",
        "count_over_time({app=\"shop\"}[5s])",
        "count_over_time({__tenant_id__=\"b\"}[5s])",
        "sum(count_over_time({app=\"shop\"}[5s]))",
        "sum by (city) (rate({app=\"shop\"} | logfmt | at > 3 [5s]))",
        "sum by (__tenant_id__) (bytes_over_time({app=~\".+\"}[5s]))",
        "sum without (__tenant_id__, city) (count_over_time({app=\"shop\"}[5s]))",
        "max by (__tenant_id__) (max_over_time({app=\"shop\"} | logfmt | unwrap at [5s]))",
        "topk(1, sum by (__tenant_id__, city) (count_over_time({app=\"shop\"}[20s])))",
        "absent_over_time({app=\"shop\", __tenant_id__=\"c\"}[5s])",
    ] {
        let path =
            format!("/loki/api/v1/query_range?query={}&start=0&end=200&step=5&limit=1000", url_encode(query));
        check(query, &get_as(&federated, Some("a|b"), &path).await, &get_as(&combined, None, &path).await);
    }
    let (any, tenant_b_selector) = (url_encode("{app=~\".+\"}"), url_encode("{__tenant_id__=\"b\"}"));
    for path in [
        "labels?".to_owned(),
        format!("labels?query={tenant_b_selector}"),
        format!("label/{TENANT_LABEL}/values?"),
        format!("label/{TENANT_LABEL}/values?query={tenant_b_selector}"),
        "label/app/values?".to_owned(),
        "series?".to_owned(),
        format!("series?match[]={tenant_b_selector}"),
        "detected_labels?".to_owned(),
        format!("detected_fields?query={tenant_b_selector}"),
        format!("index/stats?query={any}"),
        format!("index/stats?query={tenant_b_selector}"),
        format!("index/volume?query={any}"),
        format!("index/volume?query={any}&targetLabels={TENANT_LABEL},app"),
        format!("index/volume?query={any}&aggregateBy=labels"),
        format!("index/volume_range?query={any}&step=50&targetLabels={TENANT_LABEL}"),
        format!("index/volume_range?query={any}&step=50&aggregateBy=labels"),
        format!("patterns?query={any}&step=50"),
    ] {
        let path = format!("/loki/api/v1/{path}&start=0&end=200");
        check(&path, &get_as(&federated, Some("a|b"), &path).await, &get_as(&combined, None, &path).await);
    }
}

#[tokio::test]
async fn paginated_export_returns_each_line_once() {
    let (federated, _) = clusters(&Config::default());
    for direction in ["forward", "backward"] {
        let (mut cursor, mut lines) = (String::new(), Vec::new());
        loop {
            let query = url_encode("{app=\"shop\"}");
            let path = format!(
                "/api/v1/logs/export?query={query}&start=0&end=200&limit=3&direction={direction}&cursor={cursor}"
            );
            let (status, text) = get_as(&federated, Some("a|b"), &path).await;
            assert_eq!(status, StatusCode::OK, "{text}");
            let mut objects: Vec<Value> =
                text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
            let end = objects.pop().unwrap();
            lines.extend(
                objects.iter().map(|line| format!("{} {}", line["labels"][TENANT_LABEL], line["line"])),
            );
            assert!(lines.len() <= 30, "{direction}: {lines:?}");
            match end["cursor"].as_str() {
                Some(next) => next.clone_into(&mut cursor),
                None => break,
            }
        }
        let count = lines.len();
        lines.sort_unstable();
        lines.dedup();
        assert_eq!(
            (count, lines.len()),
            (30, 30),
            "{direction}: expected two cities from tenant a and one from tenant b"
        );
    }
}

#[tokio::test]
async fn merges_traces_across_tenants() {
    let (federated, _) = clusters(&Config::default());
    let (_, text) = get_as(&federated, Some("a|b"), "/tempo/api/search").await;
    let found: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(found["traces"].as_array().map(Vec::len), Some(2), "{text}");
    let (status, text) = get_as(&federated, Some("a|b"), "/jaeger/api/traces/1").await;
    let found: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((status, found["data"][0]["spans"].as_array().map(Vec::len)), (StatusCode::OK, Some(1)));
}

#[tokio::test]
async fn rejects_invalid_tenant_lists_and_multi_tenant_mutations() {
    let config = Config { enable_admin_api: true, ..Config::default() };
    let (federated, _) = clusters(&config);
    for invalid in ["a|", "|", "a|b/c", "0|1|2|3|4|5|6|7|8|9|10|11|12|13|14|15|16"] {
        let (status, text) = get_as(&federated, Some(invalid), "/api/v1/labels").await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{invalid}: {text}");
    }
    let delete = format!("/loki/api/v1/delete?start=0&query={}", url_encode("{app=\"shop\"}"));
    for path in [
        "/api/v1/admin/tsdb/delete_series?match[]=up",
        "/api/v1/traces/pin?q=%7B%7D&start=1",
        delete.as_str(),
    ] {
        let request = Request::post(path).header("X-Scope-OrgID", "a|b").body(Body::empty()).unwrap();
        let (status, _, body) = federated.send(request).await;
        let text = String::from_utf8(body).unwrap();
        assert_eq!(status, StatusCode::BAD_REQUEST, "{path}: {text}");
        assert!(text.contains("requires a single tenant"), "{path}: {text}");
    }
    assert!(federated.nodes.iter().all(|node| node.deletes.lock().is_empty()));
    let (_, limits) = get_as(&federated, Some("a|b"), "/loki/api/v1/drilldown-limits").await;
    let limits: Value = serde_json::from_str(&limits).unwrap();
    assert_eq!(limits["limits"]["retention_period"], json!("0s"), "retention is unlimited in this test");
}

#[tokio::test]
async fn skips_tenants_excluded_by_selector() {
    use std::sync::atomic::Ordering;
    let (federated, _) = clusters(&Config::default());
    let execute_calls =
        || federated.nodes.iter().map(|node| node.execute_calls.load(Ordering::Relaxed)).sum::<usize>();
    let path = format!("/api/v1/query?time=400&query={}", url_encode("sum(up{__tenant_id__=\"none\"})"));
    assert_eq!(get_as(&federated, Some("a|b"), &path).await.0, StatusCode::OK);
    assert_eq!(execute_calls(), 0);
    let path = format!("/api/v1/query?time=400&query={}", url_encode("sum(up{__tenant_id__=\"a\"})"));
    let single_tenant = get_as(&federated, Some("a"), "/api/v1/query?time=400&query=sum(up)").await;
    check(&path, &get_as(&federated, Some("a|b"), &path).await, &single_tenant);
}
