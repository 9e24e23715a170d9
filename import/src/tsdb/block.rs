//! Reads the samples of one block, without those that its tombstones delete.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use tricord_model::FloatHistogram;
use tricord_model::codec::Reader;
use tricord_remote_read::chunk::{self, SampleSink};

use super::file::BufferedFile;
use super::index::IndexReader;
use super::meta::BlockMeta;
use crate::batcher::RequestBatcher;
use crate::error::Error;
use crate::filter::SeriesFilter;

const SEGMENT_MAGIC: u32 = 0x85BD_40DD;
const TOMBSTONES_MAGIC: u32 = 0x0130_BA30;
/// The magic number and the version.
const TOMBSTONES_HEADER_BYTES: u64 = 5;
const MAX_TOMBSTONES_BYTES: u64 = 256 << 20;
/// Covers nearly every float chunk, whose size is unknown until its first bytes are read.
const MIN_READ_AHEAD_BYTES: u64 = 2 << 10;
const MAX_READ_AHEAD_BYTES: u64 = 1 << 20;

/// The deleted time ranges of each series ID.
type Tombstones = HashMap<u64, Vec<RangeInclusive<i64>>>;

pub(super) struct BlockReader {
    index: IndexReader,
    tombstones: Tombstones,
    segments: ChunkSegments,
}

/// The files in `chunks/`. Series are read in file order, so only one file is open.
struct ChunkSegments {
    dir: PathBuf,
    current: Option<(u64, BufferedFile)>,
}

impl BlockReader {
    pub(super) fn open(dir: &Path) -> Result<Self, Error> {
        Ok(Self {
            index: IndexReader::open(&dir.join("index")).map_err(|error| error.at("index"))?,
            tombstones: read_tombstones(&dir.join("tombstones")).map_err(|error| error.at("tombstones"))?,
            segments: ChunkSegments { dir: dir.join("chunks"), current: None },
        })
    }

    pub(super) fn series_count(&self) -> usize {
        self.index.series_count()
    }

    /// Returns whether `filter` selects any series of the block.
    pub(super) fn has_match(&mut self, meta: &BlockMeta, filter: &SeriesFilter) -> Result<bool, Error> {
        let all_time = i64::MIN..=i64::MAX;
        for index in 0..self.series_count() {
            let series = self.index.read_series(index, &all_time).map_err(|error| error.at("index"))?;
            if !series.chunks.is_empty()
                && meta.with_series(&series.labels, |labels, _| filter.is_match(labels))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Passes the chunks of series number `index` that overlap `range` to the batcher.
    pub(super) fn read_series(
        &mut self,
        index: usize,
        range: &RangeInclusive<i64>,
        meta: &BlockMeta,
        batcher: &mut RequestBatcher,
    ) -> Result<(), Error> {
        let series = self.index.read_series(index, range).map_err(|error| error.at("index"))?;
        let Some(&last) = series.chunks.last() else { return Ok(()) };
        if !meta.with_series(&series.labels, |labels, kept| batcher.begin_series(labels, kept)) {
            return Ok(());
        }
        let deleted = self.tombstones.get(&series.id).map(Vec::as_slice).unwrap_or_default();
        let mut sink = TombstoneFilter { deleted, batcher };
        for &reference in &series.chunks {
            // The chunks of a series are adjacent, so one read usually fetches all of them.
            let read_ahead_bytes =
                last.saturating_sub(reference).min(MAX_READ_AHEAD_BYTES) + MIN_READ_AHEAD_BYTES;
            self.segments
                .decode_chunk(reference, read_ahead_bytes, &mut sink)
                .map_err(|error| error.at(format_args!("chunks/{}", segment_name(reference))))?;
        }
        Ok(())
    }
}

impl ChunkSegments {
    fn decode_chunk(
        &mut self,
        reference: u64,
        read_ahead_bytes: u64,
        sink: &mut impl SampleSink,
    ) -> Result<(), Error> {
        let segment = reference >> 32;
        let file = match self.current.take() {
            Some((current, file)) if current == segment => file,
            _ => open_version_1(&self.dir.join(segment_name(reference)), SEGMENT_MAGIC)?,
        };
        let (_, file) = self.current.insert((segment, file));
        file.read_ahead_bytes = read_ahead_bytes;
        // The first byte is the encoding.
        let record = file.read_record(reference & 0xffff_ffff, 1)?;
        Ok(chunk::decode(u64::from(record[0]), &record[1..], sink)?)
    }
}

fn segment_name(reference: u64) -> String {
    format!("{:06}", (reference >> 32) + 1)
}

fn open_version_1(path: &Path, magic: u32) -> Result<BufferedFile, Error> {
    match BufferedFile::open(path, magic)? {
        (file, 1) => Ok(file),
        (_, version) => Err(Error::Unsupported(format!("unsupported version {version}"))),
    }
}

fn read_tombstones(path: &Path) -> Result<Tombstones, Error> {
    let mut tombstones = Tombstones::new();
    if !path.try_exists()? {
        return Ok(tombstones);
    }
    let mut file = open_version_1(path, TOMBSTONES_MAGIC)?;
    if file.len > MAX_TOMBSTONES_BYTES {
        return Err(Error::Unsupported(format!(
            "file exceeds the limit of {} MiB; call Prometheus' clean_tombstones API first",
            MAX_TOMBSTONES_BYTES >> 20
        )));
    }
    let len = file.len.saturating_sub(TOMBSTONES_HEADER_BYTES + 4);
    let mut entries = Reader::new(file.read_checked(TOMBSTONES_HEADER_BYTES, len)?);
    while !entries.is_empty() {
        let (id, start_ms, end_ms) = (entries.u64()?, entries.i64()?, entries.i64()?);
        tombstones.entry(id).or_default().push(start_ms..=end_ms);
    }
    Ok(tombstones)
}

struct TombstoneFilter<'a> {
    deleted: &'a [RangeInclusive<i64>],
    batcher: &'a mut RequestBatcher,
}

impl TombstoneFilter<'_> {
    #[inline]
    fn is_deleted(&self, t_ms: i64) -> bool {
        self.deleted.iter().any(|range| range.contains(&t_ms))
    }
}

impl SampleSink for TombstoneFilter<'_> {
    #[inline]
    fn push_float(&mut self, t_ms: i64, start_ms: i64, value: f64) {
        if !self.is_deleted(t_ms) {
            self.batcher.push_float(t_ms, start_ms, value);
        }
    }

    fn push_histogram(&mut self, t_ms: i64, start_ms: i64, histogram: &FloatHistogram) {
        if !self.is_deleted(t_ms) {
            self.batcher.push_histogram(t_ms, start_ms, histogram);
        }
    }
}
