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
fn matchers_for_the_tenant_are_told_here() {
    use MatchOp::{Equal, NotEqual, NotRegex, Regex};
    let job = matcher("job", Equal, "a");
    for (op, value, holds) in [
        (Equal, "shop", true),
        (Equal, "pay", false),
        (NotEqual, "shop", false),
        (NotEqual, "pay", true),
        (Regex, "sh.*", true),
        (Regex, "sh", false),
        (NotRegex, "sh.*", false),
        (NotRegex, "sh", true),
    ] {
        let found = matchers(&tenant(), &[job.clone(), matcher(TENANT_LABEL, op, value)]);
        assert_eq!(found, holds.then(|| vec![job.clone()]), "{op:?} {value}");
    }
    let stored = matchers(&tenant(), &[matcher(STORED_LABEL, Equal, "x")]);
    assert_eq!(stored, Some(vec![matcher(TENANT_LABEL, Equal, "x")]));
}

#[test]
fn alternatives_that_leave_the_tenant_out_go() {
    let of = |name: &str| vec![matcher(TENANT_LABEL, MatchOp::Equal, name)];
    let job = vec![matcher("job", MatchOp::Equal, "a")];
    assert_eq!(alternatives(&tenant(), &[]), Some(vec![]));
    assert_eq!(alternatives(&tenant(), &[of("pay")]), None);
    assert_eq!(alternatives(&tenant(), &[of("pay"), job.clone()]), Some(vec![job.clone()]));
    assert_eq!(alternatives(&tenant(), &[of("shop"), job]), Some(vec![]), "everything matches");
}

/// Returns the log query as rewritten for the tenant, or `None` if it excludes the tenant.
fn lines(query: &str) -> Option<String> {
    let query =
        LogLinesQuery { query: query.into(), start_ns: 0, end_ns: 1, limit: 1, forward: true, from: None };
    match ask(&tenant(), 0, FragmentBody::LogLines(query)).unwrap()?.body {
        FragmentBody::LogLines(query) => Some(query.query),
        body => panic!("{body:?}"),
    }
}

fn series(query: &str, groups: Option<(bool, Vec<String>)>) -> String {
    let query =
        LogSeriesQuery { query: query.into(), start_ns: 0, end_ns: 1, step_ns: 1, groups, by_names: false };
    match ask(&tenant(), 0, FragmentBody::LogSeries(query)).unwrap().unwrap().body {
        FragmentBody::LogSeries(query) => query.query,
        body => panic!("{body:?}"),
    }
}

#[test]
fn pipelines_make_the_label_where_somebody_may_look_at_it() {
    let label = "label_format original___tenant_id__=__tenant_id__,__tenant_id__=\"shop\"";
    let same = |query: &str| tricord_logql::parse_checked(query).unwrap().to_string();
    for (query, expected) in [
        ("{a=\"b\"}", format!("{{a=\"b\"}} | {label}")),
        ("{a=\"b\"} |= \"x\" | c=\"d\" | json", format!("{{a=\"b\"}} |= \"x\" | c=\"d\" | {label} | json")),
        ("{a=\"b\"} | __tenant_id__=\"x\"", format!("{{a=\"b\"}} | {label} | __tenant_id__=\"x\"")),
        ("{__tenant_id__=\"shop\", a=\"b\"}", format!("{{a=\"b\"}} | {label}")),
    ] {
        assert_eq!(lines(query), Some(same(&expected)), "{query}");
    }
    assert_eq!(lines("{__tenant_id__=\"pay\", a=\"b\"}"), None);
    // A sum by other labels does not need the tenant label.
    let count = same("count_over_time({a=\"b\"} | json [5m])");
    let by = |name: &str| Some((false, vec![name.to_owned()]));
    assert_eq!(series(&count, by("c")), count);
    let told = same(&format!("count_over_time({{a=\"b\"}} | {label} | json [5m])"));
    assert_eq!(series(&count, by(TENANT_LABEL)), told);
    assert_eq!(series(&count, None), told);
}

#[test]
fn a_place_between_lines_is_found_in_each_tenant() {
    let from = LogPlace { time_ns: 5, stream: 7, before: (1 << PLACE_SHIFT) | 3 };
    let before: Vec<u64> = (0..3).map(|place| place_for(place, from).before).collect();
    assert_eq!(before, [(1 << PLACE_SHIFT) - 1, 3, 0]);
}

#[test]
fn the_values_of_the_label_are_names_of_tenants() {
    let streams = |detail| LogStreamsQuery { matchers: vec![], start_ns: 0, end_ns: 1, detail };
    let asked = log_streams(&tenant(), streams(StreamDetail::Values(TENANT_LABEL.into()))).unwrap();
    assert_eq!(asked.body, FragmentBody::LogStreams(streams(StreamDetail::Names)));
    assert_eq!(asked.label, Label::Value);
    let sums = |names: &[&str]| StreamDetail::Sums(names.iter().map(|name| (*name).to_owned()).collect());
    for (names, expected, label) in [
        (&["a", TENANT_LABEL][..], &["a"][..], Label::Sets),
        (&["a", STORED_LABEL], &["a", TENANT_LABEL], Label::Groups),
    ] {
        let asked = log_streams(&tenant(), streams(sums(names))).unwrap();
        assert_eq!((asked.body, asked.label), (FragmentBody::LogStreams(streams(sums(expected))), label));
    }
}
