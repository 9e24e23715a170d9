//! Selects exemplars by label matchers and time range.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use tricord_model::{Exemplar, Labels, Matcher};

use super::samples::{limit_to_usize, selectors_or_all};
use crate::Error;
use crate::keys::{self, KeySection};
use crate::metrics::disk::decode_exemplar_block;
use crate::metrics::flush::sort_exemplars;
use crate::reader::{StoreReader, TimeRange};
use crate::shard::handle::ShardHandle;

impl StoreReader {
    /// Returns the exemplars in `[start_ms, end_ms]` of the series that match any selector, sorted by labels
    /// and then by time. An empty `matchers` selects all series. Returns at most `limit` series; 0 means
    /// unlimited.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`] if the query is canceled.
    pub fn exemplars(
        &self,
        matchers: &[Vec<Matcher>],
        start_ms: i64,
        end_ms: i64,
        limit: u64,
    ) -> Result<Vec<(Labels, Vec<Exemplar>)>, Error> {
        let Some(range) = self.retained_range(start_ms, end_ms) else { return Ok(Vec::new()) };
        let mut by_labels: BTreeMap<Labels, Vec<Exemplar>> = BTreeMap::new();
        for handle in self.handles.iter() {
            for matchers in selectors_or_all(matchers) {
                self.check_cancel()?;
                self.collect_shard_exemplars(handle, matchers, range, &mut by_labels)?;
            }
        }

        for exemplars in by_labels.values_mut() {
            exemplars.retain(|exemplar| (range.from_ms..=range.until_ms).contains(&exemplar.t_ms));
            sort_exemplars(exemplars);
        }
        let by_labels = by_labels.into_iter().filter(|(_, exemplars)| !exemplars.is_empty());
        Ok(by_labels.take(limit_to_usize(limit)).collect())
    }

    /// Visits the flushed exemplars of all series in `range`, and decodes one block at a time. A series is visited
    /// once per generation.
    pub(crate) fn scan_stored_exemplars(
        &self,
        range: TimeRange,
        visit: &mut dyn FnMut(&Labels, &[Exemplar]),
    ) -> Result<(), Error> {
        for handle in self.handles.iter() {
            let shard = self.lock_shard(handle)?;
            let generations = self.generations(&shard, range, |_| true)?;
            let mut deletes = self.tombstone_matcher(&shard, range);
            drop(shard);

            for generation in generations {
                let reader = self.generation_reader(generation, handle.id);
                let prefix = keys::section(reader.prefix(), KeySection::Exemplars);
                reader.scan(keys::DATA, &prefix, &keys::prefix_end(&prefix), &mut |_, block| {
                    self.check_cancel()?;
                    let mut by_id: BTreeMap<u32, Vec<Exemplar>> =
                        decode_exemplar_block(block)?.into_iter().collect();
                    let ids: RoaringBitmap = by_id.keys().copied().collect();

                    reader.scan_series(&ids, &mut |id, series| {
                        let labels = series.labels()?;
                        let applied_through = generation.1.deletes_applied_through;
                        let deleted = deletes.deleted_ranges(labels.fingerprint(), &labels, applied_through);

                        let mut exemplars = by_id.remove(&id).unwrap_or_default();
                        exemplars.retain(|exemplar| {
                            (range.from_ms..=range.until_ms).contains(&exemplar.t_ms)
                                && !deleted.contains(exemplar.t_ms)
                        });
                        visit(&labels, &exemplars);
                        Ok(())
                    })?;
                    Ok(true)
                })?;
            }
        }
        Ok(())
    }

    fn collect_shard_exemplars(
        &self,
        handle: &ShardHandle,
        matchers: &[Matcher],
        range: TimeRange,
        by_labels: &mut BTreeMap<Labels, Vec<Exemplar>>,
    ) -> Result<(), Error> {
        let mut head: Vec<(Labels, Vec<Exemplar>)> = Vec::new();
        let (generations, mut deletes) = self.scan_head(handle, |scan| {
            scan.run_detached(head.len(), || head.clear())?;
            let ids = scan.select(matchers)?;
            scan.visit_series(&ids, |shard, chunk| {
                for series in chunk {
                    let memtables = self.overlapping_memtables(shard, range);
                    let columns =
                        memtables.filter_map(|(_, memtable)| memtable.tables.metrics.columns.get(&series.id));
                    for column in columns.filter(|column| !column.exemplars().is_empty()) {
                        head.push((shard.registry.labels(series), column.exemplars().to_vec()));
                    }
                }
                Ok(())
            })?;

            let shard = scan.shard();
            Ok((self.generations(shard, range, |_| true)?, self.tombstone_matcher(shard, range)))
        })?;
        for (labels, exemplars) in head {
            by_labels.entry(labels).or_default().extend(exemplars);
        }

        for generation in generations {
            let has_tombstones = self.has_tombstones(&deletes, &generation);
            let reader = self.generation_reader(generation, handle.id);
            let ids = reader.select(matchers)?;
            let mut by_id = BTreeMap::new();
            reader.scan_exemplars(&ids, &mut |id, exemplars| drop(by_id.insert(id, exemplars)))?;

            let ids = by_id.keys().copied().collect();
            reader.scan_series(&ids, &mut |id, series| {
                let labels = series.labels()?;
                let mut exemplars = by_id.remove(&id).unwrap_or_default();
                if has_tombstones {
                    let deleted_ranges = deletes.deleted_ranges(
                        labels.fingerprint(),
                        &labels,
                        generation.1.deletes_applied_through,
                    );
                    exemplars.retain(|exemplar| !deleted_ranges.contains(exemplar.t_ms));
                }
                by_labels.entry(labels).or_default().extend(exemplars);
                Ok(())
            })?;
        }
        Ok(())
    }
}
