//! Filling a block with rows.

use std::collections::HashMap;
use std::ops::Range;

use tricord_model::codec::Writer;
use tricord_model::logs::frame;
use tricord_model::{Labels, LogRow};

use super::{Block, LEVEL_NAME, filter, header, heads, lines, minutes, templates};
use crate::Error;
use crate::columns::metadata;

/// A block is full when its rows have so many bytes of text and metadata.
pub(crate) const MAX_BYTES: usize = 1 << 20;
/// With so many bytes it is large enough to be read by itself.
const ENOUGH_BYTES: usize = MAX_BYTES / 4;
/// The same by rows.
const MAX_ROWS: usize = 16 << 10;
/// What a pair of metadata counts beside its value.
const PAIR_BYTES: usize = 8;

/// Takes rows and makes a block of them.
///
/// Rows may come in any order, and lie in the block by stream (in the order in which the streams came), time and arrival.
/// Over several blocks the order is the caller's: it brings them sorted.
#[derive(Default)]
pub struct BlockWriter {
    streams: Vec<Labels>,
    numbers: HashMap<Labels, u32, foldhash::fast::RandomState>,
    rows: Vec<Place>,
    /// Names of metadata by their numbers.
    names: Vec<String>,
    name_numbers: HashMap<String, u32, foldhash::fast::RandomState>,
    pairs: Vec<(u32, Range<usize>)>,
    /// Lines and values.
    text: String,
}

/// Where a row's parts are.
struct Place {
    stream: u32,
    time_ns: i64,
    line: Range<usize>,
    pairs: Range<usize>,
    bytes: u64,
}

/// A row of a block that is written.
pub(super) struct Row<'a> {
    pub(super) stream: u32,
    pub(super) time_ns: i64,
    pub(super) line: &'a str,
    /// Numbers of names, and values.
    pub(super) pairs: &'a [(u32, &'a str)],
    /// Bytes of text and metadata.
    pub(super) bytes: u64,
    /// The number of its level in the header, from 1; 0 where it has none.
    pub(super) level: u32,
}

impl BlockWriter {
    /// An empty block.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes a row.
    pub fn push(&mut self, stream: &Labels, row: &LogRow<'_>) {
        let stream = self.stream(stream);
        let line = self.keep(row.line);
        let first = self.pairs.len();
        // Neighbours mostly have the same names.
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
        // Neighbours are mostly of one stream.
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

    /// Whether the block should take no more rows.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes() >= MAX_BYTES || self.rows.len() >= MAX_ROWS
    }

    /// Whether the block may well end here, where what follows is hardly read together with it.
    #[must_use]
    pub fn has_enough(&self) -> bool {
        self.bytes() >= ENOUGH_BYTES
    }

    fn bytes(&self) -> usize {
        self.text.len() + self.pairs.len() * PAIR_BYTES
    }

    /// Whether there is no row.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The block; the writer is empty then.
    ///
    /// # Errors
    /// [`Error::Invalid`] where the rows are too large to be read again.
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

/// Finds the rows' levels: the label of the stream, else the metadata. Answers their names.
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
