//! Builds a log block from rows.

use std::collections::HashMap;
use std::ops::Range;

use tricord_model::codec::Writer;
use tricord_model::logs::frame;
use tricord_model::{Labels, LogRow};

use super::{Block, LEVEL_NAME, filter, header, heads, lines, minutes, templates};
use crate::Error;
use crate::columns::metadata;

/// A block is full when its log lines and metadata reach this size.
pub(crate) const MAX_BYTES: usize = 1 << 20;
/// A block of this size is large enough to be worth a separate read, so it may end early.
const ENOUGH_BYTES: usize = MAX_BYTES / 4;
/// A block is also full when it has this many rows.
const MAX_ROWS: usize = 16 << 10;
/// The size that each metadata pair adds to a block, excluding its value.
const PAIR_BYTES: usize = 8;

/// Accumulates log rows and encodes them as one block.
///
/// Rows may arrive in any order. The block sorts them by stream (in order of first appearance), timestamp and
/// arrival. The order across blocks is up to the caller, which must push rows in sorted order if it needs
/// one.
#[derive(Default)]
pub struct BlockWriter {
    streams: Vec<Labels>,
    numbers: HashMap<Labels, u32, foldhash::fast::RandomState>,
    rows: Vec<Place>,
    /// Metadata names, indexed by name ID.
    names: Vec<String>,
    name_numbers: HashMap<String, u32, foldhash::fast::RandomState>,
    pairs: Vec<(u32, Range<usize>)>,
    /// All log lines and metadata values, concatenated.
    text: String,
}

/// A buffered row. Its ranges refer to the writer's `text` and `pairs`.
struct Place {
    stream: u32,
    time_ns: i64,
    line: Range<usize>,
    pairs: Range<usize>,
    bytes: u64,
}

/// A row of the block that is being encoded.
pub(super) struct Row<'a> {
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

impl BlockWriter {
    /// Creates an empty writer.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a row to the block.
    pub fn push(&mut self, stream: &Labels, row: &LogRow<'_>) {
        let stream = self.stream(stream);
        let line = self.keep(row.line);
        let first = self.pairs.len();
        // Consecutive rows usually have the same metadata names, which saves a hash lookup.
        let before = self.rows.last().map_or(0..0, |row| row.pairs.clone());
        for (at, (name, value)) in row.metadata.iter().enumerate() {
            let known = self.pairs[before.clone()].get(at).map(|(number, _)| *number);
            let known = known.filter(|number| self.names[*number as usize] == *name);
            let name = known.unwrap_or_else(|| self.name(name));
            let value = self.keep(value);
            self.pairs.push((name, value));
        }
        let (time_ns, bytes) = (row.time_ns, row.bytes());
        self.rows.push(Place { stream, time_ns, line, pairs: first..self.pairs.len(), bytes });
    }

    fn keep(&mut self, text: &str) -> Range<usize> {
        self.text.push_str(text);
        self.text.len() - text.len()..self.text.len()
    }

    fn stream(&mut self, labels: &Labels) -> u32 {
        // Consecutive rows usually belong to the same stream.
        if let Some(last) = self.rows.last()
            && self.streams[last.stream as usize] == *labels
        {
            return last.stream;
        }
        *self.numbers.entry(labels.clone()).or_insert_with(|| {
            self.streams.push(labels.clone());
            self.streams.len() as u32 - 1
        })
    }

    fn name(&mut self, name: &str) -> u32 {
        if let Some(number) = self.name_numbers.get(name) {
            return *number;
        }
        self.names.push(name.to_owned());
        self.name_numbers.insert(name.to_owned(), self.names.len() as u32 - 1);
        self.names.len() as u32 - 1
    }

    /// Returns whether the block has reached its size or row limit.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes() >= MAX_BYTES || self.rows.len() >= MAX_ROWS
    }

    /// Returns whether the block is large enough to end early. The caller ends it if the following rows are
    /// unlikely to be read together with it.
    #[must_use]
    pub fn has_enough(&self) -> bool {
        self.bytes() >= ENOUGH_BYTES
    }

    fn bytes(&self) -> usize {
        self.text.len() + self.pairs.len() * PAIR_BYTES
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
    pub fn finish(&mut self) -> Result<Block, Error> {
        let Self { streams, mut rows, names, pairs, text, .. } = std::mem::take(self);
        let is_read_again = text.len() < frame::MAX_BYTES / 2 && pairs.len() <= metadata::MAX_PAIRS;
        if !is_read_again || rows.len() > 4 * MAX_ROWS {
            return Err(Error::Invalid("a block of logs is too large: end it when it is full".to_owned()));
        }
        rows.sort_by_key(|row| (row.stream, row.time_ns));
        let pairs: Vec<_> = pairs.into_iter().map(|(name, value)| (name, &text[value])).collect();
        let row = |place: &Place| Row {
            stream: place.stream,
            time_ns: place.time_ns,
            line: &text[place.line.clone()],
            pairs: &pairs[place.pairs.clone()],
            bytes: place.bytes,
            level: 0,
        };
        let mut rows: Vec<Row<'_>> = rows.iter().map(row).collect();
        let levels = number_levels(&streams, &names, &mut rows);
        let mut block = Block::default();
        header::write(&streams, &levels, &rows, &mut block.header);
        heads::write(&rows, &mut block.heads);
        minutes::write(&names, &rows, &mut block.minutes);
        let (found, mut part) = (templates::find(&rows), Vec::new());
        lines::write(&rows, &found, &mut part);
        Writer::new(&mut block.texts).bytes(&part);
        let pairs: Vec<&[(u32, &str)]> = rows.iter().map(|row| row.pairs).collect();
        metadata::write(&names, &pairs, &mut block.texts, &mut |_, _| {});
        filter::write(&rows, &found, &mut block.filter);
        Ok(block)
    }
}

/// Sets each row's level ID from its stream's label or, if there is none, from its metadata. Returns the
/// level names in ID order.
fn number_levels<'a>(streams: &'a [Labels], names: &[String], rows: &mut [Row<'a>]) -> Vec<&'a str> {
    let labels: Vec<Option<&str>> = streams.iter().map(|labels| labels.get(LEVEL_NAME)).collect();
    let name = names.iter().position(|name| name == LEVEL_NAME);
    let (mut levels, mut numbers): (Vec<&str>, HashMap<&str, u32>) = Default::default();
    for row in rows {
        let metadata =
            || row.pairs.iter().find(|(of, _)| Some(*of as usize) == name).map(|(_, value)| *value);
        if let Some(level) = labels[row.stream as usize].or_else(metadata) {
            row.level = *numbers.entry(level).or_insert_with(|| {
                levels.push(level);
                levels.len() as u32
            });
        }
    }
    levels
}
