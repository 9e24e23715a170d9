//! Tests of rewriting fragments for one tenant or federation member.

use tricord_fragment::log::{LogCursor, LogLinesQuery, LogSeriesQuery, LogStreamsQuery, StreamDetail};
use tricord_fragment::trace::{TraceqlSearch, TraceqlSeries};
use tricord_model::MatchOp;

use super::logs::{cursor_for_source, rewrite_streams};
use super::stored::split_by_stored_label;
use super::*;

fn tenant() -> LabeledSource {
    LabeledSource { label: TENANT_LABEL, value: "shop".to_owned(), index: 0, is_foreign: false }
}

fn cluster() -> LabeledSource {
    LabeledSource { label: CLUSTER_LABEL, value: "eu".to_owned(), index: 1, is_foreign: false }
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
        let actual = rewrite_matchers(&tenant(), &[job.clone(), matcher(TENANT_LABEL.name, op, value)]);
        assert_eq!(actual, is_match.then(|| vec![job.clone()]), "{op:?} {value}");
    }
    let stored = rewrite_matchers(&tenant(), &[matcher(TENANT_LABEL.stored_name, Equal, "x")]);
    assert_eq!(stored, Some(vec![matcher(TENANT_LABEL.name, Equal, "x")]));
}

#[test]
fn drops_selectors_that_exclude_the_tenant() {
    let tenant_selector = |name: &str| vec![matcher(TENANT_LABEL.name, MatchOp::Equal, name)];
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
    let query = LogLinesQuery {
        query: query.into(),
        start_ns: 0,
        end_ns: 1,
        limit: 1,
        forward: true,
        cursor: None,
        arrived: None,
    };
    match rewrite_fragment(&tenant(), FragmentBody::LogLines(query)).unwrap()?.body {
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
    match rewrite_fragment(&tenant(), FragmentBody::LogSeries(query)).unwrap().unwrap().body {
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
    assert_eq!(rewritten_metric_query(&count, by(TENANT_LABEL.name)), with_label);
    assert_eq!(rewritten_metric_query(&count, None), with_label);
}

#[test]
fn converts_cursor_for_each_tenant() {
    let cursor = LogCursor { time_ns: 5, stream: 7, preceding_lines: (1 << TENANT_LABEL.index_shift) | 3 };
    let preceding_lines: Vec<u64> = (0..3)
        .map(|index| cursor_for_source(&LabeledSource { index, ..tenant() }, cursor).preceding_lines)
        .collect();
    assert_eq!(preceding_lines, [(1 << TENANT_LABEL.index_shift) - 1, 3, 0]);
}

#[test]
fn rewrites_stream_queries_on_the_tenant_label() {
    let streams = |detail| LogStreamsQuery { matchers: vec![], start_ns: 0, end_ns: 1, detail };
    let fragment =
        rewrite_streams(&tenant(), streams(StreamDetail::Values(TENANT_LABEL.name.into()))).unwrap();
    assert_eq!(fragment.body, FragmentBody::LogStreams(streams(StreamDetail::Names)));
    assert_eq!(fragment.labeling, Labeling::LabelValue);
    let sums = |names: &[&str]| StreamDetail::Sums(names.iter().map(|name| (*name).to_owned()).collect());
    for (names, expected, labeling) in [
        (&["a", TENANT_LABEL.name][..], &["a"][..], Labeling::LabelSets),
        (&["a", TENANT_LABEL.stored_name], &["a", TENANT_LABEL.name], Labeling::Groups),
    ] {
        let fragment = rewrite_streams(&tenant(), streams(sums(names))).unwrap();
        assert_eq!(
            (fragment.body, fragment.labeling),
            (FragmentBody::LogStreams(streams(sums(expected))), labeling)
        );
    }
}

fn search(query: &str) -> FragmentBody {
    let query = tricord_traceql::parse(query).unwrap().to_string();
    FragmentBody::Traceql(TraceqlSearch { query, start_ns: 0, end_ns: 0, limit: 1, spans_per_set: 1 })
}

#[test]
fn evaluates_traceql_conditions_on_the_cluster() {
    for (query, expected) in [
        (r#"{ resource.__cluster__ = "eu" && name = "a" }"#, Some(r#"{ name = "a" }"#)),
        (r#"{ resource.__cluster__ = "us" || name = "a" }"#, Some(r#"{ name = "a" }"#)),
        (r#"{ .__cluster__ =~ "e.|us" }"#, Some("{ true }")),
        (r#"{ span.region = resource.__cluster__ }"#, Some(r#"{ span.region = "eu" }"#)),
        (r#"{ name = "a" } | select(resource.__cluster__)"#, Some(r#"{ name = "a" }"#)),
        (r#"{ .__cluster__ = "us" } !>> { name = "a" }"#, Some(r#"{ false } !>> { name = "a" }"#)),
        (r#"{ .__cluster__ = "us" } >> { name = "a" }"#, None),
        (r#"{ resource.__cluster__ != "eu" && name = "a" }"#, None),
        ("{ resource.__cluster__ = nil }", None),
    ] {
        let actual = rewrite_fragment(&cluster(), search(query)).unwrap().map(|fragment| fragment.body);
        assert_eq!(actual, expected.map(search), "{query}");
    }
}

#[test]
fn removes_cluster_from_traceql_grouping() {
    let series = |query: &str| {
        let query = tricord_traceql::parse(query).unwrap().to_string();
        FragmentBody::TraceqlSeries(TraceqlSeries { query, first_ns: 0, step_ns: 1, points: 1, exemplars: 0 })
    };
    let fragment = rewrite_fragment(&cluster(), series("{} | rate() by(resource.__cluster__, name)"));
    let expected = labeled(series("{} | rate() by(name)"), Labeling::SpanGroups(vec![true, false]));
    assert_eq!(fragment.unwrap(), expected);
}

#[test]
fn recognizes_comparisons_by_their_syntax() {
    for (query, labeling) in [
        ("{} | compare({ status = error })", Labeling::Comparison),
        ("{} | compare ({ status = error })", Labeling::Comparison),
        (r#"{ name = "compare(" } | rate()"#, Labeling::Unchanged),
    ] {
        let series =
            TraceqlSeries { query: query.to_owned(), first_ns: 0, step_ns: 1, points: 1, exemplars: 0 };
        let fragment = rewrite_fragment(&cluster(), FragmentBody::TraceqlSeries(series)).unwrap().unwrap();
        assert_eq!(fragment.labeling, labeling, "{query}");
    }
}

#[test]
fn finds_cluster_among_spanset_attributes() {
    let query = "{} | by(kind) | coalesce() | by(name) | select(status) | by(.__cluster__) | count() > 1";
    let fragment = rewrite_fragment(&cluster(), search(query)).unwrap().unwrap();
    assert_eq!(fragment.labeling, Labeling::SpansetGroups(vec![(1, "by(.__cluster__)".to_owned())]));
}

#[test]
fn detects_queries_that_need_whole_traces() {
    for (query, expected) in [
        (r#"{ name = "a" } || { status = error }"#, false),
        (r#"{ name = "a" } >> { status = error }"#, true),
        (r#"{ name = "a" } && { status = error }"#, true),
        ("{ traceDuration > 1s }", true),
        ("{} | count() > 2", true),
    ] {
        assert_eq!(needs_whole_traces(&search(query)), expected, "{query}");
    }
}

#[test]
fn other_products_get_log_queries_without_the_cluster_label() {
    let series = |query: &str, groups: &[&str]| {
        FragmentBody::LogSeries(LogSeriesQuery {
            query: tricord_logql::parse_checked(query).unwrap().to_string(),
            start_ns: 0,
            end_ns: 1,
            step_ns: 1,
            groups: Some((false, groups.iter().map(|name| (*name).to_owned()).collect())),
            label_names_only: false,
        })
    };
    let loki = LabeledSource { is_foreign: true, ..cluster() };
    for (groups, labeling) in
        [(&["a", "__cluster__"][..], Labeling::LabelSets), (&["a"], Labeling::Unchanged)]
    {
        let fragment = rewrite_fragment(&loki, series(r#"rate({a="b", __cluster__="eu"}[1m])"#, groups));
        assert_eq!(fragment.unwrap(), labeled(series(r#"rate({a="b"}[1m])"#, &["a"]), labeling));
    }
}

#[test]
fn local_series_with_a_stored_cluster_label_are_read_separately() {
    let series = |matchers: &[&Matcher]| {
        let matchers = vec![matchers.iter().copied().cloned().collect()];
        FragmentBody::Series(LabelQuery { matchers, start_ms: 0, end_ms: 1, limit: 0 })
    };
    let split_selected = |body, selection: &[&str]| -> Vec<SourceFragment> {
        let selection = selection.iter().map(|name| (*name).to_owned()).collect();
        let fragments = split_by_stored_label(cluster(), body, &selection).unwrap();
        fragments.into_iter().map(|(_, fragment)| fragment).collect()
    };
    let split = |body| split_selected(body, &[]);
    let on_cluster = |op, value| matcher(CLUSTER_LABEL.name, op, value);
    let (job, us) = (matcher("job", MatchOp::Equal, "a"), on_cluster(MatchOp::Equal, "us"));
    let (unset, set) = (on_cluster(MatchOp::Equal, ""), on_cluster(MatchOp::NotEqual, ""));
    assert_eq!(
        split(series(&[&job])),
        [
            SourceFragment { body: series(&[&job, &unset]), labeling: Labeling::LabelSets },
            SourceFragment { body: series(&[&job, &set]), labeling: Labeling::Unchanged },
        ]
    );
    let stored_only = SourceFragment { body: series(&[&job, &us, &set]), labeling: Labeling::Unchanged };
    assert_eq!(split(series(&[&job, &us])), [stored_only]);

    let selected = on_cluster(MatchOp::Regex, "ap|us");
    let stored_only = SourceFragment { body: series(&[&job, &selected]), labeling: Labeling::Unchanged };
    assert_eq!(split_selected(series(&[&job]), &["us", "ap"]), [stored_only]);

    let names =
        |matchers| FragmentBody::LabelNames(LabelQuery { matchers, start_ms: 0, end_ms: 1, limit: 0 });
    assert_eq!(split(names(vec![]))[0].body, names(vec![]));
    assert_eq!(split(names(vec![vec![on_cluster(MatchOp::Equal, "eu")]]))[0].body, names(vec![vec![unset]]));
}
