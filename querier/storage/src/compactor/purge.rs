//! Plans purges: compactions that rewrite generations without deleted data and without log records that a
//! retention rule has expired.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::plan::{CompactionPlan, ShardSources, SourceGenerations};
use super::retention::{has_tenant_expired, is_held};
use super::rules::{has_expired_logs, has_pending_downsampling};
use crate::error::Error;
use crate::generation::{GenerationReader, ReadCache};
use crate::keys;
use crate::manifest::{ManifestEntry, WINDOWS_PER_DAY, decode_manifest_entry, encode_manifest_entry};
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::store_core::StoreCore;
use crate::store_core::months::is_sparse_month;
use crate::tombstone::Tombstone;

/// Where the data of a generation is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StorageTier {
    Local,
    Cold,
}

/// Returns the local generations to rewrite.
pub(super) fn plan_purges(core: &StoreCore, now_ms: i64) -> Result<Vec<CompactionPlan>, Error> {
    let mut plans: BTreeMap<(u8, i64, u16), Vec<ShardSources>> = BTreeMap::new();
    for handle in core.handles() {
        for (group_key, shard_sources) in purge_candidates(core, &handle, StorageTier::Local) {
            if check_candidate(core, &shard_sources, now_ms)? {
                plans.entry(group_key).or_default().push(shard_sources);
            }
        }
    }
    let plan =
        |((class, start_ms, windows), shards)| CompactionPlan { class, start_ms, windows, shards, now_ms };
    Ok(plans.into_iter().map(plan).collect())
}

/// Returns whether a compaction of the sources would remove data.
pub(crate) fn needs_rewrite(
    core: &StoreCore,
    shard_sources: &ShardSources,
    now_ms: i64,
) -> Result<bool, Error> {
    let ends =
        shard_sources.sources.iter().map(|(start_ms, entry)| generation_end_ms(core, *start_ms, entry));
    let has_held = shard_sources.sources.iter().any(|source| is_held(core, shard_sources.handle.id, source));
    let held_tenants = if has_held { shard_sources.tenants(core)? } else { BTreeSet::new() };

    Ok(held_tenants.iter().any(|tenant| has_tenant_expired(core, shard_sources, tenant, now_ms))
        || has_deleted_data(core, shard_sources)?
        || has_expired_logs(core, shard_sources, ends.max().unwrap_or(i64::MAX), now_ms)?
        || has_pending_downsampling(core, shard_sources, now_ms)?)
}

/// Returns whether a candidate must be rewritten. If not, marks its tombstones as applied in the manifest
/// entries.
pub(crate) fn check_candidate(
    core: &StoreCore,
    candidate: &ShardSources,
    now_ms: i64,
) -> Result<bool, Error> {
    if needs_rewrite(core, candidate, now_ms)? {
        return Ok(true);
    }
    let has_tombstones = |source| applicable_tombstones(core, &candidate.tombstones, source).next().is_some();
    if candidate.sources.iter().any(has_tombstones) {
        mark_tombstones_applied(core, candidate)?;
    }
    Ok(false)
}

/// Overlapping generations of one retention class, and the time range that they cover.
struct OverlappingGenerations {
    start_ms: i64,
    end_ms: i64,
    sources: SourceGenerations,
}

/// Returns the generations of a shard that tombstones, rules or expired tenants may affect, grouped by retention
/// class, start time and window count.
pub(crate) fn purge_candidates(
    core: &StoreCore,
    handle: &Arc<ShardHandle>,
    tier: StorageTier,
) -> Vec<((u8, i64, u16), ShardSources)> {
    let shard = handle.state.read();
    let base = shard.base.seq;
    let tombstones = shard.tombstones.up_to(base);
    let has_rules = !core.config.retention.log_rules().is_empty();
    let has_downsampling = core.writes_downsampled();
    let has_held = core.held_generations.lock().values().any(|held| !held.is_empty());
    let may_remove_data = !tombstones.is_empty() || has_rules || has_downsampling || has_held;
    if !may_remove_data || shard.corruption.is_some() {
        return Vec::new();
    }

    // Late generations overlap a compacted one. Overlapping generations are rewritten together.
    let mut ranges: BTreeMap<u8, Vec<OverlappingGenerations>> = BTreeMap::new();
    for (window_ms, manifest) in &shard.manifest {
        for entry in manifest.iter().filter(|entry| entry.cold.is_some() == (tier == StorageTier::Cold)) {
            let end_ms = generation_end_ms(core, *window_ms, entry);
            let ranges = ranges.entry(entry.class).or_default();
            match ranges.last_mut() {
                Some(range) if *window_ms < range.end_ms => {
                    range.end_ms = end_ms.max(range.end_ms);
                    range.sources.push((*window_ms, *entry));
                }
                _ => ranges.push(OverlappingGenerations {
                    start_ms: *window_ms,
                    end_ms,
                    sources: vec![(*window_ms, *entry)],
                }),
            }
        }
    }

    let window_len_ms = core.config.window_ms.max(1);
    let to_candidate = |class: u8, range: OverlappingGenerations| {
        let OverlappingGenerations { start_ms, end_ms, sources } = range;
        let windows = u16::try_from((end_ms - start_ms) / window_len_ms).ok()?;
        // WAL replay starts at the shard's base. If a generation has data from later entries, replay needs
        // its per-window manifest entry, so it cannot be rewritten yet.
        let is_covered_by_base = sources.iter().all(|(_, entry)| entry.through <= base);
        let is_affected = |source: &(i64, ManifestEntry)| {
            applicable_tombstones(core, &tombstones, source).next().is_some()
                || is_held(core, handle.id, source)
                || has_rules && source.1.records[Signal::Logs] > 0
                || has_downsampling && source.1.records[Signal::Metrics] > 0
        };
        // A rewrite would fail on corrupt data, and its output would appear to include lost data.
        let is_intact = !core.corruptions.has_corruption_in(handle.id, start_ms, end_ms);
        let is_eligible = is_covered_by_base
            && is_intact
            && !sources.iter().any(|(window_ms, entry)| shard.is_frozen(*window_ms, entry))
            && (windows <= WINDOWS_PER_DAY || is_sparse_month(&shard, class, start_ms))
            && sources.iter().any(is_affected);

        let shard_sources =
            ShardSources { handle: Arc::clone(handle), sources, tombstones: tombstones.clone() };
        is_eligible.then_some(((class, start_ms, windows), shard_sources))
    };

    let all =
        ranges.into_iter().flat_map(|(class, ranges)| ranges.into_iter().map(move |range| (class, range)));
    all.filter_map(|(class, range)| to_candidate(class, range)).collect()
}

pub(crate) fn generation_end_ms(core: &StoreCore, window_ms: i64, entry: &ManifestEntry) -> i64 {
    window_ms.saturating_add(core.config.window_ms.saturating_mul(i64::from(entry.window_count)))
}

/// Returns the tombstones that may hide data of a generation.
fn applicable_tombstones<'a>(
    core: &StoreCore,
    tombstones: &'a [Arc<Tombstone>],
    (window_ms, entry): &(i64, ManifestEntry),
) -> impl Iterator<Item = &'a Arc<Tombstone>> + use<'a> {
    let after = entry.deletes_applied_through;
    let from_ms = *window_ms;
    let until_ms = generation_end_ms(core, *window_ms, entry) - 1;
    tombstones.iter().filter(move |tombstone| tombstone.may_hide(after, from_ms, until_ms))
}

/// Returns whether a tombstone matches a series, a stream, traces or an archive in any source generation.
fn has_deleted_data(core: &StoreCore, shard_sources: &ShardSources) -> Result<bool, Error> {
    let cache = ReadCache::new(0, 0);
    let bytes_read = AtomicU64::new(0);
    for source in &shard_sources.sources {
        for tombstone in applicable_tombstones(core, &shard_sources.tombstones, source) {
            let reader = GenerationReader::new(
                core.read_context(),
                &cache,
                *source,
                shard_sources.handle.id,
                &tombstone.tenant,
                &bytes_read,
            );

            if tombstone.deletes_archive() {
                if shard_sources.tenants(core)?.iter().any(|tenant| tombstone.deletes_all_of(tenant)) {
                    return Ok(true);
                }
                continue;
            }

            if tombstone.is_erasure() {
                if reader.indexes_any_trace(&tombstone.deletion.erased_traces)? {
                    return Ok(true);
                }
                continue;
            }

            if tombstone.sampling.is_some() {
                if tombstone.hides_traces() && reader.has_traces()? {
                    return Ok(true);
                }
                continue;
            }

            if tombstone.deletion.deletes_profiles {
                if reader.has_profiles_matching(&tombstone.deletion)? {
                    return Ok(true);
                }
                continue;
            }

            if tombstone.deletion.log_query.is_some() {
                if reader.has_logs_matching(&tombstone.deletion)? {
                    return Ok(true);
                }
                continue;
            }

            for selector in &tombstone.deletion.selectors {
                if !reader.select(selector)?.is_empty() {
                    return Ok(true);
                }
            }
        }
    }
    Ok(false)
}

/// Marks tombstones that match no data as applied in the manifest entries.
fn mark_tombstones_applied(core: &StoreCore, shard_sources: &ShardSources) -> Result<(), Error> {
    // The flush lock excludes other changes to manifest entries.
    let _flush_guard = core.locks.flush();
    // A snapshot may have replaced the shard while it was searched.
    if !core.is_registered(&shard_sources.handle) {
        return Ok(());
    }

    let mut batch = core.rocks.batch();
    let mut changed = Vec::new();
    for (window_ms, old) in &shard_sources.sources {
        let contains_entry = |manifest: &Vec<ManifestEntry>| manifest.contains(old);
        if !shard_sources.handle.state.read().manifest.get(window_ms).is_some_and(contains_entry) {
            continue;
        }

        let generation = old.generation(*window_ms);
        let key = keys::manifest_entry(generation, shard_sources.handle.id);
        let Some(value) = core.rocks.get(keys::DATA, &key)? else { continue };
        let (mut entry, replaced) = decode_manifest_entry(generation, &value)?;
        entry.deletes_applied_through = shard_sources.deletes_applied_through();
        batch.put(keys::DATA, &key, &encode_manifest_entry(&entry, &replaced));
        changed.push((*window_ms, entry));
    }
    core.rocks.write(batch, true)?;

    let mut shard = shard_sources.handle.state.write();
    for (window_ms, entry) in changed {
        let manifest = shard.manifest.entry(window_ms).or_default();
        // Compare the class too: all classes of one flush share a generation number.
        let generation = entry.generation(window_ms);
        manifest
            .iter_mut()
            .filter(|existing| existing.generation(window_ms) == generation)
            .for_each(|existing| *existing = entry);
    }
    Ok(())
}
