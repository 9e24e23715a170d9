//! The input and the output of a compaction, as each signal sees them.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tricord_model::{ShardId, Tenant};
use tricord_rocks::RocksDb;

use super::cache::ReadCache;
use super::reader::{DiskReadContext, GenerationReader};
use super::sst_writer::RollingSstWriter;
use crate::catalog::CatalogBuilder;
use crate::config::StoreConfig;
use crate::error::Error;
use crate::keys::{self, GenerationId};
use crate::manifest::ManifestEntry;
use crate::tombstone::Tombstone;

/// Throttling callback. It receives the bytes that a compaction has written, may sleep, and returns `false`
/// to cancel.
pub(crate) type ThrottleFn<'p> = &'p dyn Fn(u64) -> bool;

/// The generations of one shard that a compaction reads.
pub(crate) struct CompactionInput<'a> {
    pub(crate) context: DiskReadContext<'a>,
    pub(crate) shard: ShardId,
    /// The window start and manifest entry of each generation, in WAL order.
    pub(crate) sources: &'a [(i64, ManifestEntry)],
    /// The tombstones whose data the compaction omits.
    pub(crate) tombstones: &'a [Arc<Tombstone>],
    /// A disabled cache, because compaction reads everything only once.
    pub(crate) cache: ReadCache,
    pub(crate) bytes_read: AtomicU64,
}

impl CompactionInput<'_> {
    /// Returns a reader for a tenant's data in one of the sources.
    pub(crate) fn reader<'r>(
        &'r self,
        source: (i64, ManifestEntry),
        tenant: &'r Tenant,
    ) -> GenerationReader<'r> {
        GenerationReader::new(self.context, &self.cache, source, self.shard, tenant, &self.bytes_read)
    }
}

/// The windows that the output of a compaction covers.
pub(crate) struct CompactionRange {
    /// The start of the first window, in milliseconds.
    pub(crate) start_ms: i64,
    pub(crate) windows: u16,
    window_len_ms: i64,
}

impl CompactionRange {
    /// Lists the windows of `sources` in the order of their output blocks. Each element has the window's index
    /// in the range, the index of its source, and the window's index in that source.
    pub(crate) fn source_windows(
        &self,
        sources: impl Iterator<Item = (i64, ManifestEntry)>,
    ) -> Vec<(usize, usize, u16)> {
        let mut windows = Vec::new();
        for (source_index, (start_ms, entry)) in sources.enumerate() {
            let first = self.window_index(start_ms);
            windows.extend((0..entry.window_count).map(|n| (first + usize::from(n), source_index, n)));
        }
        windows.sort_unstable();
        windows
    }

    /// Returns the end of the last window, in milliseconds.
    pub(crate) fn end_ms(&self) -> i64 {
        self.start_ms.saturating_add(self.window_len_ms.saturating_mul(i64::from(self.windows)))
    }

    /// Returns the index of a window within the compacted range.
    pub(crate) fn window_index(&self, window_ms: i64) -> usize {
        usize::try_from((window_ms - self.start_ms) / self.window_len_ms.max(1)).unwrap_or(0)
    }
}

/// Writes the output generation of a compaction.
pub(crate) struct CompactionWriter<'a, 'p> {
    pub(crate) config: &'a StoreConfig,
    pub(crate) range: CompactionRange,
    /// The generation being written.
    pub(crate) generation: GenerationId,
    pub(crate) index: RollingSstWriter<'a>,
    pub(crate) data: RollingSstWriter<'a>,
    pub(crate) throttle_fn: ThrottleFn<'p>,
    /// The number of duplicate samples dropped.
    pub(crate) duplicate_samples: u64,
    /// The number of samples dropped by deletes.
    pub(crate) deleted_samples: u64,
    /// The number of spans that sampling or the deletion of an archive dropped in the current shard.
    pub(crate) dropped_spans: u64,
    /// The catalog records of the current shard and tenant.
    pub(crate) catalog: CatalogBuilder,
}

impl<'a, 'p> CompactionWriter<'a, 'p> {
    pub(crate) fn new(
        rocks: &'a RocksDb,
        config: &'a StoreConfig,
        generation: GenerationId,
        windows: u16,
        throttle_fn: ThrottleFn<'p>,
    ) -> Result<Self, Error> {
        let dir = config.staging_dir();
        std::fs::create_dir_all(&dir).map_err(|error| Error::io("create directory", &dir, &error))?;
        let stem = dir.join(format!("merge-{}-{}", generation.window_ms, generation.number));

        Ok(Self {
            config,
            range: CompactionRange {
                start_ms: generation.window_ms,
                windows,
                window_len_ms: config.window_ms,
            },
            generation,
            index: RollingSstWriter::new(rocks, keys::INDEX, stem.clone(), config.work_buffer_bytes()),
            data: RollingSstWriter::new(rocks, keys::DATA, stem, config.work_buffer_bytes()),
            throttle_fn,
            duplicate_samples: 0,
            deleted_samples: 0,
            dropped_spans: 0,
            catalog: CatalogBuilder::default(),
        })
    }

    /// Calls `throttle_fn` with the bytes written since the previous call. The callback may sleep or cancel
    /// the compaction.
    pub(crate) fn throttle(
        index: &mut RollingSstWriter<'_>,
        data: &mut RollingSstWriter<'_>,
        throttle_fn: ThrottleFn<'_>,
    ) -> Result<(), Error> {
        let bytes = index.take_unreported_bytes() + data.take_unreported_bytes();
        if bytes == 0 || throttle_fn(bytes) { Ok(()) } else { Err(Error::Cancelled) }
    }
}
