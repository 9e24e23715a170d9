//! The index of a partition: its series and blocks with their time bounds.

use tricord_fragment::catalog::TimeBounds;
use tricord_model::Labels;
use tricord_model::codec::{Reader, Writer};
use tricord_model::logs::frame;

use crate::Error;
use crate::event_columns::ZSTD_LEVEL;

/// The first byte of every stored value of a partition.
pub(super) const VERSION: u8 = 1;

/// The uncompressed start of an index, which is enough to skip the partitions of other services.
pub(crate) struct PartitionSummary {
    pub(crate) service: String,
    pub(crate) bounds: TimeBounds,
}

/// A series with the times of its earliest and latest profile in the partition.
pub(crate) struct SeriesEntry {
    pub(crate) labels: Labels,
    pub(crate) bounds: TimeBounds,
}

/// A block with the times of its earliest and latest profile.
pub(crate) struct BlockEntry {
    pub(super) number: u32,
    pub(crate) bounds: TimeBounds,
    /// Whether the block has a key for spans.
    pub(super) has_spans: bool,
    /// The positions in [`PartitionIndex::series`] of the block's series, in ascending order.
    pub(crate) series: Vec<usize>,
}

/// The series and blocks of a partition.
#[derive(Default)]
pub(crate) struct PartitionIndex {
    pub(crate) series: Vec<SeriesEntry>,
    pub(crate) blocks: Vec<BlockEntry>,
}

impl PartitionSummary {
    /// Decodes the start of an index, and returns it with a reader for the rest.
    pub(super) fn decode(bytes: &[u8]) -> Result<(Self, Reader<'_>), Error> {
        let mut input = skip_version(bytes)?;
        let service = input.str()?.to_owned();
        let bounds = read_bounds(&mut input, 0)?;
        Ok((Self { service, bounds }, input))
    }
}

impl PartitionIndex {
    /// Returns the stored value.
    pub(super) fn encode(&self, summary: &PartitionSummary) -> Vec<u8> {
        let mut content = Vec::new();
        let base_ms = summary.bounds.first_ms;
        let out = &mut Writer::new(&mut content);
        out.u64(self.series.len() as u64);
        for series in &self.series {
            series.labels.encode(out);
            write_bounds(series.bounds, base_ms, out);
        }

        out.u64(self.blocks.len() as u64);
        for block in &self.blocks {
            out.u64(u64::from(block.number));
            write_bounds(block.bounds, base_ms, out);
            out.u8(u8::from(block.has_spans));
            out.u64(block.series.len() as u64);
            let mut previous = 0;
            for position in &block.series {
                out.u64((*position - previous) as u64);
                previous = *position;
            }
        }

        let mut bytes = vec![VERSION];
        let out = &mut Writer::new(&mut bytes);
        out.str(&summary.service);
        write_bounds(summary.bounds, 0, out);
        frame::write(ZSTD_LEVEL, &content, &mut bytes);
        bytes
    }

    /// Decodes the output of [`PartitionIndex::encode`]. Every series position in the result is in range.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let (summary, mut rest) = PartitionSummary::decode(bytes)?;
        let content = frame::read(&mut rest)?;
        let base_ms = summary.bounds.first_ms;
        let input = &mut Reader::new(&content);

        let mut index = Self::default();
        for _ in 0..input.count(3)? {
            let labels = Labels::decode(input)?;
            index.series.push(SeriesEntry { labels, bounds: read_bounds(input, base_ms)? });
        }

        for _ in 0..input.count(5)? {
            let number = input.u32()?;
            let bounds = read_bounds(input, base_ms)?;
            let has_spans = input.u8()? != 0;

            let mut series = Vec::new();
            let mut position = 0usize;
            for _ in 0..input.count(1)? {
                position = position.saturating_add(input.u32()? as usize);
                if position >= index.series.len() {
                    return Err(Error::corrupt("profile block has an unknown series"));
                }
                series.push(position);
            }
            index.blocks.push(BlockEntry { number, bounds, has_spans, series });
        }
        Ok(index)
    }
}

/// Returns the bounds of `times_ms`, or `None` if there are no times.
pub(super) fn time_bounds(times_ms: impl Iterator<Item = i64>) -> Option<TimeBounds> {
    times_ms.map(TimeBounds::from_time).reduce(|mut bounds, other| {
        bounds.include(other);
        bounds
    })
}

/// Checks the version of a stored value, and returns a reader for the rest.
pub(super) fn skip_version(bytes: &[u8]) -> Result<Reader<'_>, Error> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => Ok(Reader::new(rest)),
        _ => Err(Error::corrupt(
            "profile data has an unknown format version; it may have been written by a newer release",
        )),
    }
}

fn write_bounds(bounds: TimeBounds, base_ms: i64, out: &mut Writer<'_>) {
    out.i64(bounds.first_ms.wrapping_sub(base_ms));
    out.u64(bounds.last_ms.abs_diff(bounds.first_ms));
}

fn read_bounds(input: &mut Reader<'_>, base_ms: i64) -> Result<TimeBounds, Error> {
    let first_ms = base_ms.wrapping_add(input.i64()?);
    Ok(TimeBounds { first_ms, last_ms: first_ms.saturating_add_unsigned(input.u64()?) })
}
