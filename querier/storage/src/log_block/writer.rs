//! Builds log blocks from rows.

mod layout;

use std::collections::HashMap;
use std::ops::Range;

use tricord_model::codec::Writer;
use tricord_model::logs::frame;
use tricord_model::{Labels, LogRow};

use super::field_templates::{BlockFields, extract_field_templates};
use super::filter::FilterBuilder;
use super::{EncodedLogBlock, LEVEL_LABEL, header, lines, minute_counts, row_times, templates};
use crate::Error;
use crate::event_columns::frame_builder::Compression;
use crate::event_columns::metadata;

/// A block is full when its log lines and metadata reach this size.
pub(crate) const MAX_BLOCK_BYTES: usize = 1 << 20;
/// A block is also full when it has this many rows.
pub(crate) const MAX_BLOCK_ROWS: usize = 16 << 10;
/// The size that each metadata pair adds to a block, excluding its value.
const PAIR_OVERHEAD_BYTES: usize = 8;

/// Accumulates log rows and encodes them as one block.
///
/// Rows may arrive in any order. The block sorts them by stream (in order of first appearance), timestamp and
/// arrival. To get a sort order across blocks, the caller must push rows in that order.
#[derive(Default)]
pub struct LogBlockWriter {
    streams: Vec<Labels>,
    stream_ids: HashMap<Labels, u32, foldhash::fast::RandomState>,
    rows: Vec<RowOffsets>,
    /// Metadata names, indexed by name ID.
    names: Vec<String>,
    name_ids: HashMap<String, u32, foldhash::fast::RandomState>,
    pairs: Vec<(u32, Range<usize>)>,
    /// All log lines and metadata values, concatenated.
    text: String,
}

/// A buffered row. Its ranges refer to the writer's `text` and `pairs`.
struct RowOffsets {
    stream: u32,
    time_ns: i64,
    line: Range<usize>,
    pairs: Range<usize>,
    bytes: u64,
    /// The amount that the row adds to the size of a block.
    block_bytes: usize,
}

/// A row of the block that is being encoded.
pub(super) struct BlockRow<'a> {
    pub(super) stream: u32,
    pub(super) time_ns: i64,
    pub(super) line: &'a str,
    /// The name IDs and values of the row's metadata.
    pub(super) pairs: &'a [(u32, &'a str)],
    /// The size of the line and metadata, in bytes.
    pub(super) bytes: u64,
    /// The level ID in the header, starting at 1, or 0 if the row has no level.
    pub(super) level: u32,
}

impl LogBlockWriter {
    /// Creates an empty writer.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a row to the block.
    pub fn push(&mut self, stream: &Labels, row: &LogRow<'_>) {
        let stream = self.intern_stream(stream);
        self.push_to_stream(stream, row);
    }

    /// Adds a row to a stream, given the result of [`LogBlockWriter::intern_stream`].
    pub(crate) fn push_to_stream(&mut self, stream: u32, row: &LogRow<'_>) {
        let size_before = self.size_bytes();
        let line = self.append_text(row.line);
        let first = self.pairs.len();
        // Consecutive rows usually have the same metadata names, which saves a hash lookup.
        let previous_pairs = self.rows.last().map_or(0..0, |row| row.pairs.clone());
        for (index, (name, value)) in row.metadata.iter().enumerate() {
            let previous_id = self.pairs[previous_pairs.clone()].get(index).map(|(id, _)| *id);
            let previous_id = previous_id.filter(|id| self.names[*id as usize] == *name);
            let name = previous_id.unwrap_or_else(|| self.intern_name(name));
            let value = self.append_text(value);
            self.pairs.push((name, value));
        }

        let block_bytes = self.size_bytes() - size_before;
        let time_ns = row.time_ns;
        let bytes = row.bytes();
        self.rows.push(RowOffsets {
            stream,
            time_ns,
            line,
            pairs: first..self.pairs.len(),
            bytes,
            block_bytes,
        });
    }

    fn append_text(&mut self, text: &str) -> Range<usize> {
        self.text.push_str(text);
        self.text.len() - text.len()..self.text.len()
    }

    /// Returns the ID of a stream, which is valid until the writer is reset.
    pub(crate) fn intern_stream(&mut self, labels: &Labels) -> u32 {
        // Consecutive rows usually belong to the same stream.
        if let Some(last) = self.rows.last()
            && self.streams[last.stream as usize] == *labels
        {
            return last.stream;
        }
        *self.stream_ids.entry(labels.clone()).or_insert_with(|| {
            self.streams.push(labels.clone());
            self.streams.len() as u32 - 1
        })
    }

    fn intern_name(&mut self, name: &str) -> u32 {
        if let Some(id) = self.name_ids.get(name) {
            return *id;
        }
        self.names.push(name.to_owned());
        self.name_ids.insert(name.to_owned(), self.names.len() as u32 - 1);
        self.names.len() as u32 - 1
    }

    /// Returns whether the block has reached its size or row limit.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.size_bytes() >= MAX_BLOCK_BYTES || self.rows.len() >= MAX_BLOCK_ROWS
    }

    /// Returns the approximate memory usage in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.text.len() + size_of_val(self.pairs.as_slice()) + size_of_val(self.rows.as_slice())
    }

    fn size_bytes(&self) -> usize {
        self.text.len() + self.pairs.len() * PAIR_OVERHEAD_BYTES
    }

    /// Returns whether the block has no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Encodes the block and resets the writer.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the block would exceed the limits of the decoder.
    pub fn finish(&mut self) -> Result<EncodedLogBlock, Error> {
        let writer = std::mem::take(self);
        let mut rows: Vec<&RowOffsets> = writer.rows.iter().collect();
        rows.sort_by_key(|row| (row.stream, row.time_ns));

        writer.encode(&rows, Compression::Zstd)
    }

    /// Returns the metadata names that `rows` use, and their concatenated pairs with indexes into those names.
    fn collect_pairs(&self, rows: &[&RowOffsets]) -> (Vec<String>, Vec<(u32, &str)>) {
        let mut names = Vec::new();
        let mut indexes = vec![None; self.names.len()];
        let mut pairs = Vec::with_capacity(rows.iter().map(|row| row.pairs.len()).sum());

        for (id, value) in rows.iter().flat_map(|row| &self.pairs[row.pairs.clone()]) {
            let index = *indexes[*id as usize].get_or_insert_with(|| {
                names.push(self.names[*id as usize].clone());
                names.len() as u32 - 1
            });
            pairs.push((index, &self.text[value.clone()]));
        }
        (names, pairs)
    }

    /// Encodes one block. Its rows must be grouped by stream and sorted by timestamp.
    fn encode(&self, offsets: &[&RowOffsets], compression: Compression) -> Result<EncodedLogBlock, Error> {
        let (names, pairs) = self.collect_pairs(offsets);
        let bytes: usize = offsets.iter().map(|row| row.block_bytes).sum();
        let fits_read_limits = bytes < frame::MAX_BYTES / 2 && pairs.len() <= metadata::MAX_PAIRS;
        if !fits_read_limits || offsets.len() > 4 * MAX_BLOCK_ROWS {
            return Err(Error::Invalid(
                "log block is too large; finish a block as soon as it is full".to_owned(),
            ));
        }

        let mut streams = Vec::new();
        let mut rows = Vec::with_capacity(offsets.len());
        let mut first_pair = 0;
        for (stream_rows, stream) in offsets.chunk_by(|a, b| a.stream == b.stream).zip(0..) {
            streams.push(self.streams[stream_rows[0].stream as usize].clone());
            for row in stream_rows {
                let line = &self.text[row.line.clone()];
                let pairs = &pairs[first_pair..first_pair + row.pairs.len()];
                rows.push(BlockRow { stream, time_ns: row.time_ns, line, pairs, bytes: row.bytes, level: 0 });
                first_pair += pairs.len();
            }
        }
        let levels = assign_level_ids(&streams, &names, &mut rows);

        let mut block = EncodedLogBlock::default();
        header::write(&streams, &levels, &rows, compression, &mut block.header);
        row_times::write(&rows, compression, &mut block.row_times);
        minute_counts::write(&names, &rows, compression, &mut block.minute_counts);

        let fields = BlockFields::split(&rows);
        let mut extracted = extract_field_templates(&rows, &fields);
        templates::add_word_templates(&rows, &mut extracted);

        let mut encoded_lines = Vec::new();
        let mut filter = FilterBuilder::new(bytes);
        filter.add_fields(&rows, &fields);
        lines::write(&rows, &extracted, &mut filter, compression, &mut encoded_lines);
        Writer::new(&mut block.texts).bytes(&encoded_lines);

        let pairs = rows.iter().map(|row| row.pairs.iter().copied());
        metadata::write(compression, &names, pairs, &mut block.texts, &mut |_, values| {
            filter.add_metadata(values)
        });
        filter.finish(&mut block.filter);
        Ok(block)
    }
}

/// Sets each row's level ID from its stream's label or, if there is none, from its metadata. Returns the
/// level names in ID order.
fn assign_level_ids<'a>(streams: &'a [Labels], names: &[String], rows: &mut [BlockRow<'a>]) -> Vec<&'a str> {
    let labels: Vec<Option<&str>> = streams.iter().map(|labels| labels.get(LEVEL_LABEL)).collect();
    let level_name_id = names.iter().position(|name| name == LEVEL_LABEL);
    let (mut levels, mut level_ids): (Vec<&str>, HashMap<&str, u32>) = Default::default();
    for row in rows {
        let metadata =
            || row.pairs.iter().find(|(id, _)| Some(*id as usize) == level_name_id).map(|(_, value)| *value);
        if let Some(level) = labels[row.stream as usize].or_else(metadata) {
            row.level = *level_ids.entry(level).or_insert_with(|| {
                levels.push(level);
                levels.len() as u32
            });
        }
    }
    levels
}
