//! Reads a window from its roll-ups instead of its spans, if they have enough detail for the query.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::{ShardId, SpanRecord};

use super::reader::SpanSource;
use super::rollup::{ExistingSpans, RollupResolution, SpanRollup};
use super::table::HeadSnapshot;
use crate::Error;
use crate::reader::StoreReader;

/// One shard's data in a window: its roll-ups, and the in-memory spans that they do not count.
pub(super) struct WindowRollups {
    pub(super) rollups: Vec<Arc<SpanRollup>>,
    pub(super) head_spans: Vec<SpanRecord>,
}

impl StoreReader {
    /// Returns the roll-ups of each shard that can serve a window at `resolution`. The caller must read the
    /// spans of the other shards.
    pub(super) fn window_rollups(
        &self,
        sources: &[SpanSource<'_>],
        resolution: &RollupResolution,
    ) -> Result<BTreeMap<ShardId, WindowRollups>, Error> {
        let shards: BTreeSet<ShardId> = sources.iter().map(SpanSource::shard).collect();
        let mut found = BTreeMap::new();
        for shard in shards {
            self.check_cancel()?;
            if let Some(rollups) = self.shard_rollups(sources, shard, resolution)? {
                found.insert(shard, rollups);
            }
        }
        Ok(found)
    }

    fn shard_rollups(
        &self,
        sources: &[SpanSource<'_>],
        shard: ShardId,
        resolution: &RollupResolution,
    ) -> Result<Option<WindowRollups>, Error> {
        let mut readers = Vec::new();
        let mut rollups = Vec::new();
        let mut snapshots = Vec::new();
        for source in sources.iter().filter(|source| source.shard() == shard) {
            match source {
                SpanSource::Head(_, snapshot) => snapshots.push(snapshot),
                SpanSource::HeadRollup(_, rollup) => rollups.push(Arc::clone(rollup)),
                // Pending sampling is ignored, because roll-ups also count the dropped spans.
                SpanSource::Disk(handle, generation, window_index, _) => {
                    let reader = self.generation_reader(*generation, handle.id);
                    match reader.rollup_for(*window_index, resolution)? {
                        Some(rollup) => rollups.push(Arc::new(rollup)),
                        None => return Ok(None),
                    }
                    readers.push(reader);
                }
            }
        }
        if rollups.is_empty() {
            return Ok(None);
        }

        let mut head_spans: Vec<SpanRecord> = snapshots.into_iter().flat_map(HeadSnapshot::decode).collect();
        if !head_spans.is_empty() {
            let ids = head_spans.iter().map(|span| span.trace_id).collect();
            let Some(existing) = ExistingSpans::read(&readers, &ids)? else { return Ok(None) };
            head_spans.retain(|span| !existing.contains(span));
        }
        Ok(Some(WindowRollups { rollups, head_spans }))
    }
}
