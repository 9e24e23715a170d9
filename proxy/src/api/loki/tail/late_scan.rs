//! A scan for the new lines that are older than the window of a live tail.

use std::collections::BTreeMap;

use tricord_fragment::changes::{ChangeSummary, ShardPositions};
use tricord_fragment::log::{ArrivalFilter, LogCursor};
use tricord_model::time_units::NANOS_PER_MS;
use tricord_model::{Seq, ShardId};

use crate::api::loki::cursor::time_position;

/// Pages are large, because the data nodes read the WAL entries again for each.
const PAGE_LINES: usize = 10_000;

/// The progress of a scan for the lines before `end` that arrived between two change probes.
pub(super) struct LateScan {
    /// The start of the next page. Its time is 0 if a data node does not know the age of its new lines.
    pub(super) position: LogCursor,
    pub(super) end: LogCursor,
    pub(super) page_lines: usize,
    /// The WAL positions after which the next scan starts.
    pub(super) through: ShardPositions,
    /// Whether no shard has been left for the next scan.
    pub(super) has_all_shards: bool,
    entries: BTreeMap<ShardId, (Seq, Seq)>,
}

impl LateScan {
    /// `changes` must be the response to a probe with the positions `since`.
    pub(super) fn new(since: &ShardPositions, changes: ChangeSummary, end: LogCursor) -> Self {
        let has_all_shards = since.keys().all(|shard| changes.positions.contains_key(shard));

        let mut through = since.clone();
        let mut entries = BTreeMap::new();
        for (shard, committed) in changes.positions {
            // A follower may not know yet that the entries of the previous scan are committed.
            let position = through.entry(shard).or_insert(committed);
            if *position < committed {
                entries.insert(shard, (*position, committed));
                *position = committed;
            }
        }

        let position = time_position(changes.unchanged_before_ms.saturating_mul(NANOS_PER_MS).max(0));
        Self { position, end, page_lines: PAGE_LINES, through, has_all_shards, entries }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.position >= self.end || self.entries.is_empty()
    }

    pub(super) fn filter(&self) -> ArrivalFilter {
        ArrivalFilter { entries: self.entries.clone(), limit: self.page_lines as u32 }
    }

    /// Leaves the lines of a shard for the next scan.
    pub(super) fn postpone(&mut self, shard: ShardId) {
        if let Some((after, _)) = self.entries.remove(&shard) {
            self.through.insert(shard, after);
            self.has_all_shards = false;
        }
    }
}
