//! Selects the past days and months that are flushed as one generation instead of one per window.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::Seq;

use super::job::ShardFlush;
use crate::logs::disk::is_sparse;
use crate::manifest::{WINDOWS_PER_DAY, WINDOWS_PER_MONTH, day_start, month_start};
use crate::shard::Shard;
use crate::shard::memtable::MemTable;
use crate::store_core::StoreCore;
use crate::store_core::months::{MAX_SPARSE_SAMPLES, MIN_DAYS_PER_MONTH};

/// A day is flushed as one generation if at least this many of its windows are sealed.
const MIN_WINDOWS_PER_DAY: usize = 4;

/// Returns the start and the window count of each generation that a flush of `sealed_windows` attempts, in
/// order. A month precedes its days, and a day precedes its windows. Each attempt flushes the shards that the
/// earlier attempts have left.
pub(super) fn plan_flushes(core: &StoreCore, sealed_windows: &BTreeSet<i64>, now_ms: i64) -> Vec<(i64, u16)> {
    let window_len_ms = core.config.window_ms;
    let is_eligible = |start_ms: i64, windows: u16| {
        let due_ms = start_ms.saturating_add(window_len_ms * (i64::from(windows) + 2));
        core.writes_long_generations() && due_ms <= now_ms
    };

    let mut months: BTreeMap<i64, BTreeMap<i64, Vec<i64>>> = BTreeMap::new();
    for window_ms in sealed_windows {
        let days = months.entry(month_start(*window_ms, window_len_ms)).or_default();
        days.entry(day_start(*window_ms, window_len_ms)).or_default().push(*window_ms);
    }

    let mut attempts = Vec::new();
    for (month_ms, days) in months {
        if days.len() >= MIN_DAYS_PER_MONTH && is_eligible(month_ms, WINDOWS_PER_MONTH) {
            attempts.push((month_ms, WINDOWS_PER_MONTH));
        }
        for (day_ms, windows) in days {
            if windows.len() >= MIN_WINDOWS_PER_DAY && is_eligible(day_ms, WINDOWS_PER_DAY) {
                attempts.push((day_ms, WINDOWS_PER_DAY));
            }
            attempts.extend(windows.into_iter().map(|window_ms| (window_ms, 1)));
        }
    }
    attempts
}

/// Returns whether the retention classes of a flush permit a generation of `windows` windows.
pub(super) fn is_length_allowed(core: &StoreCore, flush: &ShardFlush, windows: u16, now_ms: i64) -> bool {
    let job = &flush.job;
    let Some(handle) = core.find(job.shard) else { return false };
    let shard = handle.state.read();

    let is_allowed = |class: u8| {
        core.allows_window_count(class, windows)
            && (windows <= WINDOWS_PER_DAY || core.allows_month(&shard, class, job.window_ms, now_ms))
    };
    core.classes.numbers().filter(|class| job.includes_class(*class)).all(is_allowed)
}

/// Returns the flush of a shard's sealed and committed memtables in `windows` windows, or `None` if they
/// cannot be written as one generation.
pub(super) fn prepare_flush(
    core: &StoreCore,
    shard: &Shard,
    start_ms: i64,
    windows: u16,
) -> Option<ShardFlush> {
    let range = shard.window_range(start_ms, windows);

    // Generations are ordered by their start, so the new one would take precedence over these older ones.
    let has_inner_generations =
        shard.manifest.range(range.clone()).any(|(window_ms, _)| *window_ms > start_ms);
    let has_boundaries = shard.tombstones.generation_boundaries(start_ms, range.end - 1).next().is_some();
    let is_corrupt =
        shard.corruption.is_some() || core.corruptions.has_corruption_in(shard.id, start_ms, range.end);
    if has_inner_generations || has_boundaries || is_corrupt || shard.has_cold_days(range.clone()) {
        return None;
    }

    let mut memtables: Vec<(i64, Arc<MemTable>)> = Vec::new();
    let mut remaining_seqs: Vec<Seq> = Vec::new();
    for (window_ms, window) in shard.windows.range(range) {
        let committed =
            window.sealed.iter().take_while(|memtable| memtable.last_modified_seq() <= shard.committed.get());
        let count = committed.count();
        memtables.extend(window.sealed[..count].iter().map(|memtable| (*window_ms, Arc::clone(memtable))));
        remaining_seqs.extend(window.memtables().skip(count).map(|memtable| memtable.first_seq));
    }

    // The manifest entry makes WAL replay skip the entries up to `through` in all of its windows.
    let through = memtables.iter().map(|(_, memtable)| memtable.through).max()?;
    let is_complete = remaining_seqs.into_iter().all(|first_seq| first_seq > through);

    let tables = || memtables.iter().map(|(_, memtable)| &memtable.tables);
    let has_other_signals =
        tables().any(|tables| !tables.traces.spans.is_empty() || !tables.profiles.is_empty());
    let samples: u64 = tables().map(|tables| tables.metrics.samples).sum();

    let log_records: u64 = tables().map(|tables| tables.logs.added_records).sum();
    let allows_logs =
        is_sparse(log_records, windows) || tables().all(|tables| tables.logs.tenants.is_empty());

    let is_eligible = is_complete && !has_other_signals && allows_logs && samples <= MAX_SPARSE_SAMPLES;
    is_eligible.then(|| ShardFlush::new(shard, start_ms, memtables, through))
}
