//! Tests of chunks, call trees and the merging of results.

use tricord_model::codec::{Reader, Writer};
use tricord_model::{Labels, Matcher, TraceId};

use super::*;

mod levels;

const HEAP: &str = "memory:inuse_space:bytes:space:bytes";

fn span(number: u8) -> SpanRef {
    SpanRef { trace_id: TraceId([number; 16]), span_id: [number; 8] }
}

/// Returns a chunk with one profile. A sample is a folded stack of `function` or `function:line` frames, a
/// span number or 0, and a value.
fn chunk(profile_type: &str, pod: &str, time_ms: i64, samples: &[(&str, u8, u64)]) -> ProfileChunk {
    let mut interner = SymbolInterner::default();
    let mut rows = Vec::new();
    for &(folded, number, value) in samples {
        let mut stack = ROOT_STACK;
        for text in folded.split(';') {
            let (function, line) = text.split_once(':').unwrap_or((text, "0"));
            let frame = Frame { function, file: "app.py", line: line.parse().unwrap(), is_inlined: false };
            let frame = interner.intern_frame(frame);
            stack = interner.intern_call(stack, frame);
        }
        rows.push((stack, (number > 0).then(|| span(number)), value));
    }
    let labels = ProfileType::parse(profile_type).unwrap().series_labels(&Labels::from_pairs([("pod", pod)]));
    let header = ProfileHeader { time_ms, labels, duration_ns: 10, ..ProfileHeader::default() };
    ProfileChunk { symbols: interner.into_symbols(), profiles: vec![Profile::from_samples(header, rows)] }
}

fn examples() -> Vec<ProfileChunk> {
    vec![
        chunk(ProfileType::CPU, "a", 0, &[("main;z", 1, 5), ("main;f:3;f:4", 0, 2), ("main;z", 1, 1)]),
        chunk(ProfileType::CPU, "b", 10, &[("main;f:7", 2, 4), ("unused", 0, 0), ("idle", 0, 1)]),
        chunk(ProfileType::CPU, "a", 20, &[("main;z", 2, 3), ("main", 0, 1)]),
    ]
}

fn merge(chunks: &[ProfileChunk], detail: FrameDetail) -> MergedProfile {
    let mut merger = ProfileMerger::new(detail);
    for chunk in chunks {
        chunk.profiles.iter().for_each(|profile| merger.add_profile(&chunk.symbols, profile));
        merger.end_symbols(&chunk.symbols);
    }
    merger.finish()
}

fn folded(tree: &CallTree) -> Vec<String> {
    let nodes = tree.nodes().filter(|node| tree.self_value(*node) > 0);
    nodes.map(|node| format!("{} {}", tree.symbols().folded(node), tree.self_value(node))).collect()
}

fn encode(result: &ProfileResult) -> Vec<u8> {
    let mut bytes = Vec::new();
    result.encode(&mut Writer::new(&mut bytes));
    bytes
}

#[test]
fn parses_types_and_ids() {
    assert_eq!(
        ProfileType::new("process_cpu", "cpu", "nanoseconds", "cpu", "nanoseconds"),
        ProfileType::cpu()
    );
    assert_eq!(ProfileType::new("", "a:b", "count", "", "").as_str(), "unknown:a_b:count::");
    assert_eq!((ProfileType::parse("a:b:c:d"), ProfileType::parse(":b:c:d:e")), (None, None));
    assert!(ProfileType::parse(HEAP).unwrap().is_level() && !ProfileType::cpu().is_level());
    let is_level = |sample_type: &str| ProfileType::new("memory", sample_type, "bytes", "", "").is_level();
    assert_eq!(
        ["space", "inuse-space", "threadcreate", "alloc_space"].map(is_level),
        [true, true, true, false]
    );
    let uuid = "00112233-4455-6677-8899-aabbccddeeff";
    assert_eq!(ProfileId::parse(uuid).unwrap().to_string(), uuid);
    assert_eq!(ProfileId::parse("0011"), None);
    assert_eq!([unsymbolized_name("/lib/libc.so.6"), unsymbolized_name("")], ["[libc.so.6]", "<unknown>"]);
}

#[test]
fn chunk_round_trips_and_survives_corruption() {
    let mut builder = ChunkBuilder::default();
    examples().into_iter().for_each(|chunk| builder.add(&chunk.symbols, chunk.profiles));
    let combined = builder.finish();
    let bytes = combined.encode();
    assert_eq!(ProfileChunk::decode(&bytes).unwrap(), combined);
    assert_eq!(merge(&[combined], FrameDetail::Line), merge(&examples(), FrameDetail::Line));
    for offset in 0..bytes.len() {
        assert!(ProfileChunk::decode(&bytes[..offset]).is_err(), "truncated to {offset} bytes");
        for bits in [1, 2, 0x80, 0xff] {
            let mut corrupted = bytes.clone();
            corrupted[offset] ^= bits;
            if let Ok(chunk) = ProfileChunk::decode(&corrupted) {
                let total = chunk.profiles.iter().map(|profile| profile.header.total).sum::<u64>();
                assert_eq!(merge(&[chunk], FrameDetail::Line).tree.total(), total);
            }
        }
    }
}

#[test]
fn stack_depth_and_symbol_length_are_bounded() {
    let decode = |stack: &str| ProfileChunk::decode(&chunk(HEAP, "a", 0, &[(stack, 0, 1)]).encode());
    let deepest = ["f"; MAX_STACK_DEPTH].join(";");
    assert_eq!(merge(&[decode(&deepest).unwrap()], FrameDetail::Name).tree.total(), 1);
    assert!(decode(&format!("{deepest};f")).is_err());
    assert_eq!(decode(&"€".repeat(2000)).unwrap().symbols.folded(1).len(), 4095);
}

#[test]
fn tree_is_sorted_and_counts_recursion_once() {
    let tree = merge(&examples(), FrameDetail::Line).tree;
    let by_name = tree.with_detail(FrameDetail::Name);
    assert_eq!(folded(&by_name), ["idle 1", "main 1", "main;f 4", "main;f;f 2", "main;z 9"]);
    let children = |node: StackId| by_name.children(node).collect::<Vec<_>>();
    assert_eq!((children(ROOT_STACK), children(2), children(5)), (vec![1, 2], vec![3, 5], vec![]));
    let functions: Vec<_> =
        tree.functions().iter().map(|f| (f.function, f.line, f.self_value, f.total)).collect();
    assert_eq!(functions, [("z", 0, 9, 9), ("f", 7, 6, 6), ("idle", 0, 1, 1), ("main", 0, 1, 16)]);
}

#[test]
fn merge_depends_neither_on_sharding_nor_on_order() {
    let (chunks, detail) = (examples(), FrameDetail::Line);
    let shard = |chunks: &[ProfileChunk]| ProfileResult::Merge(Box::new(merge(chunks, detail)));
    let operation = ProfileOperation::Merge { detail };
    for split in 0..=chunks.len() {
        let merged = ProfileResult::merge(&operation, [shard(&chunks[split..]), shard(&chunks[..split])]);
        assert_eq!(encode(&merged.unwrap()), encode(&shard(&chunks)));
    }
    assert_eq!(ProfileResult::merge(&ProfileOperation::Raw, [shard(&chunks)]), None);
}

#[test]
fn selector_filters_series_and_spans() {
    let selector = ProfileSelector {
        profile_type: Some(ProfileType::cpu()),
        matchers: vec![vec![Matcher::equal("pod", "a")]],
        span_ids: [span(1).span_id].into(),
        ..ProfileSelector::new(0, 20)
    };
    let mut chunks = examples();
    chunks.push(chunk(HEAP, "a", 0, &[("alloc", 1, 8)]));
    for chunk in &mut chunks {
        chunk.profiles.retain_mut(|p| selector.matches_series(&p.header.labels) && selector.filter_rows(p));
    }
    let merged = merge(&chunks, FrameDetail::Name);
    assert_eq!((folded(&merged.tree), merged.profile_count()), (vec!["main;z 6".to_owned()], 1));
}

#[test]
fn trace_selects_rows_without_a_trace_id_by_its_spans() {
    let selector = ProfileSelector {
        trace_ids: [[1; 16]].into(),
        trace_span_ids: [[2; 8]].into(),
        ..ProfileSelector::new(0, 20)
    };
    let is_match = |(trace, span): (u8, u8)| {
        selector.matches_span(&SpanRef { trace_id: TraceId([trace; 16]), span_id: [span; 8] })
    };
    assert_eq!([(1, 9), (0, 2), (0, 9), (3, 2)].map(is_match), [true, true, false, false]);
}

#[test]
fn levels_are_averaged_over_time_and_added_over_series() {
    let chunks = [("a", 5, 10), ("a", 15, 30), ("b", 6, 100), ("b", 16, 100), ("b", 25, 40)]
        .map(|(pod, time_ms, value)| chunk(HEAP, pod, time_ms, &[("alloc", 0, value)]));
    let mut merged = merge(&chunks[..4], FrameDetail::Name);
    merged.average_levels(&ProfileSelector::new(5, 30), None);
    assert_eq!((merged.tree.total(), merged.range_ns), (120, Some((5_000_000, 16_000_010))));
    for (id, expected) in [(HEAP, [(5, 120), (25, 40)]), (ProfileType::CPU, [(5, 240), (25, 40)])] {
        let selector =
            ProfileSelector { profile_type: ProfileType::parse(id), ..ProfileSelector::new(5, 30) };
        let mut totals = ProfileTotals::default();
        for chunk in &chunks {
            let mut shard = ProfileTotals::default();
            shard.add(&selector, &[], 20, &chunk.profiles[0].header);
            totals.merge(shard);
        }
        let series = totals.finish(&selector, &[], 20);
        assert_eq!(series.len(), 1);
        assert_eq!(series[0].points.iter().map(|p| (p.time_ms, p.value)).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn results_round_trip() {
    let headers: Vec<_> = examples().iter().map(|chunk| chunk.profiles[0].header.clone()).collect();
    let mut totals = ProfileTotals::default();
    headers
        .iter()
        .for_each(|header| totals.add(&ProfileSelector::new(0, 20), &["pod".to_owned()], 7, header));
    let newest = [ProfileResult::Headers(headers.clone())];
    let newest = ProfileResult::merge(&ProfileOperation::Headers { limit: 1 }, newest).unwrap();
    assert_eq!(newest, ProfileResult::Headers(headers[2..].to_vec()));
    for result in [
        ProfileResult::Series(headers.iter().map(|header| header.labels.clone()).collect()),
        ProfileResult::LabelNames(["pod".to_owned()].into()),
        newest,
        ProfileResult::Totals(totals),
        ProfileResult::Merge(Box::new(merge(&examples(), FrameDetail::Line))),
        ProfileResult::Merge(Box::default()),
        ProfileResult::Raw(examples()),
    ] {
        assert_eq!(ProfileResult::decode(&mut Reader::new(&encode(&result))), Ok(result));
    }
}
