//! Drops generations that the expiry entries of their shards permit to delete.
//!
//! A generation stays in the class in which it was flushed. If one of its tenants has since moved to a longer class,
//! it is *held*: it outlasts its own class, and cleanup rewrites it without the tenants that have expired. This must
//! not depend on the node's other shards, or a replica would refer to a cold object that its primary deletes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::{ShardId, Tenant};

use super::plan::ShardSources;
use super::purge::generation_end_ms;
use super::{Compactor, ManifestChange};
use crate::error::Error;
use crate::expiry::ExpiryDecision;
use crate::keys;
use crate::manifest::ManifestEntry;
use crate::shard::handle::ShardHandle;
use crate::store_core::StoreCore;

/// Drops expired windows of every retention class, except those that a snapshot has yet to read.
pub(crate) fn apply_retention(compactor: &Compactor, now_ms: i64) -> Result<(), Error> {
    let Compactor { core, obsolete, .. } = compactor;

    // Dropping the first day of a split month also deletes the month, whose other days may have readers.
    let _flush_guard = core.locks.flush();
    if obsolete.has_month() {
        return Ok(());
    }

    for class in core.classes.numbers() {
        drop_expired(compactor, class, now_ms)?;
    }
    Ok(())
}

/// Drops the windows of a class that have expired in all shards, because the shards share the files of a window.
/// The caller holds the flush lock.
fn drop_expired(compactor: &Compactor, class: u8, now_ms: i64) -> Result<(), Error> {
    let Compactor { core, ledger, .. } = compactor;
    let class_name = core.classes.name(class).unwrap_or_default();
    let handles = core.handles();

    // A fenced shard receives no entries. It follows the other shards, so that it does not fill the disk.
    let mut cutoffs = Vec::new();
    for handle in &handles {
        let shard = handle.state.read();
        if shard.corruption.is_none() {
            cutoffs.push(core.expiry(&shard, now_ms).decision.class_before_ms(class_name));
        }
    }
    let earliest_cutoff_ms = cutoffs.iter().copied().min().unwrap_or(i64::MIN);
    let latest_cutoff_ms = cutoffs.iter().copied().max().unwrap_or(i64::MIN);

    // Windows that start before `end_ms` are dropped. If a generation has not expired completely, move `end_ms`
    // back to its start, so that the generation and all later windows are kept.
    let pinned_ms = core.locks.first_pinned_window_ms();
    let mut end_ms = latest_cutoff_ms.saturating_sub(core.config.window_ms).saturating_add(1).min(pinned_ms);
    for handle in &handles {
        let shard = handle.state.read();
        let expiry = core.expiry(&shard, now_ms);
        let is_fenced = shard.corruption.is_some();
        let cutoff_ms =
            if is_fenced { earliest_cutoff_ms } else { expiry.decision.class_before_ms(class_name) };

        for (start_ms, manifest) in shard.manifest.range(..end_ms) {
            let is_retained = |entry: &ManifestEntry| {
                // A later write may have been accepted under a longer retention.
                let has_later_writes = !is_fenced && entry.through > expiry.seq;
                has_later_writes || generation_end_ms(core, *start_ms, entry) > cutoff_ms
            };
            if manifest.iter().any(|entry| entry.class == class && is_retained(entry)) {
                end_ms = *start_ms;
                break;
            }
        }
    }

    let (held, unheld) = find_held_windows(core, &handles, class, end_ms, now_ms);
    let mut dropped = 0;
    let mut dropped_ranges = BTreeSet::new();
    for handle in &handles {
        let mut shard = handle.state.write();
        let mut shard_dropped = 0;
        for (start_ms, manifest) in
            shard.manifest.range_mut(..end_ms).filter(|(start_ms, _)| !held.contains(*start_ms))
        {
            let count = manifest.extract_if(.., |entry| entry.class == class).count();
            if count > 0 {
                let from_ms = held
                    .range(..*start_ms)
                    .next_back()
                    .map_or(i64::MIN, |held_ms| held_ms + core.config.window_ms);
                let until_ms = held.range(*start_ms..).next().copied().unwrap_or(end_ms);
                dropped_ranges.insert((from_ms, until_ms));
                shard_dropped += count;
            }
        }
        if shard_dropped > 0 {
            shard.manifest.retain(|_, manifest| !manifest.is_empty());
            dropped += shard_dropped as u64;

            // A tenant that has moved to a longer retention class could still read the dropped data.
            let applied = shard.applied.seq;
            shard.changes.get_mut().invalidate_all(applied);
        }
    }

    let first_held_ms = held.first().copied().unwrap_or(i64::MAX);
    if core.corruptions.remove_expired(class, earliest_cutoff_ms.min(pinned_ms).min(first_held_ms))
        || dropped > 0
    {
        // Continue on failure, so that a full disk does not prevent freeing space. The stale ledger then
        // lists dropped generations, which is harmless because they have expired.
        if let Err(error) = ledger.write() {
            tracing::warn!(%error, "cannot write the ledger before dropping expired windows");
        }
    }

    core.classes.record_dropped(class, dropped);
    for (from_ms, until_ms) in dropped_ranges {
        let from = keys::window(class, from_ms);
        let to = keys::window(class, until_ms);
        // Delete the manifest entries first. A crash in between then leaves an index without manifest
        // entries, which startup removes.
        core.rocks.delete_range(keys::DATA, &from, &to)?;
        core.rocks.delete_range(keys::INDEX, &from, &to)?;
    }
    drop_generations(compactor, class, unheld)
}

/// Drops single generations from windows whose files must stay. The caller holds the flush lock.
fn drop_generations(compactor: &Compactor, class: u8, changes: Vec<ManifestChange<'_>>) -> Result<(), Error> {
    if changes.is_empty() {
        return Ok(());
    }

    let handles: Vec<_> = changes.iter().map(|change| change.handle).collect();
    compactor.core.classes.record_dropped(class, changes.len() as u64);
    let result = compactor.replace_generations(changes);

    for handle in handles {
        let mut shard = handle.state.write();
        let applied = shard.applied.seq;
        shard.changes.get_mut().invalidate_all(applied);
    }
    result
}

/// Finds the held generations of a class that start before `end_ms`. Returns their windows, and one change for each
/// other generation that starts in such a window. The caller holds the flush lock.
fn find_held_windows<'a>(
    core: &StoreCore,
    handles: &'a [Arc<ShardHandle>],
    class: u8,
    end_ms: i64,
    now_ms: i64,
) -> (BTreeSet<i64>, Vec<ManifestChange<'a>>) {
    let mut known = core.held_generations.lock().get(&class).cloned().unwrap_or_default();
    let mut held = BTreeMap::new();
    let mut unheld = Vec::new();

    for handle in handles {
        let shard = handle.state.read();
        let decision = core.expiry(&shard, now_ms).decision;
        let mut expired = Vec::new();
        for (start_ms, manifest) in shard.manifest.range(..end_ms) {
            expired.extend(
                manifest.iter().filter(|entry| entry.class == class).map(|entry| (*start_ms, *entry)),
            );
        }
        drop(shard);

        for (start_ms, entry) in expired {
            let source_end_ms = generation_end_ms(core, start_ms, &entry);
            let outlasts = |other: u8| other != class && cutoff_ms(core, &decision, other) < source_end_ms;
            // The class of a flush includes the grace period after a move back to a shorter class.
            let is_retained = |tenant: &Tenant| outlasts(core.classes.number_for_flush(tenant, now_ms));
            let classes = core.config.retention.classes().iter();
            let has_longer_class = classes.filter_map(|other| core.classes.number(&other.name)).any(outlasts);

            let key = (handle.id, entry.generation(start_ms));
            let sources = vec![(start_ms, entry)];
            let input = ShardSources { handle: Arc::clone(handle), sources, tombstones: Vec::new() };
            let holder = match known.remove(&key).flatten().filter(is_retained) {
                None if has_longer_class => input.tenants(core).map(|all| all.into_iter().find(is_retained)),
                known_holder => Ok(known_holder),
            };

            if matches!(holder, Ok(None)) {
                unheld.push(ManifestChange { handle, removed: input.sources, added: Vec::new() });
            } else {
                held.insert(key, holder.unwrap_or_default());
            }
        }
    }

    let windows: BTreeSet<i64> = held.keys().map(|(_, generation)| generation.window_ms).collect();
    unheld.retain(|change| change.removed.iter().all(|(start_ms, _)| windows.contains(start_ms)));
    core.held_generations.lock().insert(class, held);
    (windows, unheld)
}

fn cutoff_ms(core: &StoreCore, decision: &ExpiryDecision, class: u8) -> i64 {
    decision.class_before_ms(core.classes.name(class).unwrap_or_default())
}

/// Returns whether a shard's generation is held.
pub(crate) fn is_held(core: &StoreCore, shard: ShardId, (start_ms, entry): &(i64, ManifestEntry)) -> bool {
    let key = (shard, entry.generation(*start_ms));
    core.held_generations.lock().get(&entry.class).is_some_and(|held| held.contains_key(&key))
}

/// Returns whether a tenant's data in `input` has expired, and is stored only because the generations are held.
pub(super) fn has_tenant_expired(
    core: &StoreCore,
    input: &ShardSources,
    tenant: &Tenant,
    now_ms: i64,
) -> bool {
    if !input.sources.iter().all(|source| is_held(core, input.handle.id, source)) {
        return false;
    }

    let expiry = core.expiry(&input.handle.state.read(), now_ms);
    let tenant_cutoff_ms = cutoff_ms(core, &expiry.decision, core.classes.number_for_flush(tenant, now_ms));
    input.sources.iter().all(|(start_ms, entry)| {
        let before_ms = tenant_cutoff_ms.min(cutoff_ms(core, &expiry.decision, entry.class));
        entry.through <= expiry.seq && generation_end_ms(core, *start_ms, entry) <= before_ms
    })
}
