//! Which windows are merged, and when.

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

/// Generations of a shard that are merged at once at most; what is left over comes with the next merge.
const MAX_SOURCES: usize = 256;
/// Late generations beside a merged one are taken in when there are so many of them …
const LATE_GENERATIONS: usize = 8;
/// … or when they have at least this part of its samples.
const LATE_PART: u64 = 8;

/// Generations: start of the window and manifest entry, in the order of the log.
pub(super) type Sources = Vec<(i64, ManifestEntry)>;

/// Class, start time and window count of each compaction that found corruption. It is not retried until a restart.
pub(super) type CorruptRanges = Mutex<HashSet<(u8, i64, u16)>>;

/// What a merge reads of a shard.
pub(crate) struct ShardSources {
    pub(crate) handle: Arc<ShardHandle>,
    pub(crate) sources: Sources,
    /// What was deleted by entries before the base: none of it goes into the merge.
    pub(crate) deletes: Vec<Arc<Tombstone>>,
}

impl ShardSources {
    /// The entry up to which deletes are carried out in the merge.
    pub(super) fn deleted(&self) -> Seq {
        let before = self.sources.iter().map(|(_, listed)| listed.deleted);
        before.chain(self.deletes.last().map(|one| one.seq)).max().unwrap_or_default()
    }

    /// Whoever has something in the sources.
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

/// A merge.
pub(crate) struct Plan {
    /// The number of the retention class.
    pub(super) class: u8,
    /// Where it starts, in milliseconds.
    pub(crate) start_ms: i64,
    /// Over how many windows it goes.
    pub(crate) windows: u16,
    pub(super) parts: Vec<ShardSources>,
    /// The clock by which log records are past.
    pub(crate) now_ms: i64,
}

impl Plan {
    /// Where it ends, in milliseconds.
    pub(crate) fn end_ms(&self, window_len_ms: i64) -> i64 {
        self.start_ms.saturating_add(window_len_ms.saturating_mul(i64::from(self.windows)))
    }

    /// Where a window stands among the merged ones.
    pub(crate) fn place(&self, window_ms: i64, window_len_ms: i64) -> usize {
        usize::try_from((window_ms - self.start_ms) / window_len_ms.max(1)).unwrap_or(0)
    }
}

/// What is to be merged at this time, longest first, then oldest first. Forced, that is everything that can be, but
/// not over more time than is over.
pub(super) fn merge_plans(core: &StoreCore, corrupt: &CorruptRanges, now_ms: i64, forced: bool) -> Vec<Plan> {
    let mut plans = Vec::new();
    // Of a time that a longer merge takes, a shorter one would be done in vain.
    let mut taken: Vec<(u8, i64, i64)> = Vec::new();
    let mut lengths = core.config.merge_windows.clone();
    lengths.sort_unstable_by(|a, b| b.cmp(a));
    for (nth, windows) in lengths.iter().copied().enumerate() {
        let span_ms = core.config.window_ms.saturating_mul(i64::from(windows));
        let is_last = nth + 1 == lengths.len();
        for ((class, start_ms), parts) in by_span(core, windows, span_ms) {
            // Windows are dropped whole.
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

/// What each shard has more than once in spans of so many windows of a class, and nothing longer.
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
                    // Until the log's begin is behind them, a replay must know what each window has.
                    *fits &= listed.windows <= windows && listed.through <= shard.base.seq;
                    sources.push((*window_ms, *listed));
                }
            }
            shard.tombstones.through(shard.base.seq)
        };
        for (place, (mut sources, fits)) in of_shard {
            // A merge would fail over what is damaged, and would seem to hold what is lost.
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

/// Whether a merge saves more than it costs.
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

/// All entries up to this one are in some generations, as far as they touch their windows.
pub(super) fn through(sources: &[(i64, ManifestEntry)]) -> Seq {
    sources.iter().map(|(_, listed)| listed.through).max().unwrap_or_default()
}
