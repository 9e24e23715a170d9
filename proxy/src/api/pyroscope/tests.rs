//! Tests of pruning, the output formats and request parsing.

use serde_json::{Value, json};
use tricord_engine::Error;
use tricord_profile::{
    CallTree, CallTreeBuilder, Frame, FrameDetail, MergedProfile, ProfileType, SymbolInterner,
};

use super::connect::MessageEncoding;
use super::flamebearer::parse_time;
use super::graph::{MAIN, NodeKind, build_graph, select_call_site};
use super::levels::build_levels;
use super::messages::StacktracesRequest;
use super::pprof::build_pprof;
use super::report::write_report;
use super::sides::MergedSides;

/// Builds a tree from folded stacks. A name that starts with `+` is inlined.
fn tree(stacks: &[(&str, u64)]) -> CallTree {
    let (mut interner, mut values) = (SymbolInterner::default(), Vec::new());
    for &(stack, value) in stacks {
        let mut frames = Vec::new();
        for name in stack.split(';') {
            let (function, is_inlined) = (name.trim_start_matches('+'), name.starts_with('+'));
            frames.push(interner.intern_frame(Frame { function, is_inlined, ..Frame::default() }));
        }
        let id = interner.intern_stack(frames) as usize;
        values.resize(interner.symbols().stack_count(), 0);
        values[id] = value;
    }
    let mut builder = CallTreeBuilder::new(FrameDetail::Line);
    builder.add_values(interner.symbols(), &values);
    builder.finish()
}

fn sides(baseline: &[(&str, u64)], main: &[(&str, u64)]) -> MergedSides {
    let mut sides = MergedSides {
        profile_type: ProfileType::cpu(),
        main: MergedProfile::default(),
        baseline: MergedProfile::default(),
        is_diff: !baseline.is_empty(),
    };
    sides.baseline.tree = tree(baseline);
    sides.main.tree = tree(main);
    sides
}

#[test]
fn pruning_keeps_the_largest_nodes_and_all_totals() {
    let sides = sides(&[], &[("a;x", 2), ("a;y;z", 4), ("b", 4), ("c;x", 1)]);
    for (max_nodes, expected) in [
        (7, "0:root=11 1:a=6 2:x=2 2:y=4 3:z=4 1:b=4 1:c=1 2:x=1"),
        (4, "0:root=11 1:a=6 2:y=4 3:z=4 2:other=2 1:b=4 1:other=1"),
        (2, "0:root=11 1:a=6 2:y=4 3:other=4 2:other=2 1:other=5"),
        (0, "0:root=11 1:other=11"),
    ] {
        let mut printed = Vec::new();
        for node in build_graph(sides.trees(), max_nodes) {
            let name = match node.kind {
                NodeKind::Root => "root",
                NodeKind::Call(frame) => frame.function,
                NodeKind::Other => "other",
            };
            printed.push(format!("{}:{name}={}", node.depth, node.totals[MAIN]));
        }
        assert_eq!(printed.join(" "), expected, "{max_nodes}");
    }
}

#[test]
fn levels_have_gaps_relative_to_the_previous_node() {
    let sides = sides(&[], &[("a", 1), ("a;x", 2), ("b", 3), ("c;x", 4)]);
    let graph = build_levels(sides.trees(), false, 100);
    assert_eq!(graph.names, ["total", "a", "x", "b", "c"]);
    assert_eq!(graph.levels[0].values, [0, 10, 0, 0]);
    assert_eq!(graph.levels[1].values, [0, 3, 1, 1, 0, 3, 3, 3, 0, 4, 0, 4]);
    assert_eq!(graph.levels[2].values, [1, 2, 2, 2, 3, 4, 4, 2]);
    assert_eq!((graph.total, graph.max_self), (10, 4));
}

#[test]
fn diff_is_aligned_before_it_is_pruned() {
    // Pruning each side separately would show `b` as new.
    let sides = sides(&[("a", 9), ("b", 1), ("c", 2)], &[("b", 20), ("d", 3)]);
    let graph = build_levels(sides.trees(), true, 2);
    assert_eq!(graph.names, ["total", "a", "b", "other"]);
    assert_eq!(graph.levels[1].values, [0, 9, 9, 0, 0, 0, 1, 0, 1, 1, 0, 20, 20, 2, 0, 2, 2, 0, 3, 3, 3]);
    assert_eq!((graph.left_ticks, graph.right_ticks, graph.total), (12, 23, 35));
}

#[test]
fn levels_clamp_values_to_signed_integers() {
    let sides = sides(&[], &[("a", u64::MAX), ("b", u64::MAX)]);
    let graph = build_levels(sides.trees(), false, 10);
    assert_eq!(graph.levels[0].values, [0, i64::MAX, 0, 0]);
}

#[test]
fn report_lists_top_functions_and_the_functions_of_nodes() {
    let sides = sides(&[], &[("main;big", 5), ("main;a;leaf", 3), ("main;b;leaf", 3), ("main;small", 1)]);
    let report: Value = serde_json::from_slice(&write_report(&sides, 2, 1).unwrap()).unwrap();
    let functions = json!([
        { "name": "leaf", "file": "", "line": 0, "self": 6, "total": 6 },
        { "name": "big", "file": "", "line": 0, "self": 5, "total": 5 },
        { "name": "main", "file": "", "line": 0, "self": 0, "total": 12 },
    ]);
    let nodes = json!([
        { "parent": -1, "function": -1, "self": 0, "total": 12 },
        { "parent": 0, "function": 2, "self": 0, "total": 12 },
        { "parent": 1, "function": 1, "self": 5, "total": 5 },
        { "parent": 1, "function": -2, "self": 7, "total": 7 },
    ]);
    assert_eq!((&report["functions"], &report["nodes"]), (&functions, &nodes));
}

#[test]
fn inlined_frames_share_the_location_of_their_caller() {
    let sides = sides(&[], &[("main;f", 1), ("main;f;+g;+h;leaf", 2), ("+orphan", 3)]);
    let profile = build_pprof(&sides, 0, |_| Ok(())).unwrap();
    let mut printed = Vec::new();
    for sample in &profile.sample {
        let mut locations = Vec::new();
        for id in &sample.location_id {
            let lines = profile.location[*id as usize - 1].line.iter();
            let names = lines.map(|line| profile.function[line.function_id as usize - 1].name as usize);
            locations
                .push(names.map(|name| profile.string_table[name].as_str()).collect::<Vec<_>>().join("+"));
        }
        printed.push(format!("{} {}", locations.join(","), sample.value[0]));
    }
    assert_eq!(printed, ["f,main 1", "leaf,h+g+f,main 2", "orphan 3"]);
    assert_eq!(profile.string_table[0], "");
    assert!(build_pprof(&sides, 0, |_| Err(Error::Execution("no memory".to_owned()))).is_err());
}

#[test]
fn call_site_selects_stacks_by_prefix() {
    let all = tree(&[("a", 1), ("a;b", 2), ("a;b;c", 3), ("a;c", 4), ("x;a;b", 5)]);
    let call_site = ["a".to_owned(), "b".to_owned()];
    assert_eq!(select_call_site(&all, &call_site), tree(&[("a;b", 2), ("a;b;c", 3)]));
}

#[test]
fn json_requests_accept_both_spellings_of_names_and_numbers() {
    let decode = |text: &str| MessageEncoding::Json.decode::<StacktracesRequest>(text.as_bytes());
    for text in [
        r#"{"profileTypeID":"t","start":"5","maxNodes":"7","format":"PROFILE_FORMAT_PPROF","unknown":1}"#,
        r#"{"profile_typeID":"t","start":5.0,"max_nodes":7,"format":4,"end":null,"spanSelector":null}"#,
    ] {
        let request = decode(text).unwrap();
        assert_eq!(
            (request.profile_type_id.as_str(), request.start, request.max_nodes, request.format),
            ("t", 5, 7, 4)
        );
    }
    for text in ["", "[]", r#"{"start":"x"}"#, r#"{"start":1.5}"#, r#"{"start":[]}"#, r#"{"format":"X"}"#] {
        assert!(decode(text).is_err(), "{text}");
    }
}

#[test]
fn render_times_are_relative_or_in_any_unit() {
    let now_ms = 1_700_000_000_000;
    for (text, expected) in [
        ("now", Some(now_ms)),
        ("now-5m", Some(now_ms - 300_000)),
        ("1700000000", Some(now_ms)),
        ("1700000000000", Some(now_ms)),
        ("1700000000000000", Some(now_ms)),
        ("1700000000000000000", Some(now_ms)),
        ("2023-11-14T22:13:20Z", Some(now_ms)),
        ("-1", None),
        ("now-x", None),
    ] {
        assert_eq!(parse_time(text, now_ms), expected, "{text}");
    }
}
