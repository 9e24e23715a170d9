//! Tests of the span blocks that flushes and compaction write, and of the rows that a scan selects from them.

use tricord_model::encode_spans;

use super::compaction::{DAY_START_MS, LATER_MS};
use super::error_spans::{read_error_spans, write_traces_with_errors};
use super::sampling::{SHARD, named_span, sample, write};
use super::*;
use crate::codecs::compress_block;
use crate::keys::{self, GenerationId, KeySection};
use crate::reader::traces::span_batches::TraceLocator;
use crate::traces::block::may_have_verbatim_rows;
use crate::traces::block::tests::encode_verbatim;
use crate::traces::spans::StartTimeBounds;
use crate::traces::{BlockPredicate, SpanBatch, SpanBlock, sort_spans};

/// Returns the result of `inspect` for each block of a scan.
fn scan_blocks<T>(node: &TestNode, predicate: &BlockPredicate, inspect: fn(SpanBlock<'_>) -> T) -> Vec<T> {
    let mut results = Vec::new();
    let visit = &mut |span_batch: SpanBatch<'_>, _: &TraceLocator<'_>| {
        let SpanBatch::Block(block) = span_batch else { panic!("expected a block") };
        results.push(inspect(*block));
        Ok(ControlFlow::Continue(()))
    };

    node.reader().scan_span_batches((0, u64::MAX / 2), 0, predicate, visit).unwrap();
    results
}

fn rows_per_block(node: &TestNode) -> Vec<usize> {
    scan_blocks(node, &BlockPredicate::default(), |block| block.rows().len())
}

/// Asserts that a scan and lookups by ID return the sorted `expected` spans, and that the store passes its check.
fn assert_intact(mut node: TestNode, expected: &[SpanRecord]) {
    assert!(node.spans() == expected);
    for trace in expected.chunk_by(|a, b| a.trace_id == b.trace_id) {
        let id = trace[0].trace_id;
        assert!(node.reader().trace(&id, 0, u64::MAX).unwrap() == trace, "trace {id}");
    }

    node.store = None;
    let report = crate::check(&node.config.dir, &|_| {}).unwrap();
    assert!(report.findings.is_empty(), "{:?}", report.findings);
}

#[test]
fn compaction_merges_small_generations_without_duplicates() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    for traces in [1..21, 11..31, 21..41] {
        write_traces_with_errors(&node, traces, 10, DAY_START_MS);
        node.store().flush().unwrap();
    }
    let expected = node.spans();
    assert_eq!(rows_per_block(&node), [80, 80, 80]);

    node.store().compact(LATER_MS, true, &|_| true).unwrap();

    assert_eq!(rows_per_block(&node), [160]);
    assert_eq!(read_error_spans(&node), (4, vec![10, 20, 30, 40]));
    assert_intact(node, &expected);
}

fn generation_prefix(window_ms: i64, number: u32) -> Vec<u8> {
    keys::tenant(GenerationId { class: 0, window_ms, number }, SHARD, &Tenant::default())
}

/// Returns the span blocks of a generation of the first window.
fn stored_blocks(node: &TestNode, number: u32) -> Vec<Vec<u8>> {
    let prefix = generation_prefix(DAY_START_MS, number);
    let [from, to] = [0, u32::MAX].map(|number| keys::block(&prefix, KeySection::Spans, number));

    let mut blocks = Vec::new();
    let visit = &mut |_: &[u8], block: &[u8]| {
        blocks.push(block.to_vec());
        Ok::<_, Error>(true)
    };
    node.store().core.rocks.scan(keys::DATA, &from, &to, visit).unwrap();
    blocks
}

/// Flushes a generation with one span, and replaces its block with what release 0.3.0 stored for the Collector.
fn flush_verbatim_span(node: &TestNode, trace: u8, (window_ms, number): (i64, u32)) {
    let mut span = named_span(trace, 1, window_ms);
    let mut message = span.span.to_vec();
    put::fixed64(7, span.start_ns, &mut message);
    put::fixed64(8, span.end_ns, &mut message);
    span.span = message.into();
    node.write(SHARD.0, Batch { spans: vec![span.clone()], ..Batch::default() });
    node.store().flush().unwrap();

    let key = |section| keys::block(&generation_prefix(window_ms, number), section, 0);
    let mut batch = node.store().core.rocks.batch();
    batch.put(keys::DATA, &key(KeySection::Spans), &encode_verbatim(&[span]));
    batch.put(keys::INDEX, &key(KeySection::SpanFilters), &[]);
    node.store().core.rocks.write(batch, true).unwrap();
}

#[test]
fn compaction_converts_verbatim_blocks() {
    // The two generations of the first window are merged, and that of the second window is copied.
    let all_generations = [(DAY_START_MS, 1), (DAY_START_MS, 2), (DAY_START_MS + WINDOW_MS, 1)];

    for (generations, block_count) in [(&all_generations[..], 2), (&all_generations[..1], 1)] {
        let node = TestNode::new();
        node.store().store_epoch(SHARD, Epoch(1)).unwrap();
        (1..).zip(generations).for_each(|(trace, generation)| flush_verbatim_span(&node, trace, *generation));
        let expected = node.spans();

        let compact = || node.store().compact(LATER_MS, true, &|_| true).unwrap().windows;
        assert_eq!([compact(), compact()], [1, 0]);

        let blocks = Vec::from_iter((1..9).flat_map(|number| stored_blocks(&node, number)));
        assert_eq!(
            Vec::from_iter(blocks.iter().map(|block| may_have_verbatim_rows(block).unwrap())),
            vec![false; block_count]
        );
        assert_intact(node, &expected);
    }
}

/// Replaces the contents of the first generation with what format 4 stored: row-based blocks and a trace index.
fn store_as_rows(node: &TestNode, spans: &[SpanRecord], spans_per_block: usize) {
    let prefix = generation_prefix(DAY_START_MS, 1);
    let rocks = &node.store().core.rocks;
    for family in [keys::INDEX, keys::DATA] {
        rocks.delete_range(family, &prefix, &keys::prefix_end(&prefix)).unwrap();
    }

    let mut batch = rocks.batch();
    // In reverse, so that the index ends up with the first block of each trace.
    for (number, block_spans) in spans.chunks(spans_per_block).enumerate().rev() {
        let bounds: StartTimeBounds = block_spans.iter().map(|span| span.start_ns).collect();
        let mut block = [bounds.min_ns, bounds.max_ns].map(u64::to_le_bytes).concat();
        block.extend(compress_block(1, &encode_spans(block_spans)).unwrap());

        batch.put(keys::DATA, &keys::block(&prefix, KeySection::Spans, number as u32), &block);
        for span in block_spans {
            batch.put(keys::INDEX, &keys::trace(&prefix, &span.trace_id), &[number as u8]);
        }
    }
    rocks.write(batch, true).unwrap();
}

#[test]
fn row_based_blocks_read_like_columnar_blocks() {
    let range_start_ms = DAY_START_MS - DAY_START_MS % CHECKSUM_RANGE_MS;
    let checksums = |node: &TestNode| {
        node.store().checksums(SHARD, range_start_ms, LATER_MS, &Arc::default()).unwrap().checksums
    };

    for is_compacted in [false, true] {
        let mut node = TestNode::new();
        node.store().store_epoch(SHARD, Epoch(1)).unwrap();
        write_traces_with_errors(&node, 1..21, 10, DAY_START_MS);
        write_traces_with_errors(&node, 21..22, 10, DAY_START_MS + WINDOW_MS);
        node.store().flush().unwrap();
        let expected = node.spans();
        let expected_checksums = checksums(&node);

        // Each trace has four spans, so one trace continues in the second block.
        let in_first_window = expected.iter().filter(|span| span.start_ms() < DAY_START_MS + WINDOW_MS);
        store_as_rows(&node, &Vec::from_iter(in_first_window.cloned()), 50);
        node.reopen();
        if is_compacted {
            assert_eq!(node.store().compact(LATER_MS, true, &|_| true).unwrap().windows, 1);
        }

        assert_eq!(rows_per_block(&node), [4, 50, 30]);
        assert_eq!(checksums(&node), expected_checksums);
        assert_intact(node, &expected);
    }
}

#[test]
fn compaction_keeps_the_weighted_part_of_a_trace_first() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write(&node, 1..2, 1..4, DAY_START_MS);
    node.store().flush().unwrap();
    sample(&node, (DAY_START_MS, DAY_START_MS + WINDOW_MS - 1));
    for late_ids in [4..5, 5..6] {
        write(&node, 1..2, late_ids, DAY_START_MS);
        node.store().flush().unwrap();
    }

    assert!(node.store().compact(LATER_MS, true, &|_| true).unwrap().windows > 0);

    let weights =
        scan_blocks(&node, &BlockPredicate::default(), |block| block.weights(block.rows()).unwrap());
    assert_eq!(weights[0][0], 3);
}

#[test]
fn flush_in_slices_keeps_traces_intact() {
    // A slice has 2 MiB. Trace 1 has 6 MB, and the other traces have 4.8 MB together.
    let node = TestNode::with_config(|config| config.memory_limit_bytes = 64 << 20);
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    let mut message = Vec::new();
    put::bytes(5, &[b'x'; 60_000], &mut message);
    let message = Bytes::from(message);
    let large_span =
        |trace: u8, id: u8| SpanRecord { span: message.clone(), ..span(trace, id, DAY_START_MS) };

    // Each scan seals a segment that has a part of every trace.
    let mut expected = Vec::new();
    for round in 0..4u8 {
        let mut spans: Vec<SpanRecord> = (1..=25u8).map(|id| large_span(1, 25 * round + id)).collect();
        spans.extend((2..22).map(|trace| large_span(trace, round + 1)));
        expected.extend_from_slice(&spans);
        node.write(SHARD.0, Batch { spans, ..Batch::default() });
        assert_eq!(rows_per_block(&node).iter().sum::<usize>(), expected.len());
    }

    node.store().flush().unwrap();

    sort_spans(&mut expected);
    assert_intact(node, &expected);
}

fn service_span(service: &str, trace: u8, id: u8) -> SpanRecord {
    SpanRecord {
        resource: encode_resource(&[("service.name", service)]),
        ..named_span(trace, id, DAY_START_MS)
    }
}

#[test]
fn scan_selects_the_rows_or_traces_of_one_service() {
    let node = TestNode::new();
    let spans = vec![
        service_span("shop", 1, 1),
        service_span("pay", 1, 2),
        service_span("pay", 2, 1),
        service_span("mail", 2, 2),
        service_span("shop", 3, 1),
    ];
    node.write(SHARD.0, Batch { spans: spans.clone(), ..Batch::default() });

    for stage in ["in memory", "on disk"] {
        for (is_span_local, expected) in [(true, &spans[1..3]), (false, &spans[..4])] {
            let predicate = BlockPredicate::default().with_service(Some("pay")).span_local(is_span_local);
            let mut found = scan_blocks(&node, &predicate, |block| block.into_spans().unwrap()).concat();
            found.sort_by_key(|span| (span.trace_id, span.span_id));
            assert_eq!(found, expected, "{stage}");
        }
        node.store().flush().unwrap();
    }
}

#[test]
fn small_tenants_do_not_repeat_common_text_on_disk() {
    // The scope is incompressible on its own.
    let scope: Bytes =
        (0..128_u8).flat_map(|seed| xxhash_rust::xxh3::xxh3_64(&[seed]).to_le_bytes()).collect();
    let spans = vec![SpanRecord { scope: scope.clone(), ..named_span(1, 1, T0) }];

    let node = TestNode::new();
    let others = (1..50).map(|number| Tenant::new(&format!("tenant-{number}")).unwrap());
    for tenant in others.chain([Tenant::default()]) {
        node.write_as(&tenant, 0, Batch { spans: spans.clone(), ..Batch::default() });
    }

    let bytes = node.store().flush().unwrap().bytes as usize;
    assert!(bytes < 50 * scope.len() / 2, "{bytes} bytes");
    assert_eq!(node.spans(), spans);
}
