//! Reads a shard's head in chunks of bounded work, and releases the shard's lock between them.
//!
//! One thread applies the WAL of all shards, so a reader that kept one lock would stop all writes of the node. Between
//! chunks, a scan therefore keeps only series IDs and label strings, and the shard may change:
//!
//! - A **write** is concurrent with the query, which may see it in some series and not in others. A chunk does
//!   not end within the consecutive buckets of a classic histogram, so that they stay consistent with each other.
//! - A **flush** moves samples to disk, after which their series may be evicted. Readers list the generations and
//!   tombstones after their last chunk, so they find these samples there.
//! - A **flush** or a **delete** also restarts the scan, so that it counts no sample twice and sees all of the delete
//!   or nothing. After [`MAX_RESTARTS`] the scan continues instead, because a busy shard must not starve it. Merging
//!   then removes the duplicates.
//! - A **change of the registry's version** always restarts the scan, because an ID may now denote another series.
//! - The **removal or replacement of the shard** fails the scan with an error on which the engine retries.

use std::ops::ControlFlow;
use std::sync::Arc;

use parking_lot::RwLockReadGuard;
use roaring::RoaringBitmap;
use tricord_model::Matcher;

use super::StoreReader;
use crate::Error;
use crate::metrics::postings::{HeadPostings, POSTINGS_PER_CANDIDATE};
use crate::metrics::registry::{HeadSeries, SeriesRegistry};
use crate::shard::Shard;
use crate::shard::handle::{MAX_COST_PER_LOCK, ShardHandle};

/// The number of restarts after which a scan tolerates flushes and deletes.
pub(crate) const MAX_RESTARTS: usize = 3;
/// Decoding this many samples, or processing this many IDs of a postings list, costs as much as visiting a series.
const ITEMS_PER_COST: usize = 64;

/// The number of series by which a chunk may exceed its budget to complete a classic histogram.
const MAX_EXTRA_BUCKETS: usize = 256;

/// One attempt to read the head of a shard. Every method that takes `&mut self` may release the lock for a while.
pub(super) struct HeadScan<'r> {
    reader: &'r StoreReader,
    handle: &'r ShardHandle,
    shard: RwLockReadGuard<'r, Shard>,
    /// The number of the reader's tenant in the registry.
    tenant: Option<u32>,
    /// The cost that remains until the lock is released.
    budget: usize,
    tolerates_removals: bool,
    should_restart: bool,
}

/// The series that a scan visits under one lock. The iterator ends when the budget is used up.
pub(super) struct SeriesChunk<'c> {
    registry: &'c SeriesRegistry,
    ids: &'c mut dyn Iterator<Item = u32>,
    budget: &'c mut usize,
    last: Option<&'c HeadSeries>,
    extra_buckets: usize,
}

impl SeriesChunk<'_> {
    /// Shortens the chunk by the cost of decoding `samples`.
    pub(super) fn charge_samples(&mut self, samples: usize) {
        *self.budget = self.budget.saturating_sub(samples / ITEMS_PER_COST);
    }

    fn should_complete_histogram(&self) -> bool {
        let is_finite_bucket = |series: &HeadSeries| {
            let mut pairs = self.registry.label_sets(series.tenant).pairs(series.labels);
            pairs.any(|(name, value)| name == "le" && value != "+Inf")
        };
        self.extra_buckets < MAX_EXTRA_BUCKETS && self.last.is_some_and(is_finite_bucket)
    }
}

impl<'c> Iterator for SeriesChunk<'c> {
    type Item = &'c HeadSeries;

    fn next(&mut self) -> Option<&'c HeadSeries> {
        while *self.budget > 0 || self.should_complete_histogram() {
            let id = self.ids.next()?;
            match *self.budget {
                0 => self.extra_buckets += 1,
                _ => *self.budget -= 1,
            }

            self.last = self.registry.get(id);
            if self.last.is_some() {
                return self.last;
            }
        }
        None
    }
}

impl StoreReader {
    /// Calls `read` until it finishes without a restart. `read` must pass on the errors of the scan, and must list
    /// generations and tombstones last.
    pub(super) fn scan_head<T>(
        &self,
        handle: &ShardHandle,
        mut read: impl FnMut(&mut HeadScan<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut restarts = 0;
        loop {
            let shard = self.lock_shard(handle)?;
            let tenant = shard.registry.find_tenant(&self.tenant);
            let mut scan = HeadScan {
                reader: self,
                handle,
                shard,
                tenant,
                budget: MAX_COST_PER_LOCK,
                tolerates_removals: restarts >= MAX_RESTARTS,
                should_restart: false,
            };

            let result = read(&mut scan);
            if !scan.should_restart {
                return result;
            }
            restarts += 1;
        }
    }
}

impl HeadScan<'_> {
    pub(super) fn shard(&self) -> &Shard {
        &self.shard
    }

    pub(super) fn tenant(&self) -> Option<u32> {
        self.tenant
    }

    pub(super) fn postings(&self) -> Option<&HeadPostings> {
        self.shard.registry.postings(self.tenant?)
    }

    /// Subtracts `cost` from the budget, and lets writers in if that uses it up.
    pub(super) fn spend(&mut self, cost: usize) -> Result<(), Error> {
        self.run_detached(cost, || ())
    }

    /// Runs `work`, which does not need the shard. Releases the lock for it if `cost` uses up the budget.
    pub(super) fn run_detached(&mut self, cost: usize, work: impl FnOnce()) -> Result<(), Error> {
        if cost < self.budget {
            self.budget -= cost;
            work();
            return Ok(());
        }

        let reader = self.reader;
        self.budget = MAX_COST_PER_LOCK;
        if reader.io_policy.deadline.is_some() {
            // Such a reader must not wait for the lock again, and its deadline limits how long it keeps the lock.
            reader.check_deadline();
            return reader.check_cancel().map(|()| work());
        }

        let version = self.shard.registry.version();
        let removals = self.shard.removals;
        RwLockReadGuard::unlocked(&mut self.shard, || {
            work();
            (reader.pause_hook)();
            reader.check_cancel()
        })?;

        self.shard.check_not_fenced()?;
        if !reader.core.is_registered(self.handle) {
            return Err(Error::UnknownShard(self.handle.id));
        }
        self.should_restart = version != self.shard.registry.version()
            || (removals != self.shard.removals && !self.tolerates_removals);
        if self.should_restart { Err(Error::Cancelled) } else { Ok(()) }
    }

    /// Visits the series `ids` in ascending order, skipping those that have been removed. `visit` must exhaust each
    /// chunk.
    pub(super) fn visit_series(
        &mut self,
        ids: &RoaringBitmap,
        mut visit: impl FnMut(&Shard, SeriesChunk<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut ids = ids.iter().peekable();
        while ids.peek().is_some() {
            self.spend(0)?;
            let shard: &Shard = &self.shard;
            visit(
                shard,
                SeriesChunk {
                    registry: &shard.registry,
                    ids: &mut ids,
                    budget: &mut self.budget,
                    last: None,
                    extra_buckets: 0,
                },
            )?;
        }
        Ok(())
    }

    /// Removes the series for which `is_wanted` returns `false` from `ids`.
    pub(super) fn retain_series(
        &mut self,
        ids: &mut RoaringBitmap,
        mut is_wanted: impl FnMut(&SeriesRegistry, &HeadSeries) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let mut rejected = RoaringBitmap::new();
        self.visit_series(ids, |shard, chunk| {
            for series in chunk {
                if !is_wanted(&shard.registry, series)? {
                    rejected.insert(series.id);
                }
            }
            Ok(())
        })?;
        *ids -= rejected;
        Ok(())
    }

    /// Returns whether `predicate` is true for any chunk of `ids`.
    pub(super) fn has_any(
        &mut self,
        ids: &RoaringBitmap,
        predicate: impl Fn(&Shard, &[u32]) -> bool,
    ) -> Result<bool, Error> {
        let mut ids = ids.iter().peekable();
        while ids.peek().is_some() {
            let chunk: Vec<u32> = ids.by_ref().take(self.budget.max(1)).collect();
            if predicate(self.shard(), &chunk) {
                return Ok(true);
            }
            self.spend(chunk.len())?;
        }
        Ok(false)
    }

    /// Returns the tenant's label name that follows `previous` in sorted order.
    pub(super) fn next_name(&mut self, previous: Option<&str>) -> Result<Option<Arc<str>>, Error> {
        self.spend(1)?;
        Ok(self.postings().and_then(|postings| postings.next_name(previous)))
    }

    /// Visits the values of a label in sorted order, each with its series, until `visit` breaks. Returns whether it
    /// has visited all values. `visit` continues with the number of series IDs that it has read.
    pub(super) fn visit_values(
        &mut self,
        name: &str,
        mut visit: impl FnMut(&Shard, &Arc<str>, &RoaringBitmap) -> ControlFlow<(), u64>,
    ) -> Result<bool, Error> {
        let mut next: Option<Arc<str>> = None;
        loop {
            self.spend(0)?;
            let shard: &Shard = &self.shard;
            let postings = self.tenant.and_then(|tenant| shard.registry.postings(tenant));
            let Some(postings) = postings else { return Ok(true) };

            let first = next.take();
            for (value, ids) in postings.values_from(name, first.as_deref().unwrap_or_default()) {
                if self.budget == 0 {
                    next = Some(Arc::clone(value));
                    break;
                }
                let ControlFlow::Continue(id_count) = visit(shard, value, ids) else { return Ok(false) };
                self.budget = self.budget.saturating_sub(postings_cost(id_count));
            }
            if next.is_none() {
                return Ok(true);
            }
        }
    }

    /// Returns the IDs of the tenant's series that satisfy all matchers. They may include removed series.
    pub(super) fn select(&mut self, matchers: &[Matcher]) -> Result<RoaringBitmap, Error> {
        let Some(tenant) = self.tenant else { return Ok(RoaringBitmap::new()) };
        let (mut ids, postponed) = self.shard.registry.select_within(tenant, matchers, &mut self.budget);
        self.spend(postings_cost(ids.len()))?;

        for matcher in postponed {
            if !self.filter_by_values(&mut ids, matcher)? {
                self.retain_series(&mut ids, |registry, series| Ok(registry.is_match(series, matcher)))?;
            }
        }
        Ok(ids)
    }

    /// Removes the series that do not satisfy a matcher from `ids`, by testing each value of its label. Returns `false`
    /// and leaves `ids` unchanged if testing each series is cheaper.
    fn filter_by_values(&mut self, ids: &mut RoaringBitmap, matcher: &Matcher) -> Result<bool, Error> {
        let value_count = self.postings().map_or(0, |postings| postings.value_count(&matcher.name));
        if ids.len() <= value_count as u64 {
            return Ok(false);
        }

        // If series without the label match, the series with a value that does not match are removed.
        let matches_empty = matcher.matches_empty();
        let max_postings = ids.len() * POSTINGS_PER_CANDIDATE;
        let mut differing = RoaringBitmap::new();
        let mut posting_count = 0;
        let is_complete = self.visit_values(&matcher.name, |_, value, series_ids| {
            if matcher.matches(value) == matches_empty {
                return ControlFlow::Continue(0);
            }

            posting_count += series_ids.len();
            if posting_count > max_postings {
                return ControlFlow::Break(());
            }
            differing.extend(series_ids.iter());
            ControlFlow::Continue(series_ids.len())
        })?;

        if !is_complete {
            return Ok(false);
        }
        if matches_empty {
            *ids -= differing;
        } else {
            *ids &= differing;
        }
        Ok(true)
    }
}

fn postings_cost(id_count: u64) -> usize {
    1 + id_count as usize / ITEMS_PER_COST
}
