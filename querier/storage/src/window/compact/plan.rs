//! Chooses the windows to compact.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tricord_model::{Seq, Tenant};

use crate::Error;
use crate::metrics::deletes::Tombstone;
use crate::shard::ManifestEntry;
use crate::shard::handle::ShardHandle;
use crate::store_core::StoreCore;
use crate::window::keys;
use crate::window::source::GenerationSource;

/// Maximum source generations per shard. The next compaction handles the rest.
const MAX_SOURCES: usize = 256;
/// A compacted window is compacted again if it has this many late generations.
const LATE_GENERATIONS: usize = 8;
/// It is also compacted again if its late generations have at least its record count divided by this value.
const LATE_PART: u64 = 8;

/// The window start and manifest entry of each source generation, in WAL order.
pub(super) type Sources = Vec<(i64, ManifestEntry)>;

/// Class, start time and window count of each compaction that found corruption. It is not retried until a
/// restart.
pub(super) type CorruptRanges = Mutex<HashSet<(u8, i64, u16)>>;

/// The input of a compaction from one shard.
pub(crate) struct ShardSources {
    pub(crate) handle: Arc<ShardHandle>,
    pub(crate) sources: Sources,
    /// Tombstones up to the shard's WAL base. The compaction omits the data that they hide.
    pub(crate) deletes: Vec<Arc<Tombstone>>,
}

impl ShardSources {
    /// Returns the last WAL entry whose tombstone the compaction applies.
    pub(super) fn deleted(&self) -> Seq {
        let before = self.sources.iter().map(|(_, listed)| listed.deleted);
        before.chain(self.deletes.last().map(|one| one.seq)).max().unwrap_or_default()
    }

    /// Returns the tenants that have data in the sources.
    pub(crate) fn tenants(&self, source: &dyn GenerationSource) -> Result<BTreeSet<Tenant>, Error> {
        let mut tenants = BTreeSet::new();
        for (window_ms, listed) in &self.sources {
            let of = listed.generation(*window_ms);
            let prefix = keys::shard(of, self.handle.id);
            source.skip_scan(keys::INDEX, &prefix, &keys::after(&prefix), &mut |key| {
                let name = keys::parse_tenant(&prefix, key).and_then(|name| Tenant::new(name).ok());
                let tenant = name.ok_or_else(|| Error::corrupt("a key of the index is malformed"))?;
                let next = keys::after(&keys::tenant(of, self.handle.id, &tenant));
                tenants.insert(tenant);
                Ok(Some(next))
            })?;
        }
        Ok(tenants)
    }
}

/// A planned compaction.
pub(crate) struct Plan {
    /// The number of the retention class.
    pub(super) class: u8,
    /// The start of the first window, in milliseconds.
    pub(crate) start_ms: i64,
    /// The number of windows covered.
    pub(crate) windows: u16,
    pub(super) parts: Vec<ShardSources>,
    /// The time against which log retention rules are evaluated.
    pub(crate) now_ms: i64,
}

impl Plan {
    /// Returns the end of the last window, in milliseconds.
    pub(crate) fn end_ms(&self, window_len_ms: i64) -> i64 {
        self.start_ms.saturating_add(window_len_ms.saturating_mul(i64::from(self.windows)))
    }

    /// Returns the index of a window within the compacted range.
    pub(crate) fn place(&self, window_ms: i64, window_len_ms: i64) -> usize {
        usize::try_from((window_ms - self.start_ms) / window_len_ms.max(1)).unwrap_or(0)
    }
}

/// Returns the compactions that are due, longest first, then oldest first. If `forced`, returns every
/// possible compaction, but a range that has not ended is compacted only at the shortest length.
pub(super) fn merge_plans(core: &StoreCore, corrupt: &CorruptRanges, now_ms: i64, forced: bool) -> Vec<Plan> {
    let mut plans = Vec::new();
    // Skip shorter compactions within the range of a longer one.
    let mut taken: Vec<(u8, i64, i64)> = Vec::new();
    let mut lengths = core.config.merge_windows.clone();
    lengths.sort_unstable_by(|a, b| b.cmp(a));
    for (nth, windows) in lengths.iter().copied().enumerate() {
        let span_ms = core.config.window_ms.saturating_mul(i64::from(windows));
        let is_last = nth + 1 == lengths.len();
        for ((class, start_ms), parts) in by_span(core, windows, span_ms) {
            // Retention drops whole generations, so their length must be small relative to the retention
            // period.
            if core.classes.keep_ms(class).is_some_and(|keep_ms| span_ms > keep_ms / 4) {
                continue;
            }
            let end_ms = start_ms.saturating_add(span_ms);
            let is_over = end_ms.saturating_add(2 * core.config.window_ms) <= now_ms;
            let may = is_over || (forced && is_last);
            let is_spoiled = corrupt.lock().contains(&(class, start_ms, windows));
            let is_apart = |of: &(u8, i64, i64)| of.0 != class || end_ms <= of.1 || start_ms >= of.2;
            let is_free = !is_spoiled && taken.iter().all(is_apart);
            if may && is_free && (is_worth_it(&parts, windows) || (forced && !parts.is_empty())) {
                taken.push((class, start_ms, end_ms));
                plans.push(Plan { class, start_ms, windows, parts, now_ms });
            }
        }
    }
    plans
}

/// Groups generations by retention class and range of `windows` windows. A shard is included if it has
/// several generations in the range and none that is longer.
fn by_span(core: &StoreCore, windows: u16, span_ms: i64) -> BTreeMap<(u8, i64), Vec<ShardSources>> {
    let mut spans: BTreeMap<(u8, i64), Vec<ShardSources>> = BTreeMap::new();
    for handle in core.handles() {
        let mut of_shard: BTreeMap<(u8, i64), (Sources, bool)> = BTreeMap::new();
        let deletes = {
            let shard = handle.state.read();
            if shard.damage.is_some() {
                continue;
            }
            for (window_ms, manifest) in &shard.manifest {
                let start_ms = window_ms.div_euclid(span_ms) * span_ms;
                for listed in manifest {
                    let of = of_shard.entry((listed.class, start_ms));
                    let (sources, fits) = of.or_insert_with(|| (Vec::new(), true));
                    // Until the WAL base has passed a generation, a replay needs each window's own manifest
                    // entry.
                    *fits &= listed.windows <= windows && listed.through <= shard.base.seq;
                    sources.push((*window_ms, *listed));
                }
            }
            shard.tombstones.through(shard.base.seq)
        };
        for (place, (mut sources, fits)) in of_shard {
            // A compaction would fail on corrupt data, and its output would appear to include lost data.
            let (_, start_ms) = place;
            let is_whole = !core.damages.touches(handle.id, start_ms, start_ms.saturating_add(span_ms));
            if fits && is_whole && sources.len() > 1 {
                sources.truncate(MAX_SOURCES);
                let part = ShardSources { handle: Arc::clone(&handle), sources, deletes: deletes.clone() };
                spans.entry(place).or_default().push(part);
            }
        }
    }
    spans
}

/// Returns whether a compaction saves more than it costs.
fn is_worth_it(parts: &[ShardSources], windows: u16) -> bool {
    let (mut merged, mut late, mut most) = (0, 0, 0);
    for part in parts {
        let (long, short): (Vec<_>, Vec<_>) =
            part.sources.iter().partition(|(_, listed)| listed.windows == windows);
        if long.is_empty() {
            return true;
        }
        merged += long.iter().map(|(_, listed)| listed.records.total()).sum::<u64>();
        late += short.iter().map(|(_, listed)| listed.records.total()).sum::<u64>();
        most = most.max(short.len());
    }
    most >= LATE_GENERATIONS || (most > 0 && late * LATE_PART >= merged)
}

/// Returns the WAL entry up to which the sources contain all data of their windows.
pub(super) fn through(sources: &[(i64, ManifestEntry)]) -> Seq {
    sources.iter().map(|(_, listed)| listed.through).max().unwrap_or_default()
}
