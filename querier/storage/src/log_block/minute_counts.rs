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

use super::header::{BlockHeader, read_single_frame};
use super::writer::BlockRow;
use crate::Error;
use crate::event_columns::frame_builder::{Compression, FrameBuilder};

const VERSION: u8 = 1;
/// One minute in nanoseconds. A minute includes its end and excludes its start.
pub const MINUTE_NS: i64 = 60_000_000_000;
/// Blocks with more distinct levels get no counts, because such values are unlikely to be used for grouping.
const MAX_LEVELS: usize = 64;
/// Blocks with more metadata names get no counts, which would store every name a second time.
const MAX_NAMES: usize = 4096;
/// The minimum average number of rows per count. With fewer, reading the rows is just as fast.
const MIN_ROWS_PER_COUNT: usize = 3;
/// Counts up to this size are stored uncompressed, because a volume query over a day reads the counts of
/// every block.
const MAX_UNCOMPRESSED_BYTES: usize = 1 << 10;

/// Returns whether metadata with this name specifies a log level.
fn is_level_name(name: &str) -> bool {
    name == DETECTED_LEVEL || LEVEL_NAMES.contains(&name)
}

/// The number of records for one stream, minute and level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MinuteCount {
    /// The end of the minute, in nanoseconds since the Unix epoch.
    pub end_ns: i64,
    /// The index into [`MinuteCounts::levels`].
    pub level: usize,
    /// The number of records.
    pub records: u64,
}

/// The record counts of a block by stream, minute and level.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MinuteCounts {
    /// The distinct levels, each as the metadata pairs that specify it.
    pub levels: Vec<Vec<(String, String)>>,
    /// The names of all metadata that does not specify a level.
    pub other_names: Vec<String>,
    /// The counts of all streams, concatenated. `ends` has the end offset for each stream.
    counts: Vec<MinuteCount>,
    ends: Vec<usize>,
}

impl MinuteCounts {
    /// Decodes the counts of the block with this header.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the data is corrupt or belongs to another block.
    pub fn read(header: &BlockHeader, bytes: &[u8]) -> Result<Self, Error> {
        let content = read_single_frame(bytes, VERSION)?;
        let input = &mut Reader::new(&content);

        let mut decoded = Self::default();
        for _ in 0..input.count(1)? {
            let pair =
                |input: &mut Reader<'_>| Ok::<_, Error>((input.str()?.to_owned(), input.str()?.to_owned()));
            let count = input.count(2)?;
            decoded.levels.push((0..count).map(|_| pair(input)).collect::<Result<_, _>>()?);
        }

        for _ in &header.streams {
            let count = input.count(3)?;
            let mut minute = 0i64;
            decoded.counts.reserve(count);
            for _ in 0..count {
                minute = minute.wrapping_add(input.i64()?);
                let level = input.u32()? as usize;
                let records = input.u64()?;
                if level >= decoded.levels.len() {
                    return Err(Error::corrupt("log block minute counts have an unknown level index"));
                }
                decoded.counts.push(MinuteCount { end_ns: minute.wrapping_mul(MINUTE_NS), level, records });
            }
            decoded.ends.push(decoded.counts.len());
        }

        let names = (0..input.count(1)?).map(|_| input.str().map(str::to_owned));
        decoded.other_names = names.collect::<Result<_, _>>()?;

        if input.is_empty() {
            Ok(decoded)
        } else {
            Err(Error::corrupt("log block minute counts have trailing bytes"))
        }
    }

    /// Returns the approximate memory usage in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let levels = self.levels.iter().flatten().map(|(name, value)| name.len() + value.len());
        let string_bytes: usize =
            levels.chain(self.other_names.iter().map(String::len)).map(|bytes| bytes + 48).sum();
        size_of::<Self>() + string_bytes + size_of_val(&self.counts[..]) + size_of_val(&self.ends[..])
    }

    /// Returns the sum of all counts.
    #[must_use]
    pub fn total_records(&self) -> u64 {
        self.counts.iter().map(|minute| minute.records).sum()
    }

    /// Returns the counts of the stream with this index in the header.
    ///
    /// # Panics
    /// Panics if `stream` is out of range.
    #[must_use]
    pub fn for_stream(&self, stream: usize) -> &[MinuteCount] {
        let start = stream.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.counts[start..self.ends[stream]]
    }
}

/// Returns a timestamp in minutes since the Unix epoch, rounded up.
fn minute_index(time_ns: i64) -> i64 {
    time_ns.div_euclid(MINUTE_NS) + i64::from(time_ns.rem_euclid(MINUTE_NS) != 0)
}

/// Appends the counts for sorted rows, or nothing if there are too many names or levels, or too few rows per count.
pub(super) fn write(names: &[String], rows: &[BlockRow<'_>], compression: Compression, out: &mut Vec<u8>) {
    if names.len() > MAX_NAMES {
        return;
    }

    // An uncompressed block is so small that opening it costs more than reading its rows.
    let max_entries =
        if compression == Compression::None { rows.len() } else { rows.len() / MIN_ROWS_PER_COUNT };
    let Some(counts) = encode_counts(names, rows, max_entries) else { return };

    out.push(VERSION);
    if counts.bytes.len() <= MAX_UNCOMPRESSED_BYTES {
        frame::write_uncompressed(&counts.bytes, out)
    } else {
        counts.write(out)
    }
}

/// The name indexes and values of the metadata that specifies a row's level.
type LevelPairs<'a> = Vec<(u32, &'a str)>;

fn encode_counts(names: &[String], rows: &[BlockRow<'_>], max_entries: usize) -> Option<FrameBuilder> {
    let is_level: Vec<bool> = names.iter().map(|name| is_level_name(name)).collect();
    let (mut levels, mut level_ids): (Vec<LevelPairs<'_>>, HashMap<LevelPairs<'_>, u64>) = Default::default();
    let mut streams = FrameBuilder::default();
    let mut entry_count = 0;

    for stream_rows in rows.chunk_by(|a, b| a.stream == b.stream) {
        let mut minutes: BTreeMap<(i64, u64), u64> = BTreeMap::new();
        let mut last: Option<(LevelPairs<'_>, u64)> = None;
        for row in stream_rows {
            let pairs = || row.pairs.iter().filter(|(name, _)| is_level[*name as usize]).copied();
            let level_id = match &last {
                Some((level, level_id)) if pairs().eq(level.iter().copied()) => *level_id,
                _ => {
                    let level: LevelPairs<'_> = pairs().collect();
                    let level_id = *level_ids.entry(level.clone()).or_insert_with(|| {
                        levels.push(level.clone());
                        levels.len() as u64 - 1
                    });
                    last = Some((level, level_id));
                    level_id
                }
            };
            *minutes.entry((minute_index(row.time_ns), level_id)).or_default() += 1;
        }

        entry_count += minutes.len();
        if levels.len() > MAX_LEVELS || entry_count > max_entries {
            return None;
        }

        let writer = &mut streams.writer();
        writer.u64(minutes.len() as u64);
        let mut previous = 0;
        for ((minute, level), records) in minutes {
            writer.i64(minute - previous);
            writer.u64(level);
            writer.u64(records);
            previous = minute;
        }
    }

    let mut content = FrameBuilder::default();
    let writer = &mut content.writer();
    writer.u64(levels.len() as u64);
    for level in &levels {
        writer.u64(level.len() as u64);
        for (name, value) in level {
            writer.str(&names[*name as usize]);
            writer.str(value);
        }
    }
    writer.raw(&streams.bytes);

    let other_names: Vec<_> = names.iter().filter(|name| !is_level_name(name)).collect();
    let writer = &mut content.writer();
    writer.u64(other_names.len() as u64);
    other_names.iter().for_each(|name| writer.str(name));
    Some(content)
}
