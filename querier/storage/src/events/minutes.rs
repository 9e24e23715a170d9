//! Record counts of a log block by stream, minute and level. Most log volume queries need nothing else.
//!
//! Layout: version `1` and a frame with:
//!
//! 1. the number of levels, and for each level the metadata pairs that specify it (count, names and values);
//! 2. for each stream, the number of entries, and for each entry the zigzag delta of its minute from the
//!    previous entry, its level index and its record count;
//! 3. the names of all other metadata (count, strings).
//!
//! The part is omitted if reading the rows would be just as fast.

use std::collections::{BTreeMap, HashMap};

use tricord_model::codec::Reader;
use tricord_model::logs::frame;
use tricord_model::logs::{DETECTED_LEVEL, LEVEL_NAMES};

use super::header::{Header, read_part};
use super::writer::Row;
use crate::Error;
use crate::columns::frame_builder::FrameBuilder;

const VERSION: u8 = 1;
/// One minute in nanoseconds. A minute includes its end and excludes its start.
pub const MINUTE_NS: i64 = 60_000_000_000;
/// Blocks with more distinct levels get no counts, because such values are unlikely to be used for grouping.
const MAX_LEVELS: usize = 64;
/// The minimum average number of rows per count. With fewer, reading the rows is just as fast.
const MIN_ROWS: usize = 3;
/// Counts up to this size are stored uncompressed, because a volume query over a day reads the counts of
/// every block.
const PLAIN_BYTES: usize = 1 << 10;

/// Returns whether metadata with this name specifies a log level.
fn is_level(name: &str) -> bool {
    name == DETECTED_LEVEL || LEVEL_NAMES.contains(&name)
}

/// The number of records for one stream, minute and level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Minute {
    /// The end of the minute, in nanoseconds since the Unix epoch.
    pub end_ns: i64,
    /// The index into [`MinuteCounts::levels`].
    pub level: usize,
    /// The number of records.
    pub records: u64,
}

/// The record counts of a block by stream, minute and level.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Minutes {
    /// The distinct levels, each as the metadata pairs that specify it.
    pub levels: Vec<Vec<(String, String)>>,
    /// The names of all metadata that does not specify a level.
    pub others: Vec<String>,
    /// The counts of all streams, concatenated. `ends` has the end offset for each stream.
    minutes: Vec<Minute>,
    ends: Vec<usize>,
}

impl Minutes {
    /// Decodes the counts of the block with this header.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the data is corrupt or belongs to another block.
    pub fn read(header: &Header, bytes: &[u8]) -> Result<Self, Error> {
        let content = read_part(bytes, VERSION)?;
        let (input, mut minutes) = (&mut Reader::new(&content), Self::default());
        for _ in 0..input.count(1)? {
            let pair =
                |input: &mut Reader<'_>| Ok::<_, Error>((input.str()?.to_owned(), input.str()?.to_owned()));
            let count = input.count(2)?;
            minutes.levels.push((0..count).map(|_| pair(input)).collect::<Result<_, _>>()?);
        }
        for _ in &header.streams {
            let (count, mut minute) = (input.count(3)?, 0i64);
            minutes.minutes.reserve(count);
            for _ in 0..count {
                minute = minute.wrapping_add(input.i64()?);
                let (level, records) = (input.u32()? as usize, input.u64()?);
                if level >= minutes.levels.len() {
                    return Err(Error::corrupt("a block counts an unknown level"));
                }
                minutes.minutes.push(Minute { end_ns: minute.wrapping_mul(MINUTE_NS), level, records });
            }
            minutes.ends.push(minutes.minutes.len());
        }
        let names = (0..input.count(1)?).map(|_| input.str().map(str::to_owned));
        minutes.others = names.collect::<Result<_, _>>()?;
        if input.is_empty() { Ok(minutes) } else { Err(Error::corrupt("a block's counts go on")) }
    }

    /// Returns the approximate memory usage in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let levels = self.levels.iter().flatten().map(|(name, value)| name.len() + value.len());
        let texts: usize = levels.chain(self.others.iter().map(String::len)).map(|bytes| bytes + 48).sum();
        size_of::<Self>() + texts + size_of_val(&self.minutes[..]) + size_of_val(&self.ends[..])
    }

    /// Returns the sum of all counts.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.minutes.iter().map(|minute| minute.records).sum()
    }

    /// Returns the counts of the stream with this index in the header.
    ///
    /// # Panics
    /// Panics if `stream` is out of range.
    #[must_use]
    pub fn of(&self, stream: usize) -> &[Minute] {
        let start = stream.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.minutes[start..self.ends[stream]]
    }
}

/// Returns a timestamp in minutes since the Unix epoch, rounded up.
fn minute(time_ns: i64) -> i64 {
    time_ns.div_euclid(MINUTE_NS) + i64::from(time_ns.rem_euclid(MINUTE_NS) != 0)
}

/// Appends the counts for sorted rows, or nothing if there are too many levels or too few rows per count.
pub(super) fn write(names: &[String], rows: &[Row<'_>], out: &mut Vec<u8>) {
    let Some(counts) = count(names, rows) else { return };
    out.push(VERSION);
    if counts.bytes.len() <= PLAIN_BYTES { frame::write_plain(&counts.bytes, out) } else { counts.write(out) }
}

/// The name indexes and values of the metadata that specifies a row's level.
type Level<'a> = Vec<(u32, &'a str)>;

fn count(names: &[String], rows: &[Row<'_>]) -> Option<FrameBuilder> {
    let says_level: Vec<bool> = names.iter().map(|name| is_level(name)).collect();
    let (mut levels, mut numbers): (Vec<Level<'_>>, HashMap<Level<'_>, u64>) = Default::default();
    let (mut streams, mut counts) = (FrameBuilder::default(), 0);
    for of in rows.chunk_by(|a, b| a.stream == b.stream) {
        let mut minutes: BTreeMap<(i64, u64), u64> = BTreeMap::new();
        let mut last: Option<(Level<'_>, u64)> = None;
        for row in of {
            let pairs = || row.pairs.iter().filter(|(name, _)| says_level[*name as usize]).copied();
            let number = match &last {
                Some((level, number)) if pairs().eq(level.iter().copied()) => *number,
                _ => {
                    let level: Level<'_> = pairs().collect();
                    let number = *numbers.entry(level.clone()).or_insert_with(|| {
                        levels.push(level.clone());
                        levels.len() as u64 - 1
                    });
                    last = Some((level, number));
                    number
                }
            };
            *minutes.entry((minute(row.time_ns), number)).or_default() += 1;
        }
        counts += minutes.len();
        if levels.len() > MAX_LEVELS || counts * MIN_ROWS > rows.len() {
            return None;
        }
        let to = &mut streams.writer();
        to.u64(minutes.len() as u64);
        let mut before = 0;
        for ((minute, level), records) in minutes {
            to.i64(minute - before);
            to.u64(level);
            to.u64(records);
            before = minute;
        }
    }
    let mut content = FrameBuilder::default();
    let to = &mut content.writer();
    to.u64(levels.len() as u64);
    for level in &levels {
        to.u64(level.len() as u64);
        for (name, value) in level {
            to.str(&names[*name as usize]);
            to.str(value);
        }
    }
    to.raw(&streams.bytes);
    let others: Vec<_> = names.iter().filter(|name| !is_level(name)).collect();
    let to = &mut content.writer();
    to.u64(others.len() as u64);
    others.iter().for_each(|name| to.str(name));
    Some(content)
}
