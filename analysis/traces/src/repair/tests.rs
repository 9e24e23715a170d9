//! Tests of the repairs. A span is written as its ID, its parent's ID or `-`, and its attributes.

use proptest::collection::vec;
use proptest::proptest;
use tricord_model::TraceId;
use tricord_model::protobuf::put;

use super::*;
use crate::analysis::{ListLimit, TraceAnalyzer, summarize_calls, summarize_trace};
use crate::union_find::UnionFind;

/// Parses a line such as `ba rpc=0.1 server`.
fn parse_span(line: &str) -> SpanRecord {
    let [span_id, parent] = [0, 1].map(|index| [line.as_bytes()[index]; 8]);
    let (mut span, mut scope, mut edit) = (Vec::new(), Vec::new(), SpanEdit::default());
    put::bytes(SCOPE_NAME, b"pinpoint", &mut scope);
    put::varint(6, if line.ends_with("server") { 2 } else { 3 }, &mut span);
    edit.parent_id = (parent[0] != b'-').then_some(parent);
    for (key, value) in line.split(' ').filter_map(|word| word.split_once('=')) {
        edit.add_attribute(
            &if key == "rpc" { key.to_owned() } else { format!("pinpoint.event.{key}") },
            value,
        );
    }
    SpanRecord {
        trace_id: TraceId([1; 16]),
        span_id,
        start_ns: 1,
        end_ns: 2,
        scope: scope.into(),
        span: edit.apply(&span).into(),
        ..SpanRecord::default()
    }
}

/// In `expected`, `?` is a generated ID, and `*` marks an inferred parent.
#[track_caller]
fn check(lines: &[&str], expected: &str) {
    let mut spans = lines.iter().copied().map(parse_span).collect();
    repair_spans(&mut spans, "rpc");
    let letter = |id: [u8; 8]| match id {
        NO_PARENT => '-',
        _ if id == [id[0]; 8] => char::from(id[0]),
        _ => '?',
    };
    let describe = |span: &SpanRecord| {
        let mark = protobuf::attribute_text(&span.span, SPAN_ATTRIBUTES, INFERRED_PARENT).map_or("", |_| "*");
        format!("{}{}{mark}", letter(span.span_id), letter(parent_id(span)))
    };
    assert_eq!(spans.iter().map(describe).collect::<Vec<_>>().join(" "), expected);
}

#[test]
fn clears_a_self_parent_unless_a_client_span_shares_the_id() {
    check(&["aa", "ba"], "a- ba");
    check(&["a-", "aa server"], "a- ?a*");
}

#[test]
fn server_spans_with_shared_ids_move_under_their_client_spans() {
    check(&["a- server", "ba", "ba server", "cb", "cb server"], "a- ba ?b* c? ?c*");
    check(&["a-", "a- server", "ba server"], "a- ?a* b?");
    check(&["a- server", "ba server", "cb"], "a- ba cb");
}

#[test]
fn pinpoint_events_find_their_callers_in_the_same_call_stack() {
    check(
        &[
            "ar root=1 sequence=2 depth=1",
            "br root=1 sequence=9 depth=1",
            "cb root=1 sequence=10 depth=2",
            "dr root=1 sequence=11 depth=3 parent_unknown=true",
            "er root=1 sequence=12 depth=2 parent_unknown=true",
            "fr root=2 sequence=13 depth=2 parent_unknown=true",
        ],
        "ar br cb dc* eb* fr",
    );
}

#[test]
fn lost_parents_become_placeholders_under_the_longest_prefix() {
    check(&["a- rpc=0", "ba rpc=0.1", "cx rpc=0.10.1", "dx"], "dx xa* a- ba cx");
    check(&["a- rpc=0", "by rpc=0.2.1.1", "cx rpc=0.2.2"], "xa* yx* a- by cx");
    check(&["a- rpc=0", "ba rpc=0.1", "cx rpc=0.1.1"], "xb* a- ba cx");
    check(&["ax rpc=0.1", "bx rpc=0.2"], "x- ax bx");
}

#[test]
fn paths_alone_form_a_tree_in_numeric_order() {
    check(&["a- rpc=0", "b- rpc=0.10", "c- rpc=0.9"], "a- ca* ba*");
    check(&["a- rpc=0", "b- rpc=0.1", "c- rpc=0.1 server", "d- rpc=0.01.1"], "a- ba* cb* dc*");
    check(&["a- rpc=0", "b- rpc=0.1.1", "c- rpc=0.1.2"], "?a* a- b?* c?*");
}

#[test]
fn ignores_invalid_and_contradictory_paths() {
    let too_long = format!("cx rpc=0{}", ".1".repeat(64));
    check(&["ax rpc=0..1", "bx rpc=0.z", &too_long, "dx rpc=0"], "ax bx cx dx");
    check(&["ab rpc=0", "b- rpc=0.1"], "ab b-");
}

#[test]
fn analysis_finds_the_call_to_the_service_of_a_placeholder() {
    // Without a path in the root, the placeholder is a second and longer root.
    for root in ["a- rpc=0", "a-"] {
        let mut spans = vec![parse_span(root), SpanRecord { end_ns: 9, ..parse_span("bx rpc=0.1") }];
        for (span, service) in spans.iter_mut().zip(["shop", "cart"]) {
            let (mut resource, mut edit) = (Vec::new(), SpanEdit::default());
            edit.add_attribute("service.name", service);
            put::bytes(1, protobuf::bytes(&edit.apply(&[]), SPAN_ATTRIBUTES), &mut resource);
            span.resource = resource.into();
        }
        repair_spans(&mut spans, "rpc");
        let (analyzer, limit) = (TraceAnalyzer::new(&spans).unwrap(), ListLimit::new(10));
        let report = serde_json::to_value(summarize_calls(&analyzer, &limit)).unwrap();
        assert_eq!(report["root"]["service"], "shop");
        let calls = report["calls"].as_array().unwrap();
        assert!(calls.iter().any(|call| call["from"] == "shop" && call["to"] == "cart"), "{report}");
    }
}

proptest! {
    #[test]
    fn arbitrary_paths_give_a_forest_that_can_be_analyzed(
        lines in vec("[-a-fx-z] rpc=0([.][12]){0,3}( server)?", 1..12),
    ) {
        // A stored parent is earlier or lost, so the input has no cycles.
        let lines = ('a'..='l').zip(lines).filter(|(id, line)| !line.starts_with(|c| (*id..'x').contains(&c)));
        let mut spans = lines.map(|(id, line)| parse_span(&format!("{id}{line}"))).collect::<Vec<_>>();
        spans.push(parse_span("m-"));
        repair_spans(&mut spans, "rpc");
        let mut subtrees = UnionFind::new(spans.len());
        for (index, span) in (0..).zip(&spans) {
            let parent = spans.iter().position(|other| other.span_id == parent_id(span));
            assert!(parent.is_none_or(|parent| subtrees.union(index, parent as u32)));
        }
        summarize_trace(&TraceAnalyzer::new(&spans).unwrap(), &ListLimit::new(10), &[]).unwrap();
    }
}
