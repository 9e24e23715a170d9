//! Tests of multi-tenant queries. A query across tenants must return the same result as a query of one tenant
//! that has all their series and streams, each with a `__tenant_id__` label.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use serde_json::{Value, json};
use tricord_model::{Labels, Points, Sample};

use super::answers::{FAILING, QUERIES};
use super::cluster::{FakeCluster, Memory, escaped, example};
use super::logs;
use super::logs::Stream;
use crate::Config;

const TENANT: &str = "__tenant_id__";
const STORED: &str = "original___tenant_id__";

/// Queries that use the tenant label.
const BY_TENANT: &[&str] = &[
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
fn other() -> Memory {
    let is_same = |labels: &Labels| ["up", "requests_total", "limits"].contains(&labels.name());
    let mut series: Vec<(Labels, Points)> = example().0;
    series.retain(|(labels, _)| is_same(labels) && labels.get("job") != Some("job-0"));
    for (_, points) in &mut series {
        *points = points.iter().map(|sample| Sample::float(sample.t_ms, sample.t_ms as f64 / 7e4)).collect();
    }
    let points: Points = (0..=40).map(|at| Sample::float(at * 15_000, at as f64)).collect();
    for (name, value) in [("Z", "1"), (TENANT, "x")] {
        series.push((Labels::from_pairs([("__name__", "nested"), (name, value)]), points.clone()));
    }
    Memory(series)
}

fn with_tenant(labels: &Labels, tenant: &str) -> Labels {
    let mut told = labels.to_builder();
    if let Some(stored) = labels.get(TENANT) {
        told.set(STORED, stored);
    }
    told.set(TENANT, tenant).finish()
}

/// Returns a cluster with the tenants `a`, `b` and `c`, and a cluster whose default tenant has the combined
/// data of `a` and `b`.
fn clusters(config: &Config) -> (FakeCluster, FakeCluster) {
    let several = FakeCluster::with(&Memory::default(), 7, 3, 2, config.clone());
    let (mut all, mut streams) = (Memory::default(), Vec::new());
    for (tenant, data, logs) in
        [("a", example(), logs::example()), ("b", other(), logs::example()[1..].to_vec())]
    {
        several.hold(tenant, &data, &logs);
        all.0.extend(data.0.iter().map(|(labels, points)| (with_tenant(labels, tenant), points.clone())));
        streams
            .extend(logs.into_iter().map(|one| Stream { labels: with_tenant(&one.labels, tenant), ..one }));
    }
    several.hold("c", &example(), &logs::example());
    let one = FakeCluster::with(&Memory::default(), 7, 3, 2, config.clone());
    one.hold("default", &all, &streams);
    (several, one)
}

async fn ask(cluster: &FakeCluster, tenants: Option<&str>, path: &str) -> (StatusCode, String) {
    let request =
        tenants.into_iter().fold(Request::get(path), |request, names| request.header("X-Scope-OrgID", names));
    let (status, _, body) = cluster.send(request.body(Body::empty()).unwrap()).await;
    (status, String::from_utf8(body).unwrap())
}

/// Asserts that the two responses are identical.
#[track_caller]
fn check(path: &str, several: &(StatusCode, String), one: &(StatusCode, String)) {
    assert_eq!(several, one, "{path}");
}

#[tokio::test]
async fn queries_are_answered_as_by_one_that_has_all_series() {
    for delayed_name_removal in [false, true] {
        let (several, one) = clusters(&Config { delayed_name_removal, ..Config::default() });
        for query in BY_TENANT.iter().chain(QUERIES).chain(FAILING) {
            let text = escaped(query);
            for path in [
                format!("/api/v1/query_range?query={text}&start=100&end=500&step=20"),
                format!("/api/v1/query?query={text}&time=400"),
                format!("/api/v1/query?query={text}&time=400&limit=2"),
            ] {
                let found = ask(&several, Some("b|a"), &path).await;
                check(&format!("{query}: {path}"), &found, &ask(&one, None, &path).await);
            }
        }
        for query in ["up[1m]", "{__tenant_id__=\"b\"}[1m]", "sum by (__tenant_id__) (up)[1m:15s]"] {
            let path = format!("/api/v1/query?query={}&time=400", escaped(query));
            check(query, &ask(&several, Some("b|a"), &path).await, &ask(&one, None, &path).await);
        }
    }
}

#[tokio::test]
async fn lists_are_those_of_one_that_has_all_series() {
    let (several, one) = clusters(&Config::default());
    let of_b = escaped("{__tenant_id__=\"b\"}");
    let nested = escaped("{original___tenant_id__=\"x\"}");
    for path in [
        "labels".to_owned(),
        format!("labels?match[]={of_b}"),
        format!("labels?match[]={nested}"),
        "label/job/values".to_owned(),
        format!("label/job/values?match[]={of_b}"),
        format!("label/{TENANT}/values"),
        format!("label/{TENANT}/values?match[]=nested"),
        format!("label/{TENANT}/values?match[]=nothing"),
        format!("label/{STORED}/values"),
        "series?match[]=up".to_owned(),
        format!("series?match[]={nested}&match[]=limits"),
        format!("series?match[]={of_b}"),
        "cardinality/label_names?time=100".to_owned(),
        format!("cardinality/label_values?label_names[]={TENANT}&label_names[]=job&time=100"),
        format!("cardinality/active_series?selector={of_b}&time=100"),
    ] {
        let path = format!("/api/v1/{path}");
        check(&path, &ask(&several, Some("a|b"), &path).await, &ask(&one, None, &path).await);
    }
}

#[tokio::test]
async fn logs_are_those_of_one_that_has_all_streams() {
    let (several, one) = clusters(&Config::default());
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
            format!("/loki/api/v1/query_range?query={}&start=0&end=200&step=5&limit=1000", escaped(query));
        check(query, &ask(&several, Some("a|b"), &path).await, &ask(&one, None, &path).await);
    }
    let (any, of_b) = (escaped("{app=~\".+\"}"), escaped("{__tenant_id__=\"b\"}"));
    for path in [
        "labels?".to_owned(),
        format!("labels?query={of_b}"),
        format!("label/{TENANT}/values?"),
        format!("label/{TENANT}/values?query={of_b}"),
        "label/app/values?".to_owned(),
        "series?".to_owned(),
        format!("series?match[]={of_b}"),
        "detected_labels?".to_owned(),
        format!("detected_fields?query={of_b}"),
        format!("index/stats?query={any}"),
        format!("index/stats?query={of_b}"),
        format!("index/volume?query={any}"),
        format!("index/volume?query={any}&targetLabels={TENANT},app"),
        format!("index/volume?query={any}&aggregateBy=labels"),
        format!("index/volume_range?query={any}&step=50&targetLabels={TENANT}"),
        format!("index/volume_range?query={any}&step=50&aggregateBy=labels"),
        format!("patterns?query={any}&step=50"),
    ] {
        let path = format!("/loki/api/v1/{path}&start=0&end=200");
        check(&path, &ask(&several, Some("a|b"), &path).await, &ask(&one, None, &path).await);
    }
}

#[tokio::test]
async fn an_export_in_pages_has_every_line_once() {
    let (several, _) = clusters(&Config::default());
    for direction in ["forward", "backward"] {
        let (mut cursor, mut lines) = (String::new(), Vec::new());
        loop {
            let query = escaped("{app=\"shop\"}");
            let path = format!(
                "/api/v1/logs/export?query={query}&start=0&end=200&limit=3&direction={direction}&cursor={cursor}"
            );
            let (status, text) = ask(&several, Some("a|b"), &path).await;
            assert_eq!(status, StatusCode::OK, "{text}");
            let mut objects: Vec<Value> =
                text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
            let end = objects.pop().unwrap();
            lines.extend(objects.iter().map(|line| format!("{} {}", line["labels"][TENANT], line["line"])));
            assert!(lines.len() <= 30, "{direction}: {lines:?}");
            match end["cursor"].as_str() {
                Some(next) => next.clone_into(&mut cursor),
                None => break,
            }
        }
        let count = lines.len();
        lines.sort_unstable();
        lines.dedup();
        assert_eq!((count, lines.len()), (30, 30), "{direction}: two cities of one tenant, one of the other");
    }
}

#[tokio::test]
async fn traces_of_several_are_one_list() {
    let (several, _) = clusters(&Config::default());
    let (_, text) = ask(&several, Some("a|b"), "/tempo/api/search").await;
    let found: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(found["traces"].as_array().map(Vec::len), Some(2), "{text}");
    let (status, text) = ask(&several, Some("a|b"), "/jaeger/api/traces/1").await;
    let found: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((status, found["data"][0]["spans"].as_array().map(Vec::len)), (StatusCode::OK, Some(1)));
}

#[tokio::test]
async fn names_must_be_valid_and_changes_are_for_one() {
    let config = Config { enable_admin_api: true, ..Config::default() };
    let (several, _) = clusters(&config);
    for wrong in ["a|", "|", "a|b/c", "0|1|2|3|4|5|6|7|8|9|10|11|12|13|14|15|16"] {
        let (status, text) = ask(&several, Some(wrong), "/api/v1/labels").await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{wrong}: {text}");
    }
    let delete = format!("/loki/api/v1/delete?start=0&query={}", escaped("{app=\"shop\"}"));
    for path in [
        "/api/v1/admin/tsdb/delete_series?match[]=up",
        "/api/v1/traces/pin?q=%7B%7D&start=1",
        delete.as_str(),
    ] {
        let request = Request::post(path).header("X-Scope-OrgID", "a|b").body(Body::empty()).unwrap();
        let (status, _, body) = several.send(request).await;
        let text = String::from_utf8(body).unwrap();
        assert_eq!(status, StatusCode::BAD_REQUEST, "{path}: {text}");
        assert!(text.contains("changed one at a time"), "{path}: {text}");
    }
    assert!(several.nodes.iter().all(|node| node.deletes.lock().is_empty()));
    let (_, limits) = ask(&several, Some("a|b"), "/loki/api/v1/drilldown-limits").await;
    let limits: Value = serde_json::from_str(&limits).unwrap();
    assert_eq!(limits["limits"]["retention_period"], json!("0s"), "everything is kept");
}

#[tokio::test]
async fn tenants_that_a_selector_leaves_out_are_not_asked() {
    use std::sync::atomic::Ordering;
    let (several, _) = clusters(&Config::default());
    let asked = || several.nodes.iter().map(|node| node.asked.load(Ordering::Relaxed)).sum::<usize>();
    let path = format!("/api/v1/query?time=400&query={}", escaped("sum(up{__tenant_id__=\"none\"})"));
    assert_eq!(ask(&several, Some("a|b"), &path).await.0, StatusCode::OK);
    assert_eq!(asked(), 0);
    let path = format!("/api/v1/query?time=400&query={}", escaped("sum(up{__tenant_id__=\"a\"})"));
    let alone = ask(&several, Some("a"), "/api/v1/query?time=400&query=sum(up)").await;
    check(&path, &ask(&several, Some("a|b"), &path).await, &alone);
}
