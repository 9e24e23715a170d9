//! Reads a window from its roll-ups instead of its spans, if they have enough detail for the query.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::{ShardId, SpanRecord};

use super::reader::Source;
use super::rollup::{Detail, Known, Rollup};
use crate::Error;
use crate::reader::Reader;

/// One shard's data in a window: its roll-ups, and the in-memory spans that they do not count.
pub(super) struct RolledUp {
    pub(super) rollups: Vec<Arc<Rollup>>,
    pub(super) beside: Vec<SpanRecord>,
}

impl Reader {
    /// Returns the roll-ups of each shard that can serve a window at `resolution`. The caller must read the
    /// spans of the other shards.
    pub(super) fn rolled_up(
        &self,
        sources: &[Source<'_>],
        detail: &Detail,
    ) -> Result<BTreeMap<ShardId, RolledUp>, Error> {
        let shards: BTreeSet<ShardId> = sources.iter().map(Source::shard).collect();
        let mut found = BTreeMap::new();
        for shard in shards {
            self.check_cancel()?;
            if let Some(rolled_up) = self.rolled_up_shard(sources, shard, detail)? {
                found.insert(shard, rolled_up);
            }
        }
        Ok(found)
    }

    fn rolled_up_shard(
        &self,
        sources: &[Source<'_>],
        shard: ShardId,
        detail: &Detail,
    ) -> Result<Option<RolledUp>, Error> {
        let (mut disks, mut rollups, mut beside) = (Vec::new(), Vec::new(), Vec::new());
        for source in sources.iter().filter(|source| source.shard() == shard) {
            match source {
                Source::Head(_, spans) => beside.extend_from_slice(spans),
                Source::Counted(_, rollup) => rollups.push(Arc::clone(rollup)),
                // Pending sampling is ignored, because roll-ups also count the dropped spans.
                Source::Disk(handle, of, place, _) => {
                    let disk = self.disk(*of, handle.id);
                    match disk.rollup_telling(*place, detail)? {
                        Some(rollup) => rollups.push(Arc::new(rollup)),
                        None => return Ok(None),
                    }
                    disks.push(disk);
                }
            }
        }
        if rollups.is_empty() {
            return Ok(None);
        }
        if !beside.is_empty() {
            let ids = beside.iter().map(|span| span.trace_id).collect();
            let Some(known) = Known::read(&disks, &ids)? else { return Ok(None) };
            beside.retain(|span| !known.has(span));
        }
        Ok(Some(RolledUp { rollups, beside }))
    }
}
