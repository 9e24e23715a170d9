//! Tests the join of tables with the catalog, the info metric and the TraceQL rewrite.

use tricord_model::{Labels, is_stale};
use tricord_traceql::ast::{Body, Series};

use super::table::{KeyField, TagRow};
use super::traceql::{plan_scans, rewrite_query};
use super::*;
use crate::catalog::{CatalogEntry, ResourceIdentity};

const RANGE: CatalogQuery = CatalogQuery { start_ms: 0, end_ms: 300_000 };
const CHANGE_MS: i64 = 90_000;

/// Returns a table in which `cart` moves from the team `shop` to `pay`, and `web` belongs to `shop`.
fn owners() -> Arc<TagTable> {
    let row = |(service, team, valid_from_ms, valid_to_ms): (&str, &str, i64, i64)| TagRow {
        key: vec![service.to_owned()],
        values: vec![team.to_owned()],
        valid_from_ms,
        valid_to_ms,
    };
    let rows = [
        ("cart", "shop", i64::MIN, CHANGE_MS),
        ("cart", "pay", CHANGE_MS, i64::MAX),
        ("web", "shop", i64::MIN, i64::MAX),
    ];
    let (key_fields, tags) = (vec![KeyField::Service], vec!["team".to_owned()]);
    Arc::new(TagTable { name: "owners".to_owned(), key_fields, tags, rows: rows.map(row).into() })
}

fn entry(signal: Signal, service: &str, pairs: &[(&str, &str)]) -> CatalogEntry {
    let resource = ResourceIdentity { service: service.to_owned(), ..ResourceIdentity::default() };
    let labels = Labels::from_pairs(pairs.iter().copied());
    CatalogEntry { resource, signal, labels, first_seen_ms: 0, last_seen_ms: RANGE.end_ms }
}

fn span_mapping(range: CatalogQuery) -> TagMapping {
    let entries = [("cart", "a"), ("cart", "b"), ("web", "c"), ("db", "d")].map(|(service, pod)| {
        entry(Signal::Traces, service, &[("service.name", service), ("k8s.pod.name", pod)])
    });
    build_mapping(&entries, &TagColumn::list(&owners()), range)
}

#[test]
fn mapping_keeps_only_the_labels_and_changes_that_matter() {
    let mapping = span_mapping(RANGE);
    assert_eq!(mapping.key_labels, ["service.name"]);
    assert_eq!(mapping.timelines.len(), 2);
    assert_eq!(mapping.change_times(), BTreeSet::from([CHANGE_MS]));
    assert!(span_mapping(CatalogQuery { start_ms: CHANGE_MS, ..RANGE }).change_times().is_empty());
}

#[test]
fn memory_estimate_counts_only_the_rows_in_the_range() {
    let (entries, columns) = ([entry(Signal::Logs, "cart", &[("app", "cart")])], TagColumn::list(&owners()));
    let estimate =
        |start_ms, end_ms| estimate_timeline_bytes(&entries, &columns, CatalogQuery { start_ms, end_ms });
    assert_eq!(estimate(0, CHANGE_MS - 1), estimate(CHANGE_MS, RANGE.end_ms));
    assert!(estimate(0, CHANGE_MS) > estimate(0, CHANGE_MS - 1));
}

#[test]
fn info_metric_follows_the_owner_and_skips_shared_targets() {
    let entries = [
        entry(Signal::Metrics, "cart", &[("job", "cart"), ("instance", "a")]),
        entry(Signal::Metrics, "cart", &[("job", "kubelet"), ("instance", "n"), ("pod", "cart-1")]),
        entry(Signal::Metrics, "web", &[("job", "kubelet"), ("instance", "n"), ("pod", "web-1")]),
    ];
    let selection = InfoMetric::new(&owners(), &entries, RANGE).select(&[], 0, 130_000, 300_000);
    assert!(selection.max_samples() >= 4);
    let series = selection.into_series();
    let summary: Vec<_> = series
        .iter()
        .map(|(labels, points)| (labels.get("tag_team").unwrap(), points.t_ms.clone()))
        .collect();
    assert_eq!(summary, [("pay", vec![CHANGE_MS, 120_000]), ("shop", vec![60_000, CHANGE_MS])]);
    assert!(is_stale(series[1].1.floats[1]));
}

#[test]
fn traceql_comparisons_become_conditions_on_resources() {
    let check = |range, query: &str, expected: &str| {
        let rewritten = rewrite_query(query, &span_mapping(range)).unwrap();
        assert_eq!(tricord_traceql::parse(&rewritten).unwrap(), tricord_traceql::parse(expected).unwrap());
    };
    let before = CatalogQuery { end_ms: CHANGE_MS - 1, ..RANGE };
    check(before, r#"{ resource.tag_team = "shop" }"#, r#"{ resource.service.name =~ "cart|web" }"#);
    check(before, r#"{ resource.tag_team != "shop" }"#, r#"{ !(resource.service.name =~ "cart|web") }"#);
    check(before, r#"{ resource.tag_team = "pay" }"#, "{ false }");
    check(before, r#"{ span.tag_team = "x" }"#, r#"{ span.tag_team = "x" }"#);
    check(
        RANGE,
        r#"{ resource.tag_team = "pay" }"#,
        r#"{ resource.service.name = "cart" && span:startTime >= 90000000000 }"#,
    );
}

#[test]
fn traceql_rejects_unsupported_uses() {
    for query in [r#"{ .tag_team = "a" }"#, "{ resource.tag_team = 1 }", "{} | select(resource.tag_team)"] {
        let error = rewrite_query(query, &span_mapping(RANGE)).unwrap_err();
        assert!(error.to_string().contains("unsupported use of the tag tag_team"), "{query}: {error}");
    }
}

#[test]
fn traceql_grouping_needs_one_scan_per_interval() {
    let query = tricord_traceql::parse("{} | rate() by(resource.tag_team, name)").unwrap();
    let Body::Series(Series::Of(metric)) = query.body else { panic!("expected a metrics function") };
    let scans = plan_scans(&metric, Some(&Arc::new(span_mapping(RANGE)))).unwrap();
    assert_eq!(scans.len(), 2);
    assert!(scans.iter().all(|scan| scan.metric.to_string().ends_with("by(name, resource.service.name)")));
}
