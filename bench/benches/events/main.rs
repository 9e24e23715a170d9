//! Measures the size of log blocks and chunks, and their encoding and decoding throughput.
//!
//! `make bench-blocks` prints the figures that docs/internals/decisions.md quotes.

#![expect(clippy::print_stdout, reason = "the benchmark prints its results as tables")]
#![expect(clippy::expect_used, reason = "a block that does not decode should abort the benchmark")]

mod data;

use std::time::Duration;

use bytes::Bytes;
use data::{DATA_SETS, LogGenerator, LogRecord};
use tricord_model::{LogRow, LogsChunk, LogsWriter};
use tricord_platform::process_cpu_time;
use tricord_storage::log_block::{
    BlockHeader, BloomFilter, EncodedLogBlock, FilterProbe, LogBlockWriter, RowTimes, for_each_row,
};

const DATA_SET_BYTES: usize = 6 << 20;
/// Uncompressed size at which a chunk is finished.
const CHUNK_BYTES: usize = 256 << 10;

fn main() {
    println!("Sizes are in bytes per record. Throughput is in MB/s on one core.\n");
    println!(
        "| data set | raw | zstd 3 | lines | metadata | header, times | filter | ratio | seal | read | \
         false positives, 8 and 16 digits | chunk | chunk encode | chunk decode |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|---|---|---|---|");
    for data_set in DATA_SETS {
        measure_data_set(data_set, &LogGenerator::new(7).generate(data_set, DATA_SET_BYTES));
    }
}

/// Calls `run` four times, and returns the result and CPU time of the fastest call.
fn fastest_run<T>(mut run: impl FnMut() -> T) -> (T, Duration) {
    let mut fastest: Option<(T, Duration)> = None;
    for _ in 0..4 {
        let start = process_cpu_time();
        let result = run();
        let cpu_time = process_cpu_time() - start;
        if fastest.as_ref().is_none_or(|(_, min_time)| cpu_time < *min_time) {
            fastest = Some((result, cpu_time));
        }
    }
    fastest.expect("the loop runs at least once")
}

fn for_each_record(records: &[LogRecord], mut visit: impl FnMut(&LogRecord, &LogRow<'_>)) {
    let mut metadata = Vec::new();
    for record in records {
        metadata.clear();
        metadata.extend(record.metadata.iter().map(|(name, value)| (*name, value.as_str())));
        visit(record, &LogRow { time_ns: record.time_ns, line: &record.line, metadata: &metadata });
    }
}

fn seal_blocks(records: &[LogRecord]) -> Vec<EncodedLogBlock> {
    let (mut writer, mut blocks) = (LogBlockWriter::new(), Vec::new());
    for_each_record(records, |record, row| {
        writer.push(&record.stream, row);
        if writer.is_full() {
            blocks.push(writer.finish().expect("cannot seal a block"));
        }
    });
    blocks.push(writer.finish().expect("cannot seal a block"));
    blocks
}

/// Decodes all rows of the blocks, and returns the total size of their lines in bytes.
fn decode_blocks(blocks: &[EncodedLogBlock]) -> usize {
    let mut bytes = 0;
    for block in blocks {
        let header = BlockHeader::read(&block.header).expect("cannot decode a block header");
        let row_times = RowTimes::read(&header, &block.row_times).expect("cannot decode the row timestamps");
        let visit = &mut |_, row: &LogRow<'_>| {
            bytes += row.line.len();
            Ok(())
        };
        for_each_row(&header, &row_times, &block.texts, visit).expect("cannot decode the log lines");
    }
    bytes
}

fn encode_chunks(records: &[LogRecord]) -> Vec<Bytes> {
    let (mut chunks, mut writer) = (Vec::new(), LogsWriter::new());
    for_each_record(records, |record, row| {
        let labels: Vec<_> = record.stream.iter().collect();
        writer.push(&labels, row);
        if writer.bytes() > CHUNK_BYTES {
            chunks.push(std::mem::take(&mut writer).finish().into());
        }
    });
    chunks.push(writer.finish().into());
    chunks
}

/// Decodes all rows of the chunks, and returns the total size of their lines in bytes.
fn decode_chunks(chunks: &[Bytes]) -> usize {
    let mut bytes = 0;
    for chunk in chunks {
        let rows = LogsChunk::read(chunk.clone())
            .and_then(|chunk| chunk.decompress())
            .expect("cannot decode a chunk");
        rows.for_each(|_, row| bytes += row.line.len());
    }
    bytes
}

/// Returns the false positive rate of the block filters in percent, for 1,000 absent IDs of `digits` hex
/// digits.
fn false_positive_percent(blocks: &[EncodedLogBlock], digits: usize) -> f64 {
    let mut hits = 0;
    for id in 1..=1000u64 {
        let id = format!("{:016x}", id.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        let probe = FilterProbe::new(&id[16 - digits..], false);
        let may_contain = |block: &&EncodedLogBlock| {
            BloomFilter::read(&block.filter).expect("cannot decode a filter").may_contain(&probe)
        };
        hits += blocks.iter().filter(may_contain).count();
    }
    hits as f64 / 10.0 / blocks.len() as f64
}

fn measure_data_set(data_set: &str, records: &[LogRecord]) {
    let mut raw_bytes = 0;
    for_each_record(records, |_, row| raw_bytes += row.bytes() as usize);
    let (blocks, seal_time) = fastest_run(|| seal_blocks(records));
    let (line_bytes, read_time) = fastest_run(|| decode_blocks(&blocks));
    assert_eq!(line_bytes, records.iter().map(|record| record.line.len()).sum::<usize>());
    let (chunks, encode_time) = fastest_run(|| encode_chunks(records));
    let (_, decode_time) = fastest_run(|| decode_chunks(&chunks));
    let zstd_bytes: usize = records
        .chunks(7000)
        .map(|records| {
            let text: String = records.iter().map(|record| format!("{}\n", record.line)).collect();
            zstd::bulk::compress(text.as_bytes(), 3).expect("cannot compress the lines").len()
        })
        .sum();
    let per_record = |bytes: usize| format!("{:.2}", bytes as f64 / records.len() as f64);
    let sum = |size_of: fn(&EncodedLogBlock) -> usize| blocks.iter().map(size_of).sum::<usize>();
    let rate = |cpu_time: Duration| format!("{:.0}", raw_bytes as f64 / 1e6 / cpu_time.as_secs_f64());
    let total_bytes =
        sum(|block| block.header.len() + block.row_times.len() + block.texts.len() + block.filter.len());
    let line_column_bytes = |block: &EncodedLogBlock| {
        tricord_model::codec::Reader::new(&block.texts).bytes().map_or(0, <[u8]>::len)
    };
    println!(
        "| {data_set} | {} | {} | {} | {} | {} | {} | {:.1} | {} | {} | {:.1}, {:.1} % | {} | {} | {} |",
        per_record(raw_bytes),
        per_record(zstd_bytes),
        per_record(sum(line_column_bytes)),
        per_record(sum(|block| block.texts.len()) - sum(line_column_bytes)),
        per_record(sum(|block| block.row_times.len() + block.header.len())),
        per_record(sum(|block| block.filter.len())),
        raw_bytes as f64 / total_bytes as f64,
        rate(seal_time),
        rate(read_time),
        false_positive_percent(&blocks, 8),
        false_positive_percent(&blocks, 16),
        per_record(chunks.iter().map(Bytes::len).sum()),
        rate(encode_time),
        rate(decode_time),
    );
}
