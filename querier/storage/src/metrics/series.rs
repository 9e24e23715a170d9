//! Lists series in label order, reading no more than the limit requires, and estimates the cost of a query.

use foldhash::HashSet;
use roaring::{MultiOps, RoaringBitmap};
use tricord_fragment::Estimate;
use tricord_model::{Labels, Matcher};

use super::disk::Chosen;
use super::ordered::{Ordered, Places};
use super::postings::Postings;
use super::samples::{alternatives, bound};
use crate::Error;
use crate::reader::{FEW, Range, Reader};
use crate::shard::Shard;
use crate::signal::Signal;
use crate::window::disk::GenerationReader;

impl Reader {
    /// Returns the sorted label sets of the series that match any selector and have data in a window that
    /// overlaps the range. An empty `matchers` selects all series. The result ends at `until` and has at most
    /// `limit` entries; 0 means unlimited.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`] if the query is canceled.
    pub fn series(
        &self,
        matchers: &[Vec<Matcher>],
        (start_ms, end_ms): (i64, i64),
        limit: u64,
        until: Option<&Labels>,
    ) -> Result<Vec<Labels>, Error> {
        let Some(range) = self.range(start_ms, end_ms) else { return Ok(Vec::new()) };
        let (mut loose, mut on_disk) = (Vec::new(), Vec::new());
        for handle in self.handles.iter() {
            self.check_cancel()?;
            let (generations, mut deletes) = {
                let shard = self.read(handle)?;
                let series = self.in_head(&shard, matchers, range).into_iter();
                loose.extend(series.filter_map(|id| Some(shard.registry.labels(shard.registry.get(id)?))));
                (
                    self.generations(&shard, range, |listed| listed.records[Signal::Metrics] > 0)?,
                    self.deletes(&shard, range),
                )
            };
            keep_first(&mut loose, bound(limit).saturating_mul(2), bound(limit));
            let mut seen = HashSet::default();
            for of in generations {
                self.check_cancel()?;
                let disk = self.disk(of, handle.id);
                if !self.hide(&deletes, &of) && few(&disk, matchers, &mut seen, &mut loose)? {
                    continue;
                }
                let places = self.places(&disk, &of, matchers, &mut deletes)?;
                on_disk.extend(Places::new(disk, places, &mut |labels| {
                    loose.push(labels);
                    if loose.len() > bound(limit).saturating_mul(2) {
                        self.check_cancel()?;
                        keep_first(&mut loose, 0, bound(limit));
                    }
                    Ok(())
                })?);
            }
        }
        keep_first(&mut loose, 0, bound(limit));
        if on_disk.is_empty() {
            loose.truncate(loose.partition_point(|labels| until.is_none_or(|until| labels <= until)));
            return Ok(loose);
        }
        let mut ordered = Ordered::new(loose, on_disk)?;
        let mut found = Vec::new();
        while found.len() < bound(limit) {
            let Some(labels) = ordered.next()? else { break };
            if until.is_some_and(|until| labels > *until) {
                break;
            }
            found.push(labels);
            if found.len().is_multiple_of(1024) {
                self.check_cancel()?;
            }
        }
        Ok(found)
    }

    /// Estimates from the index how many series and samples a query would read. Assumes that all series in a
    /// window have the same number of samples, spread evenly over the window.
    ///
    /// # Errors
    /// Same as [`StoreReader::series`].
    pub fn estimate(&self, matchers: &[Vec<Matcher>], start_ms: i64, end_ms: i64) -> Result<Estimate, Error> {
        let Some(range) = self.range(start_ms, end_ms) else { return Ok(Estimate::default()) };
        let window_ms = self.core.config.window_ms.max(1);
        let overlap = |start_ms: i64, span_ms: i64| {
            let from = range.from_ms.max(start_ms);
            let until = range.until_ms.saturating_add(1).min(start_ms.saturating_add(span_ms));
            until.saturating_sub(from).max(0) as f64 / span_ms as f64
        };
        let (mut series, mut samples) = (0, 0.0);
        for handle in self.handles.iter() {
            self.check_cancel()?;
            let (mut most, generations) = {
                let shard = self.read(handle)?;
                let ids = self.in_head(&shard, matchers, range);
                for (start_ms, window) in self.windows(&shard.windows, range) {
                    for memtable in
                        window.memtables().filter(|memtable| !memtable.tables.metrics.columns.is_empty())
                    {
                        let matched =
                            ids.iter().filter(|id| memtable.tables.metrics.columns.contains_key(id)).count();
                        samples += memtable.tables.metrics.samples as f64
                            / memtable.tables.metrics.columns.len() as f64
                            * matched as f64
                            * overlap(start_ms, window_ms);
                    }
                }
                (ids.len(), self.generations(&shard, range, |listed| listed.records[Signal::Metrics] > 0)?)
            };
            for of in generations {
                let disk = self.disk(of, handle.id);
                let mut ids = RoaringBitmap::new();
                for matchers in alternatives(matchers) {
                    ids |= disk.select(matchers)?;
                }
                let all = f64::from(disk.series_count()?.max(1));
                samples += of.1.records[Signal::Metrics] as f64 / all
                    * ids.len() as f64
                    * overlap(of.0, self.span_ms(&of.1));
                // Take the maximum instead of the sum, because the windows mostly contain the same series.
                most = most.max(ids.len());
            }
            series += most;
        }
        Ok(Estimate { series, samples: samples.round() as u64 })
    }

    /// Returns the matching series in the head that have data in a window that overlaps the range.
    fn in_head(&self, shard: &Shard, matchers: &[Vec<Matcher>], range: Range) -> RoaringBitmap {
        let matched = self.matched_in_head(shard, matchers, range);
        matched.map(|(_, ids, has)| ids.into_iter().filter(|id| has(*id)).collect()).unwrap_or_default()
    }

    /// Returns the tenant's postings, the IDs of the matching series in the head, and a predicate for whether
    /// a series has data in a window that overlaps the range. Returns `None` if no series can qualify.
    pub(super) fn matched_in_head<'s>(
        &self,
        shard: &'s Shard,
        matchers: &[Vec<Matcher>],
        range: Range,
    ) -> Option<(&'s Postings, RoaringBitmap, impl Fn(u32) -> bool + use<'s>)> {
        let memtables = self.windows(&shard.windows, range).flat_map(|(_, window)| window.memtables());
        let columns: Vec<_> = memtables.map(|memtable| &memtable.tables.metrics.columns).collect();
        if columns.is_empty() {
            return None;
        }
        let tenant = shard.registry.find_tenant(&self.tenant)?;
        let ids = alternatives(matchers).map(|matchers| shard.registry.select(tenant, matchers)).union();
        let has = move |id: u32| columns.iter().any(|columns| columns.contains_key(&id));
        (!ids.is_empty()).then_some((shard.registry.postings(tenant)?, ids, has))
    }
}

/// Adds the matching series of a generation to `result` if there are few of them, and returns whether it did.
/// The labels of a small selection are cached across queries and cheap to sort. `seen` holds the fingerprints
/// that were already added.
fn few(
    disk: &GenerationReader<'_>,
    matchers: &[Vec<Matcher>],
    seen: &mut HashSet<u128>,
    found: &mut Vec<Labels>,
) -> Result<bool, Error> {
    let mut places = 0;
    for matchers in matchers {
        places += disk.places(matchers)?.len();
    }
    if matchers.is_empty() || places > FEW {
        return Ok(false);
    }
    for matchers in matchers {
        let Chosen::Rows(rows) = disk.rows(matchers, |_| None)? else { return Ok(false) };
        found.extend(rows.iter().filter(|row| seen.insert(row.fingerprint)).map(|row| row.labels.clone()));
    }
    Ok(true)
}

/// Sorts and deduplicates the list and truncates it to `limit`, if it is longer than `threshold`.
fn keep_first(all: &mut Vec<Labels>, more_than: usize, first: usize) {
    if all.len() > more_than {
        // The stable sort takes advantage of the sorted runs in the list.
        all.sort();
        all.dedup();
        all.truncate(first);
    }
}
