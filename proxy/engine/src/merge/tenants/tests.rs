//! Tests of adding the tenant label to partials and of merging traces across tenants.

use tricord_fragment::log::LogLine;

use super::*;

fn pairs(list: &[(&str, &str)]) -> Vec<(String, String)> {
    list.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn labelled(body: PartialBody, how: Label) -> PartialBody {
    let mut partial = Partial::of(body);
    label(&mut partial, &Tenant::new("shop").unwrap(), 2, how);
    partial.body
}

#[test]
fn a_stored_label_of_the_name_gets_another_one() {
    let stored = Labels::from_pairs([("Z", "1"), (STORED_LABEL, "old"), (TENANT_LABEL, "x")]);
    let expected = Labels::from_pairs([("Z", "1"), (STORED_LABEL, "x"), (TENANT_LABEL, "shop")]);
    assert_eq!(told(&stored, Some("shop")), Some(expected));
    let expected = Labels::from_pairs([("Z", "1"), (STORED_LABEL, "x")]);
    assert_eq!(told(&stored, None), Some(expected));
    assert_eq!(told(&Labels::from_pairs([("a", "b")]), None), None);
}

#[test]
fn lists_of_names_have_the_label_where_there_is_anything() {
    let names = |names: &[&str], how| {
        let body = PartialBody::Names(names.iter().map(|name| (*name).to_owned()).collect());
        let PartialBody::Names(names) = labelled(body, how) else { panic!("names") };
        names
    };
    assert_eq!(names(&[], Label::Names), Vec::<String>::new());
    assert_eq!(names(&["Z", "a"], Label::Names), ["Z", TENANT_LABEL, "a"]);
    assert_eq!(names(&[TENANT_LABEL], Label::Names), [TENANT_LABEL, STORED_LABEL]);
    assert_eq!(names(&["a", "b"], Label::Value), ["shop"]);
    assert_eq!(names(&[], Label::Value), Vec::<String>::new());
    assert_eq!(names(&["a"], Label::Nothing), ["a"]);
}

#[test]
fn the_label_of_lines_is_one_of_their_stream() {
    let labels = LineLabels {
        stream: pairs(&[("app", "a")]),
        metadata: vec![],
        parsed: pairs(&[(TENANT_LABEL, "shop"), ("b", "c")]),
    };
    let lines = LogLines { labels: vec![labels], lines: vec![LogLine { nth: 3, ..LogLine::default() }] };
    let PartialBody::LogLines(lines) = labelled(PartialBody::LogLines(lines), Label::Sets) else {
        panic!("lines")
    };
    assert_eq!(lines.labels[0].stream, pairs(&[(TENANT_LABEL, "shop"), ("app", "a")]));
    assert_eq!(lines.labels[0].parsed, pairs(&[("b", "c")]));
    assert_eq!(lines.lines[0].nth, (2 << PLACE_SHIFT) | 3);
}

#[test]
fn a_trace_of_two_tenants_is_one() {
    let trace = |id: u8, start_ns, duration_ns, root: &str| TraceSummary {
        trace_id: [id; 16],
        start_ns,
        duration_ns,
        root_name: root.to_owned(),
        spans: 2,
        services: vec![("web".to_owned(), 2, 1)],
        sets: vec![SpanSet { spans: vec![Default::default(); 2], total: 2, attributes: vec![] }],
        ..TraceSummary::default()
    };
    let partial = |traces| Partial::of(PartialBody::Traces(traces));
    let mut partials = [
        partial(vec![trace(1, 10, 5, ""), trace(2, 7, 1, "x")]),
        partial(vec![trace(3, 1, 1, ""), trace(1, 8, 4, "go")]),
    ];
    join_traces(&mut partials, 3);
    let [PartialBody::Traces(first), PartialBody::Traces(second)] = partials.map(|partial| partial.body)
    else {
        panic!("traces")
    };
    assert_eq!((first.len(), second.len()), (2, 1));
    let joined = &first[0];
    assert_eq!((joined.start_ns, joined.duration_ns, joined.spans), (8, 7, 4));
    assert_eq!((joined.root_name.as_str(), &joined.services[..]), ("go", &[("web".to_owned(), 4, 2)][..]));
    assert_eq!((joined.sets.len(), joined.sets[0].spans.len(), joined.sets[0].total), (1, 3, 4));
}
