//! Tests of record order and block reuse in merges.

use proptest::prelude::*;
use tricord_model::LogRow;
use tricord_model::logs::{LogsChunk, LogsWriter};

use super::*;
use crate::logs::segment::{BufferedChunk, LogSegment};
use crate::segments::Segment;

/// The service, timestamp and line of a record.
type Record = (String, i64, String);

fn seal(records: &[Record]) -> LogSegment {
    let mut writer = LogsWriter::new();
    for (service, time_ns, line) in records {
        writer.push(&[("service_name", service)], &LogRow { time_ns: *time_ns, line, metadata: &[] });
    }

    let records = Arc::new(LogsChunk::read(writer.finish().into()).unwrap());
    LogSegment::seal(&[Arc::new(BufferedChunk { records, window_ms: 0..1 })], &[]).unwrap()
}

fn decode(blocks: &[Arc<LogBlock>]) -> Vec<Record> {
    let mut records = Vec::new();
    for block in blocks {
        let collect = &mut |stream: usize, row: &LogRow<'_>| {
            let service = block.header.streams[stream].labels.get("service_name").unwrap();
            records.push((service.to_owned(), row.time_ns, row.line.to_owned()));
            Ok(())
        };
        for_each_row(&block.header, &block.row_times().unwrap(), &block.encoded.texts, collect).unwrap();
    }
    records
}

fn sorted(mut records: Vec<Record>) -> Vec<Record> {
    records.sort_by_key(|(service, time_ns, _)| (service.clone(), *time_ns));
    records
}

proptest! {
    #[test]
    fn reusing_any_blocks_keeps_ties_in_arrival_order(
        inputs in prop::collection::vec(
            (prop::collection::vec(("[ab]", 0..3i64, "[a-z]{4}"), 1..3), any::<bool>()),
            1..16,
        ),
        max_decoded_bytes in 0..1000u64,
    ) {
        let mut merger = BlockMerger::new(Compression::None, max_decoded_bytes);
        let mut expected = Vec::new();
        for (records, should_reuse) in inputs {
            let segment = seal(&records);
            merger.add_block(&segment.blocks[0], should_reuse, &mut LogDeleteFilter::default()).unwrap();
            expected.extend(records);
        }

        prop_assert_eq!(sorted(decode(&merger.finish().unwrap())), sorted(expected));
    }
}

#[test]
fn large_segment_has_a_block_per_service_and_is_encoded_once() {
    let records: Vec<Record> = (0..2100).map(|n| ((n % 3).to_string(), n, "x".repeat(1000))).collect();
    let segment = seal(&records);
    let stream_counts: Vec<_> = segment.blocks.iter().map(|block| block.header.streams.len()).collect();
    assert_eq!(stream_counts, [1, 1, 1]);

    let mut merger = BlockMerger::new(Compression::Zstd, u64::MAX);
    segment.add_to(&mut merger).unwrap();

    let blocks = merger.finish().unwrap();
    let reused: Vec<_> = blocks.iter().zip(&segment.blocks).map(|(a, b)| Arc::ptr_eq(a, b)).collect();
    assert_eq!(reused, [true; 3]);
}
