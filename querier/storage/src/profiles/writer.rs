//! Writes a stream of profiles as partitions. Its memory usage does not depend on the number of profiles.

use std::collections::{BTreeMap, HashMap};

use foldhash::fast::RandomState;
use tricord_fragment::catalog::TimeBounds;
use tricord_model::Labels;
use tricord_model::codec::Writer;
use tricord_profile::{PROFILE_TYPE_LABEL, Profile, SERVICE_LABEL, SymbolInterner, SymbolRemap, Symbols};

use super::block::{BlockBuilder, compress_columns, encode_headers};
use super::index::{BlockEntry, PartitionIndex, PartitionSummary, SeriesEntry, time_bounds};
use super::table::series_bytes;
use crate::Error;
use crate::keys::KeySection;

/// Bounds for the memory usage of a partition's symbols and index while it is written.
const MIN_PARTITION_BYTES: u64 = 1 << 20;
const MAX_PARTITION_BYTES: u64 = 32 << 20;
/// Maximum number of profile types with an unfinished block.
const MAX_OPEN_BLOCKS: usize = 32;

/// Receives the section, number and value of each key. The numbers of a section arrive in ascending order.
type BlockSink<'s> = &'s mut dyn FnMut(KeySection, u32, Vec<u8>) -> Result<(), Error>;

/// The partition that is being written.
#[derive(Default)]
struct OpenPartition {
    interner: SymbolInterner,
    index: PartitionIndex,
    /// The position of each series in `index`.
    positions: HashMap<Labels, usize, RandomState>,
    /// The estimated memory usage of `index` and `positions`.
    index_bytes: usize,
    /// The unfinished block of each profile type.
    blocks: BTreeMap<String, BlockBuilder>,
}

/// Writes the profiles of one tenant in a generation, service by service.
pub(super) struct PartitionWriter<'s> {
    sink: BlockSink<'s>,
    max_partition_bytes: usize,
    partition: OpenPartition,
    next_partition: u32,
    next_block: u32,
    profile_count: u64,
}

impl<'s> PartitionWriter<'s> {
    /// Creates a writer that keeps about `buffer_bytes` of symbols and series in memory.
    pub(super) fn new(buffer_bytes: u64, sink: BlockSink<'s>) -> Self {
        Self {
            sink,
            max_partition_bytes: buffer_bytes.clamp(MIN_PARTITION_BYTES, MAX_PARTITION_BYTES) as usize,
            partition: OpenPartition::default(),
            next_partition: 0,
            next_block: 0,
            profile_count: 0,
        }
    }

    /// Returns the number of profiles added so far.
    pub(super) fn profile_count(&self) -> u64 {
        self.profile_count
    }

    /// Adds a profile whose rows refer to `symbols`, and renumbers its stacks. `remap` must have been created
    /// from `symbols` after the caller last called [`PartitionWriter::finish_partition`].
    pub(super) fn push<'a>(
        &mut self,
        symbols: &'a Symbols,
        remap: &mut SymbolRemap<'a>,
        profile: &mut Profile,
    ) -> Result<(), Error> {
        if self.partition.interner.memory_bytes() + self.partition.index_bytes >= self.max_partition_bytes {
            self.finish_partition()?;
            *remap = SymbolRemap::new(symbols);
        }

        profile.renumber(remap, &mut self.partition.interner);
        let series = self.partition.add_to_series(&profile.header.labels, profile.header.time_ms);
        let profile_type = profile.header.labels.get(PROFILE_TYPE_LABEL).unwrap_or_default();
        if self.partition.blocks.len() >= MAX_OPEN_BLOCKS && !self.partition.blocks.contains_key(profile_type)
        {
            self.write_open_blocks()?;
        }

        let block = self.partition.blocks.entry(profile_type.to_owned()).or_default();
        block.push(series, profile);
        self.profile_count += 1;
        if block.is_full() {
            let block = std::mem::take(block);
            self.write_block(&block)?;
        }
        Ok(())
    }

    /// Writes the current partition unless it is empty. Call this after the last profile of each service.
    pub(super) fn finish_partition(&mut self) -> Result<(), Error> {
        self.write_open_blocks()?;
        let OpenPartition { interner, index, .. } = std::mem::take(&mut self.partition);
        let times = index.blocks.iter().flat_map(|block| [block.bounds.first_ms, block.bounds.last_ms]);
        let (Some(series), Some(bounds)) = (index.series.first(), time_bounds(times)) else { return Ok(()) };
        let service = series.labels.get(SERVICE_LABEL).unwrap_or_default().to_owned();
        let number = self.next_partition;
        let mut symbols = Vec::new();
        self.next_partition += 1;
        interner.into_symbols().encode(&mut Writer::new(&mut symbols));
        (self.sink)(KeySection::ProfileSymbols, number, compress_columns(&[symbols]))?;
        (self.sink)(KeySection::ProfileSeries, number, index.encode(&PartitionSummary { service, bounds }))
    }

    fn write_open_blocks(&mut self) -> Result<(), Error> {
        let blocks = std::mem::take(&mut self.partition.blocks);
        blocks.values().try_for_each(|block| self.write_block(block))
    }

    /// Writes a block unless it is empty.
    fn write_block(&mut self, block: &BlockBuilder) -> Result<(), Error> {
        let BlockBuilder { headers, columns } = block;
        let Some(bounds) = time_bounds(headers.iter().map(|(_, header)| header.time_ms)) else {
            return Ok(());
        };

        let mut series: Vec<usize> = headers.iter().map(|(series, _)| *series).collect();
        series.sort_unstable();
        series.dedup();
        series.shrink_to_fit();

        let number = self.next_block;
        let has_spans = columns.span_refs().next().is_some();
        self.next_block += 1;
        self.partition.index_bytes += size_of::<BlockEntry>() + size_of_val(series.as_slice());
        self.partition.index.blocks.push(BlockEntry { number, bounds, has_spans, series });

        (self.sink)(KeySection::ProfileHeaders, number, encode_headers(headers))?;
        (self.sink)(KeySection::ProfileRows, number, compress_columns(&columns.rows))?;
        if has_spans {
            (self.sink)(KeySection::ProfileSpans, number, compress_columns(&columns.spans))?;
        }
        Ok(())
    }
}

impl OpenPartition {
    /// Extends the time bounds of a series, which is created if necessary, and returns its position.
    fn add_to_series(&mut self, labels: &Labels, time_ms: i64) -> usize {
        let bounds = TimeBounds::from_time(time_ms);
        if let Some(position) = self.positions.get(labels) {
            self.index.series[*position].bounds.include(bounds);
            return *position;
        }
        let position = self.index.series.len();
        self.positions.insert(labels.clone(), position);
        self.index.series.push(SeriesEntry { labels: labels.clone(), bounds });
        self.index_bytes += series_bytes(labels);
        position
    }
}
