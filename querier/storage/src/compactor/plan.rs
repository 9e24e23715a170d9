//! Chooses the windows to compact.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use tricord_model::{Seq, ShardId, Tenant};

use crate::generation::{CompactionInput, GenerationSource, ReadCache};
use crate::manifest::{ManifestEntry, WINDOWS_PER_MONTH, day_start};
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::store_core::StoreCore;
use crate::store_core::months::MIN_DAYS_PER_MONTH;
use crate::tombstone::Tombstone;
use crate::{Error, keys};

/// Maximum source generations per shard, unless the first window alone has more. The next compaction handles the
/// rest. A month is limited by its samples instead.
const MAX_SOURCES: usize = 256;
/// A compacted window is compacted again if it has this many late generations, which hold data that arrived
/// after the compaction.
const MIN_LATE_GENERATIONS: usize = 8;
/// A compacted window is also compacted again if its late generations have at least `1 / LATE_DATA_DIVISOR`
/// times as many records as the compacted generation.
pub(crate) const LATE_DATA_DIVISOR: u64 = 8;
/// A compaction stops waiting for the shard's base once one of its windows has this many generations. Late data
/// that keeps arriving adds that many in an hour.
const MAX_WAITING_GENERATIONS: usize = 12;

/// The window start and manifest entry of each source generation, in WAL order.
pub(super) type SourceGenerations = Vec<(i64, ManifestEntry)>;

/// The retention class, start time and window count of each compaction that found corruption. These
/// compactions are not retried until a restart.
pub(super) type CorruptRanges = Mutex<HashSet<(u8, i64, u16)>>;

/// The input of a compaction from one shard.
pub(crate) struct ShardSources {
    pub(crate) handle: Arc<ShardHandle>,
    pub(crate) sources: SourceGenerations,
    /// The tombstones up to the shard's base, the position after which WAL replay starts. The compaction
    /// omits the data that they hide.
    pub(crate) tombstones: Vec<Arc<Tombstone>>,
}

impl ShardSources {
    /// Returns the last WAL entry whose tombstone the compaction applies.
    pub(super) fn deletes_applied_through(&self) -> Seq {
        let already_applied = self.sources.iter().map(|(_, entry)| entry.deletes_applied_through);
        already_applied.chain(self.tombstones.last().map(|tombstone| tombstone.seq)).max().unwrap_or_default()
    }

    /// If the compaction applies the deletion of a whole tenant or archive, returns the sources from before and
    /// from after that deletion.
    pub(super) fn split_at_deletion(&self, tenant: &Tenant) -> Option<(Self, Self)> {
        let deletion = self.tombstones.iter().rfind(|tombstone| tombstone.deletes_all_of(tenant))?;
        let (before, after): (SourceGenerations, SourceGenerations) =
            self.sources.iter().copied().partition(|(_, entry)| entry.deletes_applied_through < deletion.seq);

        let with_sources =
            |sources| Self { handle: Arc::clone(&self.handle), sources, tombstones: self.tombstones.clone() };
        Some((with_sources(before), with_sources(after)))
    }

    /// Returns the tenants that have data in the sources. For a cold generation, the keys of its page
    /// descriptors name them.
    pub(crate) fn tenants(&self, core: &StoreCore) -> Result<BTreeSet<Tenant>, Error> {
        let source = GenerationSource::Local(&core.rocks);
        let mut tenants = BTreeSet::new();
        for (window_ms, entry) in &self.sources {
            let generation = entry.generation(*window_ms);
            let prefix = keys::shard(generation, self.handle.id);
            source.skip_scan(keys::INDEX, &prefix, &keys::prefix_end(&prefix), &mut |key| {
                let name =
                    keys::parse_tenant(&prefix, key).and_then(|name| Tenant::from_internal_name(name).ok());
                let tenant = name.ok_or_else(|| Error::corrupt("malformed key in a generation's index"))?;
                let next = keys::prefix_end(&keys::tenant(generation, self.handle.id, &tenant));
                tenants.insert(tenant);
                Ok(Some(next))
            })?;
        }
        Ok(tenants)
    }

    /// Returns whether a source has span blocks that an older release stored without columns.
    fn has_outdated_spans(&self, core: &StoreCore, source: (i64, ManifestEntry)) -> Result<bool, Error> {
        if source.1.records[Signal::Traces] == 0 {
            return Ok(false);
        }

        let input = self.open(core);
        for tenant in self.tenants(core)? {
            if input.reader(source, &tenant).has_empty_span_filter()? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Opens the sources for reading.
    pub(super) fn open<'a>(&'a self, core: &'a StoreCore) -> CompactionInput<'a> {
        CompactionInput {
            context: core.read_context(),
            shard: self.handle.id,
            sources: &self.sources,
            tombstones: &self.tombstones,
            cache: ReadCache::new(0, 0),
            bytes_read: AtomicU64::new(0),
        }
    }
}

/// A planned compaction.
pub(crate) struct CompactionPlan {
    /// The number of the retention class.
    pub(crate) class: u8,
    /// The start of the first window, in milliseconds.
    pub(crate) start_ms: i64,
    /// The number of windows covered.
    pub(crate) windows: u16,
    pub(crate) shards: Vec<ShardSources>,
    /// The time against which log retention rules are evaluated.
    pub(crate) now_ms: i64,
}

/// The retention class and time range of a planned compaction.
struct PlannedRange {
    class: u8,
    start_ms: i64,
    end_ms: i64,
}

/// The shards' generations in one retention class and time range.
#[derive(Default)]
struct RangeSources {
    ready: Vec<ShardSources>,
    /// The shards that have waited too long for their base.
    starved: Vec<ShardId>,
}

/// Returns the compactions that are due, longest first, then oldest first. `lengths` has their window counts.
/// Also returns the starved shards, whose due compaction can only start after they are flushed.
///
/// If `forced` is set, compactions that cost more than they save are included, and compactions of the
/// shortest length may cover a time range that has not ended yet.
pub(super) fn plan_compactions(
    core: &StoreCore,
    corrupt: &CorruptRanges,
    lengths: &[u16],
    now_ms: i64,
    forced: bool,
) -> (Vec<CompactionPlan>, HashSet<ShardId>) {
    let mut plans = Vec::new();
    let mut starved = HashSet::new();
    // Skip shorter compactions within the range of a longer one.
    let mut planned_ranges: Vec<PlannedRange> = Vec::new();
    let mut lengths = lengths.to_vec();
    lengths.sort_unstable_by(|a, b| b.cmp(a));

    for (length_index, windows) in lengths.iter().copied().enumerate() {
        let range_len_ms = core.config.window_ms.saturating_mul(i64::from(windows));
        let is_month = windows == WINDOWS_PER_MONTH;
        let is_shortest = !is_month && length_index + 1 == lengths.len();
        for ((class, start_ms), sources) in group_by_range(core, windows, range_len_ms, now_ms, forced) {
            let shards = sources.ready;
            if !core.allows_window_count(class, windows) || (is_month && !has_enough_days(core, &shards)) {
                continue;
            }

            let end_ms = start_ms.saturating_add(range_len_ms);
            let has_ended = end_ms.saturating_add(2 * core.config.window_ms) <= now_ms;
            let is_eligible = has_ended || (forced && is_shortest);
            let is_corrupt = corrupt.lock().contains(&(class, start_ms, windows));
            let is_disjoint = |planned: &PlannedRange| {
                planned.class != class || end_ms <= planned.start_ms || start_ms >= planned.end_ms
            };
            let is_available = !is_corrupt && planned_ranges.iter().all(is_disjoint);

            if has_ended && !is_corrupt {
                starved.extend(sources.starved);
            }
            if is_eligible
                && is_available
                && (is_worthwhile(&shards, windows) || (forced && !shards.is_empty()))
            {
                planned_ranges.push(PlannedRange { class, start_ms, end_ms });
                plans.push(CompactionPlan { class, start_ms, windows, shards, now_ms });
            }
        }
    }
    (plans, starved)
}

/// Groups local generations by retention class and by time range, where each range is `windows` windows long. A
/// shard is ready in a group if it has several generations in the range and all of them can be compacted.
/// If `forced` is set, one generation with outdated spans is enough.
fn group_by_range(
    core: &StoreCore,
    windows: u16,
    range_len_ms: i64,
    now_ms: i64,
    forced: bool,
) -> BTreeMap<(u8, i64), RangeSources> {
    let is_month = windows == WINDOWS_PER_MONTH;
    let mut groups: BTreeMap<(u8, i64), RangeSources> = BTreeMap::new();
    for handle in core.handles() {
        let mut shard_groups: BTreeMap<(u8, i64), (SourceGenerations, bool)> = BTreeMap::new();
        let (base, tombstones) = {
            let shard = handle.state.read();
            if shard.corruption.is_some() {
                continue;
            }

            for (window_ms, manifest) in &shard.manifest {
                let start_ms = window_ms.div_euclid(range_len_ms) * range_len_ms;
                for entry in manifest.iter().filter(|entry| entry.cold.is_none()) {
                    let group = shard_groups.entry((entry.class, start_ms));
                    let (sources, is_compactable) = group.or_insert_with(|| (Vec::new(), true));
                    *is_compactable &= entry.window_count <= windows && !shard.is_frozen(*window_ms, entry);
                    sources.push((*window_ms, *entry));
                }
            }
            if is_month {
                shard_groups
                    .retain(|(class, start_ms), _| core.allows_month(&shard, *class, *start_ms, now_ms));
            }
            (shard.base.seq, shard.tombstones.up_to(shard.base.seq))
        };

        for (group_key, (mut sources, is_compactable)) in shard_groups {
            // A compaction would fail on corrupt data, and its output would appear to include lost data.
            let (_, start_ms) = group_key;
            let is_intact = !core.corruptions.has_corruption_in(
                handle.id,
                start_ms,
                start_ms.saturating_add(range_len_ms),
            );
            if !is_compactable || !is_intact || (sources.len() < 2 && !forced) {
                continue;
            }

            // WAL replay starts at the shard's base. If a generation has data from later entries, replay needs
            // its per-window manifest entry, so it cannot be compacted yet.
            let group = groups.entry(group_key).or_default();
            if max_flushed_seq(&sources) > base {
                let mut by_window = sources.chunk_by(|(a_ms, _), (b_ms, _)| a_ms == b_ms);
                if by_window.any(|generations| generations.len() >= MAX_WAITING_GENERATIONS) {
                    group.starved.push(handle.id);
                }
                continue;
            }

            let only_source = sources.first().copied().filter(|_| sources.len() == 1);
            if !is_month {
                // The output sorts after all generations of the first window, so it must replace all of them.
                let first_window_len = sources.partition_point(|(window_ms, _)| *window_ms == start_ms);
                sources.truncate(MAX_SOURCES.max(first_window_len));
            }

            // If the check fails, so will the compaction, which reports the error.
            let shard = ShardSources { handle: Arc::clone(&handle), sources, tombstones: tombstones.clone() };
            if only_source.is_none_or(|source| shard.has_outdated_spans(core, source).unwrap_or(true)) {
                group.ready.push(shard);
            }
        }
    }
    groups
}

/// Returns whether the sources in a month cover enough days to be stored as one generation.
fn has_enough_days(core: &StoreCore, shards: &[ShardSources]) -> bool {
    let sources = || shards.iter().flat_map(|shard_sources| &shard_sources.sources);
    let days: HashSet<i64> =
        sources().map(|(window_ms, _)| day_start(*window_ms, core.config.window_ms)).collect();
    days.len() >= MIN_DAYS_PER_MONTH || sources().any(|(_, entry)| entry.is_month())
}

/// Returns whether a compaction saves more than it costs.
fn is_worthwhile(shards: &[ShardSources], windows: u16) -> bool {
    let mut compacted_records = 0;
    let mut late_records = 0;
    let mut max_late_generations = 0;
    for ShardSources { sources, .. } in shards {
        // A late generation can have the full length too, if it was flushed as a day or a month.
        let Some((_, compacted)) = sources.iter().find(|(_, entry)| entry.window_count == windows) else {
            return true;
        };
        let records: u64 = sources.iter().map(|(_, entry)| entry.records.total()).sum();

        compacted_records += compacted.records.total();
        late_records += records - compacted.records.total();
        max_late_generations = max_late_generations.max(sources.len() - 1);
    }
    max_late_generations >= MIN_LATE_GENERATIONS
        || (max_late_generations > 0 && late_records * LATE_DATA_DIVISOR >= compacted_records)
}

/// Returns the WAL entry up to which the sources contain all data of their windows.
pub(super) fn max_flushed_seq(sources: &[(i64, ManifestEntry)]) -> Seq {
    sources.iter().map(|(_, entry)| entry.through).max().unwrap_or_default()
}
