//! Plans purges: compactions that rewrite generations without deleted data and without log records that a
//! retention rule has expired.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::plan::{Plan, ShardSources, Sources};
use crate::error::Error;
use crate::logs::past::has_past_logs;
use crate::metrics::deletes::Tombstone;
use crate::shard::ManifestEntry;
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::store_core::StoreCore;
use crate::window::cache::ReadCache;
use crate::window::disk::GenerationReader;
use crate::window::flush::{MAX_WINDOWS, decode_manifest_entry, encode_manifest_entry};
use crate::window::keys;

/// Returns the generations to rewrite. If tombstones match no data, marks them as applied in the manifest
/// entries instead.
pub(super) fn clean_plans(core: &StoreCore, now_ms: i64) -> Result<Vec<Plan>, Error> {
    let mut plans: BTreeMap<(u8, i64, u16), Vec<ShardSources>> = BTreeMap::new();
    for handle in core.handles() {
        for (place, part) in to_clean(core, &handle) {
            let end_ms = part
                .sources
                .iter()
                .map(|(start_ms, listed)| generation_end_ms(core, *start_ms, listed))
                .max();
            if hides_anything(core, &part)? || has_past_logs(core, &part, end_ms.unwrap_or(i64::MAX), now_ms)?
            {
                plans.entry(place).or_default().push(part);
            } else if part
                .sources
                .iter()
                .any(|of| applicable_tombstones(core, &part.deletes, of).next().is_some())
            {
                carried_out(core, &part)?;
            }
        }
    }
    let plan = |((class, start_ms, windows), parts)| Plan { class, start_ms, windows, parts, now_ms };
    Ok(plans.into_iter().map(plan).collect())
}

/// Returns the generations of a shard that tombstones or log retention rules may affect, grouped by retention
/// class, start time and window count.
fn to_clean(core: &StoreCore, handle: &Arc<ShardHandle>) -> Vec<((u8, i64, u16), ShardSources)> {
    let shard = handle.state.read();
    let base = shard.base.seq;
    let deletes = shard.tombstones.through(base);
    let has_rules = !core.config.retention.log_rules().is_empty();
    if deletes.is_empty() && !has_rules || shard.damage.is_some() {
        return Vec::new();
    }
    // Late generations overlap a compacted one. Overlapping generations are rewritten together.
    let mut spans: BTreeMap<u8, Vec<(i64, i64, Sources)>> = BTreeMap::new();
    for (window_ms, manifest) in &shard.manifest {
        for listed in manifest {
            let end_ms = generation_end_ms(core, *window_ms, listed);
            let spans = spans.entry(listed.class).or_default();
            match spans.last_mut() {
                Some((_, last_ms, sources)) if *window_ms < *last_ms => {
                    *last_ms = end_ms.max(*last_ms);
                    sources.push((*window_ms, *listed));
                }
                _ => spans.push((*window_ms, end_ms, vec![(*window_ms, *listed)])),
            }
        }
    }
    let window_ms = core.config.window_ms.max(1);
    let part = |class: u8, (start_ms, end_ms, sources): (i64, i64, Sources)| {
        let windows = u16::try_from((end_ms - start_ms) / window_ms).ok()?;
        // Until the WAL base has passed a generation, a replay needs each window's own manifest entry.
        let is_settled = sources.iter().all(|(_, listed)| listed.through <= base);
        let is_hidden = |of: &(i64, ManifestEntry)| {
            applicable_tombstones(core, &deletes, of).next().is_some()
                || has_rules && of.1.records[Signal::Logs] > 0
        };
        // A rewrite would fail on corrupt data, and its output would appear to include lost data.
        let is_whole = !core.damages.touches(handle.id, start_ms, end_ms);
        let may =
            is_settled && is_whole && u64::from(windows) <= MAX_WINDOWS && sources.iter().any(is_hidden);
        let part = ShardSources { handle: Arc::clone(handle), sources, deletes: deletes.clone() };
        may.then_some(((class, start_ms, windows), part))
    };
    let all = spans.into_iter().flat_map(|(class, spans)| spans.into_iter().map(move |span| (class, span)));
    all.filter_map(|(class, span)| part(class, span)).collect()
}

fn generation_end_ms(core: &StoreCore, window_ms: i64, listed: &ManifestEntry) -> i64 {
    window_ms.saturating_add(core.config.window_ms.saturating_mul(i64::from(listed.windows)))
}

/// Returns the tombstones that may hide data of a generation.
fn applicable_tombstones<'a>(
    core: &StoreCore,
    deletes: &'a [Arc<Tombstone>],
    (window_ms, listed): &(i64, ManifestEntry),
) -> impl Iterator<Item = &'a Arc<Tombstone>> + use<'a> {
    let (after, from_ms, until_ms) =
        (listed.deleted, *window_ms, generation_end_ms(core, *window_ms, listed) - 1);
    deletes.iter().filter(move |one| one.hides(after, from_ms, until_ms))
}

/// Returns whether a tombstone matches a series, a stream or traces in any source generation.
fn hides_anything(core: &StoreCore, part: &ShardSources) -> Result<bool, Error> {
    let (cache, bytes) = (ReadCache::new(0, 0), AtomicU64::new(0));
    for of in &part.sources {
        for one in applicable_tombstones(core, &part.deletes, of) {
            let disk =
                GenerationReader::new(core.read_context(), &cache, *of, part.handle.id, &one.tenant, &bytes);
            if one.sampled.is_some() {
                if one.hides_traces() && disk.has_traces()? {
                    return Ok(true);
                }
                continue;
            }
            if one.deletion.logs.is_some() {
                if disk.has_logs_of(&one.deletion)? {
                    return Ok(true);
                }
                continue;
            }
            for selector in &one.deletion.selectors {
                if !disk.select(selector)?.is_empty() {
                    return Ok(true);
                }
            }
        }
    }
    Ok(false)
}

/// Marks tombstones that match no data as applied in the manifest entries.
fn carried_out(core: &StoreCore, part: &ShardSources) -> Result<(), Error> {
    // The flush lock excludes other changes to manifest entries.
    let _no_flush = core.locks.flush();
    let (mut batch, mut changed) = (core.rocks.batch(), Vec::new());
    for (window_ms, old) in &part.sources {
        let is_there = |manifest: &Vec<ManifestEntry>| manifest.contains(old);
        if !part.handle.state.read().manifest.get(window_ms).is_some_and(is_there) {
            continue;
        }
        let of = old.generation(*window_ms);
        let key = keys::manifest_entry(of, part.handle.id);
        let Some(value) = core.rocks.get(keys::DATA, &key)? else { continue };
        let (mut listed, replaced) = decode_manifest_entry(of, &value)?;
        listed.deleted = part.deleted();
        batch.put(keys::DATA, &key, &encode_manifest_entry(&listed, &replaced));
        changed.push((*window_ms, listed));
    }
    core.rocks.write(batch, true)?;
    let mut shard = part.handle.state.write();
    for (window_ms, listed) in changed {
        let manifest = shard.manifest.entry(window_ms).or_default();
        // Compare the class too: all classes of one flush share a generation number.
        let of = listed.generation(window_ms);
        manifest
            .iter_mut()
            .filter(|known| known.generation(window_ms) == of)
            .for_each(|known| *known = listed);
    }
    Ok(())
}
