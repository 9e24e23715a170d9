//! Tests of adding the tenant label to partials and of merging traces across tenants.

use tricord_fragment::log::LogLine;

use super::*;
use crate::plan::virtual_label::TENANT_LABEL;

fn pairs(list: &[(&str, &str)]) -> Vec<(String, String)> {
    list.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn labeled(body: PartialBody, labeling: Labeling) -> PartialBody {
    let mut partial = Partial::new(body);
    let source = LabeledSource { label: TENANT_LABEL, value: "shop".to_owned(), index: 2, is_foreign: false };
    add_label(&mut partial, &source, &labeling);
    partial.body
}

#[test]
fn renames_stored_tenant_label() {
    let stored =
        Labels::from_pairs([("Z", "1"), (TENANT_LABEL.stored_name, "old"), (TENANT_LABEL.name, "x")]);
    let expected =
        Labels::from_pairs([("Z", "1"), (TENANT_LABEL.stored_name, "x"), (TENANT_LABEL.name, "shop")]);
    assert_eq!(with_label(&stored, TENANT_LABEL, Some("shop")), Some(expected));
    let expected = Labels::from_pairs([("Z", "1"), (TENANT_LABEL.stored_name, "x")]);
    assert_eq!(with_label(&stored, TENANT_LABEL, None), Some(expected));
    assert_eq!(with_label(&Labels::from_pairs([("a", "b")]), TENANT_LABEL, None), None);
}

#[test]
fn adds_tenant_to_nonempty_name_lists() {
    let names = |names: &[&str], labeling| {
        let body = PartialBody::Names(names.iter().map(|name| (*name).to_owned()).collect());
        let PartialBody::Names(names) = labeled(body, labeling) else { panic!("expected a list of names") };
        names
    };
    assert_eq!(names(&[], Labeling::LabelNames), Vec::<String>::new());
    assert_eq!(names(&["Z", "a"], Labeling::LabelNames), ["Z", TENANT_LABEL.name, "a"]);
    assert_eq!(
        names(&[TENANT_LABEL.name], Labeling::LabelNames),
        [TENANT_LABEL.name, TENANT_LABEL.stored_name]
    );
    assert_eq!(names(&["a", "b"], Labeling::LabelValue), ["shop"]);
    assert_eq!(names(&[], Labeling::LabelValue), Vec::<String>::new());
    assert_eq!(names(&["a"], Labeling::Unchanged), ["a"]);
}

#[test]
fn tenant_label_becomes_a_stream_label() {
    let labels = LineLabels {
        stream: pairs(&[("app", "a")]),
        metadata: vec![],
        parsed: pairs(&[(TENANT_LABEL.name, "shop"), ("b", "c")]),
    };
    let lines = LogLines { labels: vec![labels], lines: vec![LogLine { ordinal: 3, ..LogLine::default() }] };
    let PartialBody::LogLines(lines) = labeled(PartialBody::LogLines(lines), Labeling::Pipeline) else {
        panic!("expected log lines")
    };
    assert_eq!(lines.labels[0].stream, pairs(&[(TENANT_LABEL.name, "shop"), ("app", "a")]));
    assert_eq!(lines.labels[0].parsed, pairs(&[("b", "c")]));
    assert_eq!(lines.lines[0].ordinal, (2 << TENANT_LABEL.index_shift) | 3);
}

#[test]
fn merges_trace_found_in_two_tenants() {
    let span = |start_ns: u64| MatchedSpan { start_ns, ..MatchedSpan::default() };
    let trace = |id: u8, start_ns: u64, duration_ns, root: &str| TraceSummary {
        trace_id: [id; 16],
        start_ns,
        duration_ns,
        root_name: root.to_owned(),
        spans: 2,
        services: vec![("web".to_owned(), 2, 1)],
        sets: vec![SpanSet { spans: vec![span(start_ns), span(start_ns + 1)], total: 2, attributes: vec![] }],
        ..TraceSummary::default()
    };
    let partial = |traces| Partial::new(PartialBody::Traces(traces));
    let mut partials = [
        partial(vec![trace(1, 10, 5, ""), trace(2, 7, 1, "x")]),
        partial(vec![trace(3, 1, 1, ""), trace(1, 8, 4, "go")]),
    ];
    join_traces(&mut partials, 3);
    let [PartialBody::Traces(first), PartialBody::Traces(second)] = partials.map(|partial| partial.body)
    else {
        panic!("expected two lists of traces")
    };
    assert_eq!((first.len(), second.len()), (2, 1));
    let joined = &first[0];
    assert_eq!((joined.start_ns, joined.duration_ns, joined.spans), (8, 7, 4));
    assert_eq!((joined.root_name.as_str(), &joined.services[..]), ("go", &[("web".to_owned(), 4, 2)][..]));
    assert_eq!((joined.sets.len(), joined.sets[0].spans.len(), joined.sets[0].total), (1, 3, 4));

    let original = trace(1, 10, 5, "");
    let mut copies = [partial(vec![original.clone()]), partial(vec![original.clone()])];
    join_traces(&mut copies, 3);
    assert!(matches!(&copies[0].body, PartialBody::Traces(traces) if *traces == [original]));
}
