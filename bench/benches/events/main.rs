//! Measures the size of log blocks and chunks, and their encoding and decoding throughput.
//!
//! `cargo bench --profile release -p tricord-bench --bench events` prints the figures that
//! docs/internals/decisions.md quotes.

#![expect(clippy::print_stdout, reason = "tables for people are what this is for")]
#![expect(clippy::expect_used, reason = "a block that cannot be read back ends the benchmark")]

mod data;

use std::time::Duration;

use bytes::Bytes;
use data::{KINDS, Logs, Record};
use rustix::time::{ClockId, clock_gettime};
use tricord_model::{LogRow, LogsChunk, LogsWriter};
use tricord_storage::events::{Block, BlockWriter, Filter, Header, Heads, Needle, each_row};

const BYTES: usize = 6 << 20;
/// Uncompressed size at which a chunk is finished.
const CHUNK_BYTES: usize = 256 << 10;

fn main() {
    println!("Bytes a record, and MB a second of one core.\n");
    println!(
        "| records | raw | zstd 3 | lines | metadata | header, times | filter | ratio | sealed | read | false hits, 8 and 16 digits | chunk | written | opened |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|---|---|---|---|");
    for kind in KINDS {
        measure(kind, &Logs::new(7).make(kind, BYTES));
    }
}

/// Returns the CPU time that this process has used.
fn cpu() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.try_into().unwrap_or(0), time.tv_nsec.try_into().unwrap_or(0))
}

/// Calls `run` four times, and returns the result and CPU time of the fastest call.
fn best<T>(mut run: impl FnMut() -> T) -> (T, Duration) {
    let mut best: Option<(T, Duration)> = None;
    for _ in 0..4 {
        let start = cpu();
        let result = run();
        let took = cpu() - start;
        if best.as_ref().is_none_or(|(_, least)| took < *least) {
            best = Some((result, took));
        }
    }
    best.expect("a run")
}

fn each(records: &[Record], mut take: impl FnMut(&Record, &LogRow<'_>)) {
    let mut metadata = Vec::new();
    for record in records {
        metadata.clear();
        metadata.extend(record.metadata.iter().map(|(name, value)| (*name, value.as_str())));
        take(record, &LogRow { time_ns: record.time_ns, line: &record.line, metadata: &metadata });
    }
}

fn seal(records: &[Record]) -> Vec<Block> {
    let (mut writer, mut blocks) = (BlockWriter::new(), Vec::new());
    each(records, |record, row| {
        writer.push(&record.stream, row);
        if writer.is_full() {
            blocks.push(writer.finish().expect("a block"));
        }
    });
    blocks.push(writer.finish().expect("a block"));
    blocks
}

/// Decodes all rows of the blocks, and returns the total size of their lines in bytes.
fn read(blocks: &[Block]) -> usize {
    let mut bytes = 0;
    for block in blocks {
        let header = Header::read(&block.header).expect("a header");
        let heads = Heads::read(&header, &block.heads).expect("heads");
        let take = &mut |_, row: &LogRow<'_>| {
            bytes += row.line.len();
            Ok(())
        };
        each_row(&header, &heads, &block.texts, take).expect("texts");
    }
    bytes
}

fn chunks(records: &[Record]) -> Vec<Bytes> {
    let (mut chunks, mut writer) = (Vec::new(), LogsWriter::new());
    each(records, |record, row| {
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
fn open(chunks: &[Bytes]) -> usize {
    let mut bytes = 0;
    for chunk in chunks {
        let rows = LogsChunk::read(chunk.clone()).and_then(|chunk| chunk.open()).expect("a chunk");
        rows.for_each(|_, row| bytes += row.line.len());
    }
    bytes
}

/// Returns the false positive rate of the block filters in percent, for 1,000 absent IDs of `digits` hex
/// digits.
fn false_hits(blocks: &[Block], digits: usize) -> f64 {
    let mut hits = 0;
    for id in 1..=1000u64 {
        let id = format!("{:016x}", id.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        let needle = Needle::new(&id[16 - digits..], false);
        let may_have = |block: &&Block| Filter::read(&block.filter).expect("a filter").may_have(&needle);
        hits += blocks.iter().filter(may_have).count();
    }
    hits as f64 / 10.0 / blocks.len() as f64
}

fn measure(kind: &str, records: &[Record]) {
    let mut raw = 0;
    each(records, |_, row| raw += row.bytes() as usize);
    let (blocks, sealed) = best(|| seal(records));
    let (lines, read) = best(|| read(&blocks));
    assert_eq!(lines, records.iter().map(|record| record.line.len()).sum::<usize>());
    let (chunks, written) = best(|| chunks(records));
    let (_, opened) = best(|| open(&chunks));
    let plain: usize = records
        .chunks(7000)
        .map(|records| {
            let text: String = records.iter().map(|record| format!("{}\n", record.line)).collect();
            zstd::bulk::compress(text.as_bytes(), 3).expect("memory").len()
        })
        .sum();
    let each = |bytes: usize| format!("{:.2}", bytes as f64 / records.len() as f64);
    let sum = |of: fn(&Block) -> usize| blocks.iter().map(of).sum::<usize>();
    let rate = |took: Duration| format!("{:.0}", raw as f64 / 1e6 / took.as_secs_f64());
    let all = sum(|of| of.header.len() + of.heads.len() + of.texts.len() + of.filter.len());
    let parts = |of: &Block| tricord_model::codec::Reader::new(&of.texts).bytes().map_or(0, <[u8]>::len);
    println!(
        "| {kind} | {} | {} | {} | {} | {} | {} | {:.1} | {} | {} | {:.1}, {:.1} % | {} | {} | {} |",
        each(raw),
        each(plain),
        each(sum(parts)),
        each(sum(|of| of.texts.len()) - sum(parts)),
        each(sum(|of| of.heads.len() + of.header.len())),
        each(sum(|of| of.filter.len())),
        raw as f64 / all as f64,
        rate(sealed),
        rate(read),
        false_hits(&blocks, 8),
        false_hits(&blocks, 16),
        each(chunks.iter().map(Bytes::len).sum()),
        rate(written),
        rate(opened),
    );
}
