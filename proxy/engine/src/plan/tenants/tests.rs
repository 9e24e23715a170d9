//! Tests of rewriting multi-tenant fragments for one tenant.

use tricord_fragment::log::StreamDetail;
use tricord_model::MatchOp;

use super::*;

fn tenant() -> Tenant {
    Tenant::new("shop").unwrap()
}

fn matcher(name: &str, op: MatchOp, value: &str) -> Matcher {
    Matcher::new(name, op, value).unwrap()
}

#[test]
fn evaluates_and_removes_tenant_matchers() {
    use MatchOp::{Equal, NotEqual, NotRegex, Regex};
    let job = matcher("job", Equal, "a");
    for (op, value, is_match) in [
        (Equal, "shop", true),
        (Equal, "pay", false),
        (NotEqual, "shop", false),
        (NotEqual, "pay", true),
        (Regex, "sh.*", true),
        (Regex, "sh", false),
        (NotRegex, "sh.*", false),
        (NotRegex, "sh", true),
    ] {
        let actual = rewrite_matchers(&tenant(), &[job.clone(), matcher(TENANT_LABEL, op, value)]);
        assert_eq!(actual, is_match.then(|| vec![job.clone()]), "{op:?} {value}");
    }
    let stored = rewrite_matchers(&tenant(), &[matcher(STORED_TENANT_LABEL, Equal, "x")]);
    assert_eq!(stored, Some(vec![matcher(TENANT_LABEL, Equal, "x")]));
}

#[test]
fn drops_selectors_that_exclude_the_tenant() {
    let tenant_selector = |name: &str| vec![matcher(TENANT_LABEL, MatchOp::Equal, name)];
    let job = vec![matcher("job", MatchOp::Equal, "a")];
    assert_eq!(rewrite_selectors(&tenant(), &[]), Some(vec![]));
    assert_eq!(rewrite_selectors(&tenant(), &[tenant_selector("pay")]), None);
    assert_eq!(rewrite_selectors(&tenant(), &[tenant_selector("pay"), job.clone()]), Some(vec![job.clone()]));
    assert_eq!(
        rewrite_selectors(&tenant(), &[tenant_selector("shop"), job]),
        Some(vec![]),
        "should match everything"
    );
}

/// Returns the log query as rewritten for the tenant, or `None` if it excludes the tenant.
fn rewritten_log_query(query: &str) -> Option<String> {
    let query =
        LogLinesQuery { query: query.into(), start_ns: 0, end_ns: 1, limit: 1, forward: true, cursor: None };
    match rewrite_fragment(&tenant(), 0, FragmentBody::LogLines(query)).unwrap()?.body {
        FragmentBody::LogLines(query) => Some(query.query),
        body => panic!("{body:?}"),
    }
}

fn rewritten_metric_query(query: &str, groups: Option<(bool, Vec<String>)>) -> String {
    let query = LogSeriesQuery {
        query: query.into(),
        start_ns: 0,
        end_ns: 1,
        step_ns: 1,
        groups,
        label_names_only: false,
    };
    match rewrite_fragment(&tenant(), 0, FragmentBody::LogSeries(query)).unwrap().unwrap().body {
        FragmentBody::LogSeries(query) => query.query,
        body => panic!("{body:?}"),
    }
}

#[test]
fn pipeline_sets_tenant_label_only_if_it_may_be_used() {
    let tenant_stage = "label_format original___tenant_id__=__tenant_id__,__tenant_id__=\"shop\"";
    let normalize = |query: &str| tricord_logql::parse_checked(query).unwrap().to_string();
    for (query, expected) in [
        ("{a=\"b\"}", format!("{{a=\"b\"}} | {tenant_stage}")),
        (
            "{a=\"b\"} |= \"x\" | c=\"d\" | json",
            format!("{{a=\"b\"}} |= \"x\" | c=\"d\" | {tenant_stage} | json"),
        ),
        ("{a=\"b\"} | __tenant_id__=\"x\"", format!("{{a=\"b\"}} | {tenant_stage} | __tenant_id__=\"x\"")),
        ("{__tenant_id__=\"shop\", a=\"b\"}", format!("{{a=\"b\"}} | {tenant_stage}")),
    ] {
        assert_eq!(rewritten_log_query(query), Some(normalize(&expected)), "{query}");
    }
    assert_eq!(rewritten_log_query("{__tenant_id__=\"pay\", a=\"b\"}"), None);
    // A sum by other labels does not need the tenant label.
    let count = normalize("count_over_time({a=\"b\"} | json [5m])");
    let by = |name: &str| Some((false, vec![name.to_owned()]));
    assert_eq!(rewritten_metric_query(&count, by("c")), count);
    let with_label = normalize(&format!("count_over_time({{a=\"b\"}} | {tenant_stage} | json [5m])"));
    assert_eq!(rewritten_metric_query(&count, by(TENANT_LABEL)), with_label);
    assert_eq!(rewritten_metric_query(&count, None), with_label);
}

#[test]
fn converts_cursor_for_each_tenant() {
    let cursor = LogCursor { time_ns: 5, stream: 7, preceding_lines: (1 << TENANT_INDEX_SHIFT) | 3 };
    let preceding_lines: Vec<u64> =
        (0..3).map(|tenant_index| cursor_for_tenant(tenant_index, cursor).preceding_lines).collect();
    assert_eq!(preceding_lines, [(1 << TENANT_INDEX_SHIFT) - 1, 3, 0]);
}

#[test]
fn rewrites_stream_queries_on_the_tenant_label() {
    let streams = |detail| LogStreamsQuery { matchers: vec![], start_ns: 0, end_ns: 1, detail };
    let fragment =
        rewrite_log_streams(&tenant(), streams(StreamDetail::Values(TENANT_LABEL.into()))).unwrap();
    assert_eq!(fragment.body, FragmentBody::LogStreams(streams(StreamDetail::Names)));
    assert_eq!(fragment.labeling, TenantLabeling::LabelValue);
    let sums = |names: &[&str]| StreamDetail::Sums(names.iter().map(|name| (*name).to_owned()).collect());
    for (names, expected, labeling) in [
        (&["a", TENANT_LABEL][..], &["a"][..], TenantLabeling::LabelSets),
        (&["a", STORED_TENANT_LABEL], &["a", TENANT_LABEL], TenantLabeling::Groups),
    ] {
        let fragment = rewrite_log_streams(&tenant(), streams(sums(names))).unwrap();
        assert_eq!(
            (fragment.body, fragment.labeling),
            (FragmentBody::LogStreams(streams(sums(expected))), labeling)
        );
    }
}
