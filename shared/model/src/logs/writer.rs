//! Writer for log chunks. The ingester runs it for every log line, so it copies each string once and leaves
//! deduplication mostly to zstd.
//!
//! A chunk is the version byte `1` followed by four frames:
//!
//! 1. The header. It has the streams (a count, then for each: labels, varints of rows and bytes, the earliest
//!    timestamp as a zigzag varint, the varint distance to the latest one, and an 8-byte hash), the
//!    run-length encoded stream of each row (a count, then pairs of stream index and row count), the
//!    timestamp unit (one byte, a power of 1,000), and the delta-encoded timestamps.
//! 2. The layout. It has the shapes, which are the distinct lists of metadata names (a count, then for each:
//!    a count and the names), followed by three length-prefixed arrays: the line lengths, the shape of each
//!    row, and the metadata value lengths plus one. A 0 in the last array repeats the previous value of that
//!    shape and name.
//! 3. The concatenated metadata values.
//! 4. The concatenated lines.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed, xxh3_128, xxh3_128_with_seed};

use super::{LogRow, frame};
use crate::Labels;
use crate::codec::Writer;

pub(super) const VERSION: u8 = 1;
/// A low level, to keep the ingester's CPU use down.
const ZSTD_LEVEL: i32 = 1;
/// SDKs often send only a few records at a time. For a smaller frame, zstd's fixed cost outweighs the saving.
const MIN_COMPRESSED_BYTES: usize = 1 << 10;
/// The buffers start with space for a few records, because growing them dominates the cost of a small chunk.
const INITIAL_CAPACITY_BYTES: usize = 1 << 10;
/// Approximate memory of a shape's column, excluding its name.
const COLUMN_OVERHEAD_BYTES: usize = 48;

fn write_frame(content: &[u8], out: &mut Vec<u8>) {
    match content.len() {
        ..MIN_COMPRESSED_BYTES => frame::write_uncompressed(content, out),
        _ => frame::write(ZSTD_LEVEL, content, out),
    }
}

/// Encodes the log records of one tenant for one shard as a chunk.
///
/// A chunk should hold at most a few MiB. A chunk with more than [`frame::MAX_BYTES`] of text cannot be read
/// back.
#[derive(Default)]
pub struct LogsWriter {
    streams: Vec<StreamState>,
    /// Total size of the streams' encoded labels.
    label_bytes: usize,
    /// Index in `streams` by encoded labels.
    stream_indexes: HashMap<Vec<u8>, u32, foldhash::fast::RandomState>,
    /// Hashes of the records added with [`Self::push_distinct`] and [`Self::push_with_hash`].
    seen: HashSet<u128, foldhash::fast::RandomState>,
    /// Runs of consecutive rows of one stream, as `(stream index, row count)`.
    runs: Vec<(u32, u64)>,
    times: Vec<i64>,
    shapes: ShapeInterner,
    line_lens: Vec<u8>,
    row_shapes: Vec<u8>,
    value_lens: Vec<u8>,
    values: Vec<u8>,
    lines: Vec<u8>,
    scratch: Vec<u8>,
}

/// Running summary of one stream's rows.
struct StreamState {
    labels: Vec<u8>,
    labels_hash: u64,
    rows: u64,
    bytes: u64,
    min_ns: i64,
    max_ns: i64,
    hash: u64,
}

impl LogsWriter {
    /// Creates an empty writer.
    #[must_use]
    pub fn new() -> Self {
        let buffer = || Vec::with_capacity(INITIAL_CAPACITY_BYTES);
        Self { value_lens: buffer(), values: buffer(), lines: buffer(), scratch: buffer(), ..Self::default() }
    }

    /// Appends a record to the stream with these labels, which must be sorted by name and have no empty
    /// values.
    pub fn push(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) {
        let (stream_index, hash) = self.hash_record(stream, row);
        self.append(stream_index, hash, row);
    }

    /// Like [`Self::push`], but skips the record if this method already added one with the same stream,
    /// timestamp, line and metadata.
    pub fn push_distinct(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) {
        let (stream_index, hash) = self.hash_record(stream, row);
        if self.seen.insert(hash) {
            self.append(stream_index, hash, row);
        }
    }

    /// Like [`Self::push_distinct`], but `hash` identifies the record instead of its content. It becomes part of
    /// the stream's stored hash.
    pub fn push_with_hash(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>, hash: u128) {
        if self.seen.insert(hash) {
            let stream_index = self.intern_stream(stream);
            self.append(stream_index, hash, row);
        }
    }

    /// Returns the index of the record's stream and the record's hash.
    fn hash_record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> (u32, u128) {
        let stream_index = self.intern_stream(stream);
        (stream_index, row_hash(self.streams[stream_index as usize].labels_hash, row, &mut self.scratch))
    }

    fn append(&mut self, stream_index: u32, hash: u128, row: &LogRow<'_>) {
        let stream = &mut self.streams[stream_index as usize];
        stream.rows += 1;
        stream.bytes += row.bytes();
        (stream.min_ns, stream.max_ns) = (stream.min_ns.min(row.time_ns), stream.max_ns.max(row.time_ns));
        // Summing the row hashes makes the stream hash independent of row order.
        stream.hash = stream.hash.wrapping_add(hash as u64);
        match self.runs.last_mut() {
            Some((last, rows)) if *last == stream_index => *rows += 1,
            _ => self.runs.push((stream_index, 1)),
        }
        self.times.push(row.time_ns);
        Writer::new(&mut self.line_lens).u64(row.line.len() as u64);
        self.lines.extend_from_slice(row.line.as_bytes());
        self.push_metadata(row.metadata);
    }

    fn intern_stream(&mut self, pairs: &[(&str, &str)]) -> u32 {
        self.scratch.clear();
        Labels::encode_pairs(pairs.iter().copied(), &mut Writer::new(&mut self.scratch));
        // Consecutive rows usually belong to the same stream.
        if let Some((last, _)) = self.runs.last()
            && self.streams[*last as usize].labels == self.scratch
        {
            return *last;
        }
        if let Some(stream_index) = self.stream_indexes.get(&self.scratch) {
            return *stream_index;
        }
        let stream_index = self.streams.len() as u32;
        self.label_bytes += self.scratch.len();
        self.stream_indexes.insert(self.scratch.clone(), stream_index);
        self.streams.push(StreamState {
            labels: self.scratch.clone(),
            labels_hash: xxh3_64(&self.scratch),
            rows: 0,
            bytes: 0,
            min_ns: i64::MAX,
            max_ns: i64::MIN,
            hash: 0,
        });
        stream_index
    }

    fn push_metadata(&mut self, metadata: &[(&str, &str)]) {
        let shape = self.shapes.intern(metadata);
        Writer::new(&mut self.row_shapes).u64(shape as u64);
        let lens = &mut Writer::new(&mut self.value_lens);
        for ((_, value), column) in metadata.iter().zip(&mut self.shapes.shapes[shape].columns) {
            let value = value.as_bytes();
            if column.last_value.is_some_and(|(from, to)| self.values[from..to] == *value) {
                lens.u64(0);
                continue;
            }
            lens.u64(value.len() as u64 + 1);
            column.last_value = Some((self.values.len(), self.values.len() + value.len()));
            self.values.extend_from_slice(value);
        }
    }

    /// Overrides a stream's hash, to preserve it when a chunk is re-encoded.
    pub(super) fn set_hash(&mut self, stream: &[(&str, &str)], hash: u64) {
        let stream_index = self.intern_stream(stream);
        self.streams[stream_index as usize].hash = hash;
    }

    /// Mixes `salt` into the hash of every stream, so that a shard treats equal records as a retry only if
    /// they also have the same salt. Call it after the last record.
    pub fn salt_hashes(&mut self, salt: u64) {
        for stream in &mut self.streams {
            stream.hash = xxh3_64_with_seed(&stream.hash.to_le_bytes(), salt);
        }
    }

    /// Returns the approximate size of the buffered data before compression.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let columns = [&self.line_lens, &self.row_shapes, &self.value_lens, &self.values, &self.lines];
        columns.iter().map(|column| column.len()).sum::<usize>()
            + self.times.len() * 8
            + self.label_bytes
            + self.shapes.bytes
    }

    /// Returns the number of rows.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.times.len()
    }

    /// Returns whether no rows have been added.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    /// Compresses the rows and returns the encoded chunk.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.lines.len() / 4 + INITIAL_CAPACITY_BYTES);
        out.push(VERSION);
        write_frame(&self.encode_header(), &mut out);
        let mut layout =
            Vec::with_capacity(self.line_lens.len() * 2 + self.value_lens.len() + INITIAL_CAPACITY_BYTES);
        let writer = &mut Writer::new(&mut layout);
        self.shapes.write(writer);
        writer.bytes(&self.line_lens);
        writer.bytes(&self.row_shapes);
        writer.bytes(&self.value_lens);
        write_frame(&layout, &mut out);
        write_frame(&self.values, &mut out);
        write_frame(&self.lines, &mut out);
        out
    }

    fn encode_header(&self) -> Vec<u8> {
        let mut header =
            Vec::with_capacity(self.times.len() * 5 + self.streams.len() * 128 + INITIAL_CAPACITY_BYTES);
        let writer = &mut Writer::new(&mut header);
        writer.u64(self.streams.len() as u64);
        for stream in &self.streams {
            writer.raw(&stream.labels);
            writer.u64(stream.rows);
            writer.u64(stream.bytes);
            writer.i64(stream.min_ns);
            writer.u64(stream.max_ns.wrapping_sub(stream.min_ns) as u64);
            writer.raw(&stream.hash.to_le_bytes());
        }
        writer.u64(self.runs.len() as u64);
        for (stream, rows) in &self.runs {
            writer.u64(u64::from(*stream));
            writer.u64(*rows);
        }
        let power = timestamp_unit_power(&self.times);
        writer.u8(power);
        let (unit, mut previous) = (1000i64.pow(u32::from(power)), 0i64);
        for time in &self.times {
            let time = time / unit;
            writer.i64(time.wrapping_sub(previous));
            previous = time;
        }
        header
    }
}

/// Returns the largest `n` up to 3 (seconds) such that all timestamps are multiples of `1000^n`.
fn timestamp_unit_power(times: &[i64]) -> u8 {
    let mut power = 3;
    for time in times {
        while power > 0 && time % 1000i64.pow(power) != 0 {
            power -= 1;
        }
        if power == 0 {
            break;
        }
    }
    power as u8
}

/// Hashes a record and its stream's labels. The result does not depend on the chunk that contains the record.
fn row_hash(labels_hash: u64, row: &LogRow<'_>, scratch: &mut Vec<u8>) -> u128 {
    // Multiplying by a large odd constant spreads nearby timestamps over all bits.
    let seed = labels_hash.wrapping_add((row.time_ns as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let line = xxh3_128_with_seed(row.line.as_bytes(), seed);
    if row.metadata.is_empty() {
        return line;
    }
    scratch.clear();
    let writer = &mut Writer::new(scratch);
    writer.u128(line);
    Labels::encode_pairs(row.metadata.iter().copied(), writer);
    xxh3_128(scratch)
}

/// Assigns an index to each distinct list of metadata names.
#[derive(Default)]
struct ShapeInterner {
    shapes: Vec<MetadataShape>,
    /// Index in `shapes` by the concatenated, length-prefixed names.
    indexes: HashMap<Vec<u8>, usize, foldhash::fast::RandomState>,
    /// Shape of the previous row.
    last_index: usize,
    /// Memory that the names of all shapes use.
    bytes: usize,
}

struct MetadataShape {
    /// The concatenated, length-prefixed names.
    names: Vec<u8>,
    columns: Vec<ShapeColumn>,
}

struct ShapeColumn {
    /// The byte range of the name in [`MetadataShape::names`].
    name: Range<usize>,
    /// The byte range of the most recent value.
    last_value: Option<(usize, usize)>,
}

impl MetadataShape {
    fn new(metadata: &[(&str, &str)]) -> Self {
        let mut names = Vec::with_capacity(metadata.iter().map(|(name, _)| name.len() + 1).sum());
        let mut columns = Vec::with_capacity(metadata.len());
        for (name, _) in metadata {
            Writer::new(&mut names).str(name);
            columns.push(ShapeColumn { name: names.len() - name.len()..names.len(), last_value: None });
        }

        Self { names, columns }
    }

    fn has_names(&self, metadata: &[(&str, &str)]) -> bool {
        let names = self.columns.iter().map(|column| &self.names[column.name.clone()]);
        names.eq(metadata.iter().map(|(name, _)| name.as_bytes()))
    }
}

impl ShapeInterner {
    fn intern(&mut self, metadata: &[(&str, &str)]) -> usize {
        if self.shapes.get(self.last_index).is_some_and(|last| last.has_names(metadata)) {
            return self.last_index;
        }

        let shape = MetadataShape::new(metadata);
        self.last_index = self.indexes.get(&shape.names).copied().unwrap_or(self.shapes.len());
        if self.last_index == self.shapes.len() {
            // Each name is stored twice: in the key and in the shape.
            self.bytes +=
                metadata.iter().map(|(name, _)| 2 * name.len() + COLUMN_OVERHEAD_BYTES).sum::<usize>();
            self.indexes.insert(shape.names.clone(), self.last_index);
            self.shapes.push(shape);
        }
        self.last_index
    }

    fn write(&self, writer: &mut Writer<'_>) {
        writer.u64(self.shapes.len() as u64);
        for shape in &self.shapes {
            writer.u64(shape.columns.len() as u64);
            writer.raw(&shape.names);
        }
    }
}
