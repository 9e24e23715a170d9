//! Chooses the windows to flush: by age, by size, under memory pressure, and to let the WAL be trimmed.

use std::collections::{BTreeMap, HashSet};

use tricord_model::ShardId;

use crate::manifest::{day_len_ms, day_start};
use crate::store_core::StoreCore;

/// Minimum time that a memtable stays open, so that late data is batched into few files.
const MIN_OPEN_MS: i64 = 5 * 60_000;
/// Percentage of the memory limit at which the oldest windows are flushed early.
pub(crate) const HIGH_WATERMARK_PERCENT: u64 = 60;
/// Percentage of the memory limit at which early flushing stops.
const LOW_WATERMARK_PERCENT: u64 = 40;
/// A window is flushed when its log records reach this uncompressed size, which bounds the work of a delete.
const MAX_UNCOMPRESSED_LOG_BYTES: u64 = 128 << 20;

/// Returns the shard and start time of each window that is due.
pub(super) fn windows_to_seal(core: &StoreCore, now_ms: i64) -> HashSet<(ShardId, i64)> {
    let mut chosen = HashSet::new();
    let mut open: BTreeMap<i64, Vec<(ShardId, usize)>> = BTreeMap::new();
    for handle in core.handles() {
        let mut shard = handle.state.write();
        for (window_ms, window) in &mut shard.windows {
            let Some(memtable) = &mut window.open else { continue };
            let seen_ms = *memtable.first_seen_ms.get_or_insert(now_ms);
            let has_ended = window_ms.saturating_add(2 * core.config.window_ms) <= now_ms;
            let is_large = memtable.tables.logs.uncompressed_bytes >= MAX_UNCOMPRESSED_LOG_BYTES;
            if is_large || has_ended && now_ms.saturating_sub(seen_ms) >= MIN_OPEN_MS {
                chosen.insert((handle.id, *window_ms));
            } else {
                open.entry(*window_ms).or_default().push((handle.id, memtable.tables.bytes()));
            }
        }
    }

    relieve_memory_pressure(core, &open, &mut chosen);
    unpin_wal(core, &mut chosen);
    if core.writes_long_generations() {
        complete_past_days(core, &open, &mut chosen, now_ms);
    }
    chosen
}

/// Chooses the remaining windows of each past day that has a chosen window, so that a backfill can be flushed
/// in days.
fn complete_past_days(
    core: &StoreCore,
    open: &BTreeMap<i64, Vec<(ShardId, usize)>>,
    chosen: &mut HashSet<(ShardId, i64)>,
    now_ms: i64,
) {
    let window_len_ms = core.config.window_ms;
    let current_day_ms = day_start(now_ms.saturating_sub(2 * window_len_ms), window_len_ms);
    let days = chosen.iter().map(|(_, window_ms)| day_start(*window_ms, window_len_ms));
    let past_days: HashSet<i64> = days.filter(|day_ms| *day_ms < current_day_ms).collect();

    for day_ms in past_days {
        for (window_ms, shard_sizes) in open.range(day_ms..day_ms + day_len_ms(window_len_ms)) {
            chosen.extend(shard_sizes.iter().map(|(shard, _)| (*shard, *window_ms)));
        }
    }
}

/// If memory usage is above the high watermark, chooses the oldest windows until it would fall below the low
/// watermark.
fn relieve_memory_pressure(
    core: &StoreCore,
    open: &BTreeMap<i64, Vec<(ShardId, usize)>>,
    chosen: &mut HashSet<(ShardId, i64)>,
) {
    let limit = core.config.memory_limit_bytes;
    let mut used = core.memory();
    if used < limit / 100 * HIGH_WATERMARK_PERCENT {
        return;
    }

    for (window_ms, shard_sizes) in open {
        for (shard, bytes) in shard_sizes {
            chosen.insert((*shard, *window_ms));
            used = used.saturating_sub(*bytes as u64);
        }
        if used < limit / 100 * LOW_WATERMARK_PERCENT {
            return;
        }
    }
}

/// Returns the start times of the oldest windows to seal so that the open memtables use at most `max_bytes`.
pub(crate) fn oldest_windows_above(core: &StoreCore, max_bytes: u64) -> HashSet<i64> {
    let mut open_bytes: BTreeMap<i64, u64> = BTreeMap::new();
    for handle in core.handles() {
        let shard = handle.state.read();
        // A fenced shard is not flushed. Counting it would seal the small memtables of the others repeatedly.
        if shard.corruption.is_some() {
            continue;
        }
        for (window_ms, window) in &shard.windows {
            if let Some(memtable) = &window.open {
                *open_bytes.entry(*window_ms).or_default() += memtable.tables.bytes() as u64;
            }
        }
    }

    let mut remaining = open_bytes.values().sum::<u64>();
    let mut chosen = HashSet::new();
    for (window_ms, bytes) in open_bytes {
        if remaining <= max_bytes {
            break;
        }
        remaining -= bytes;
        chosen.insert(window_ms);
    }
    chosen
}

/// If the WAL is too large, chooses the windows that prevent trimming its oldest segment.
fn unpin_wal(core: &StoreCore, chosen: &mut HashSet<(ShardId, i64)>) {
    let Some(wal) = core.wal.get() else { return };
    let max_wal_bytes = (core.config.memory_limit_bytes / 2).max(4 * core.config.segment_bytes);
    if wal.bytes() <= max_wal_bytes {
        return;
    }
    for shard in wal.shards_pinning_oldest_segment(&|shard| core.base_seq(shard)) {
        let Some(handle) = core.find(shard) else { continue };
        let state = handle.state.read();
        let first_seqs = state.windows.iter().filter_map(|(window_ms, window)| {
            Some((window.memtables().map(|memtable| memtable.first_seq).min()?, *window_ms))
        });
        let Some((first_seq, window_ms)) = first_seqs.min() else { continue };

        // A flush would only write a small generation if span metrics need the same entries.
        if state.span_metrics_backlog.trim_point().is_none_or(|trim_point| first_seq <= trim_point) {
            chosen.insert((shard, window_ms));
        }
    }
}
