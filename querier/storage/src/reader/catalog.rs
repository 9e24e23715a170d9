//! Reads catalog records from the head and the generations on disk.

mod deletes;

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use tricord_fragment::catalog::{BUCKET_MS, CatalogQuery, PartialRecord, RecordTimes, TimeBounds};
use tricord_model::Seq;

use crate::Error;
use crate::catalog::CatalogBuilder;
use crate::catalog::encoding::{decode_key, encode, visit_records};
use crate::generation::catalog::CancelCheck;
use crate::generation::{CacheKeyKind, GenerationReader};
use crate::reader::head_scan::HeadScan;
use crate::reader::{StoreReader, TimeRange};
use crate::shard::Shard;
use crate::shard::handle::{MAX_COST_PER_LOCK, ShardHandle};
use crate::signal::SIGNALS;
use deletes::{HiddenTimes, RecordDelete};

/// Merges the records of all memtables and generations that a query reads.
struct RecordCollector {
    query: CatalogQuery,
    horizon_ms: i64,
    max_records: usize,
    /// Times by record key. Labels are decoded only once, after all sources are merged.
    records: HashMap<Vec<u8>, RecordTimes, RandomState>,
}

impl RecordCollector {
    fn is_over_limit(&self) -> bool {
        self.records.len() > self.max_records
    }

    /// Adds a record from a source that already reflects the deletes up to the entry `applied_through`.
    fn add(
        &mut self,
        key: &[u8],
        buckets: &[TimeBounds],
        deletes: &[RecordDelete],
        applied_through: Seq,
    ) -> Result<(), Error> {
        // Data without identity labels has a key that consists of the signal and a label count of 0.
        if matches!(key, [_, 0]) || self.is_over_limit() {
            return Ok(());
        }

        let hidden = HiddenTimes::new(key, self.horizon_ms, deletes, applied_through)?;
        let mut times = RecordTimes::default();
        for bounds in buckets.iter().filter_map(|bounds| hidden.apply(*bounds)) {
            times.add_bucket(self.query, bounds);
        }
        if times.is_empty() {
            return Ok(());
        }

        if let Some(existing) = self.records.get_mut(key) {
            existing.merge(&times);
        } else {
            self.records.insert(key.to_vec(), times);
        }
        Ok(())
    }

    fn finish(self) -> Result<Vec<PartialRecord>, Error> {
        let mut records = Vec::with_capacity(self.records.len());
        for (key, times) in self.records {
            let (signal, labels) = decode_key(&key)?;
            records.push(PartialRecord { signal, labels, times });
        }
        records.sort_unstable_by(|a, b| (a.signal, &a.labels).cmp(&(b.signal, &b.labels)));
        Ok(records)
    }
}

impl StoreReader {
    /// Returns the catalog records that have data in the buckets that `query` touches, sorted by signal and
    /// labels. Returns `None` if there are more than `max_records`.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`].
    pub fn catalog_records(
        &self,
        query: CatalogQuery,
        max_records: usize,
    ) -> Result<Option<Vec<PartialRecord>>, Error> {
        // Read entire buckets, which can extend into windows outside the query's range.
        let from_ms = query.start_ms.saturating_sub(query.start_ms.rem_euclid(BUCKET_MS));
        let until_ms = query.end_ms.saturating_add(BUCKET_MS - 1 - query.end_ms.rem_euclid(BUCKET_MS));
        let Some(range) = self.retained_range(from_ms, until_ms).filter(|_| query.start_ms <= query.end_ms)
        else {
            return Ok(Some(Vec::new()));
        };

        let mut collector =
            RecordCollector { query, horizon_ms: self.horizon_ms, max_records, records: HashMap::default() };
        for handle in self.handles.iter() {
            self.collect_shard_records(handle, range, &mut collector)?;
            if collector.is_over_limit() {
                return Ok(None);
            }
        }
        collector.finish().map(Some)
    }

    fn collect_shard_records(
        &self,
        handle: &ShardHandle,
        range: TimeRange,
        collector: &mut RecordCollector,
    ) -> Result<(), Error> {
        self.check_cancel()?;
        // Merging a record again changes nothing, so a restart needs no rollback.
        let (generations, deletes) = self.scan_head(handle, |scan| {
            let applied = scan.shard().applied.seq;
            let mut deletes = self.record_deletes(scan.shard(), range);
            self.collect_head_records(scan, range, &deletes, collector)?;

            let shard = scan.shard();
            if shard.applied.seq != applied {
                deletes = self.record_deletes(shard, range);
            }
            Ok((self.generations(shard, range, |_| true)?, deletes))
        })?;

        for generation in generations {
            self.check_cancel()?;
            let reader = self.generation_reader(generation, handle.id);
            let catalog = reader.catalog(&|| self.check_cancel())?;
            reader.attribute_corruption(visit_records(&catalog, &mut |key, buckets| {
                collector.add(key, buckets, &deletes, generation.1.deletes_applied_through)
            }))?;
        }
        Ok(())
    }

    fn record_deletes(&self, shard: &Shard, range: TimeRange) -> Vec<RecordDelete> {
        let tombstones = shard
            .tombstones
            .for_tenant(&self.tenant)
            .chain(&self.log_retention_tombstones)
            .filter(|tombstone| tombstone.may_hide(Seq(0), range.from_ms, range.until_ms));
        tombstones.filter_map(|tombstone| RecordDelete::from_tombstone(tombstone)).collect()
    }

    fn collect_head_records(
        &self,
        scan: &mut HeadScan<'_>,
        range: TimeRange,
        deletes: &[RecordDelete],
        collector: &mut RecordCollector,
    ) -> Result<(), Error> {
        let Some(tenant) = scan.tenant() else { return Ok(()) };
        let applied = scan.shard().applied.seq;

        // Between chunks, a memtable is identified by its window and its first entry.
        let memtables = self.overlapping_memtables(scan.shard(), range);
        let keys = Vec::from_iter(memtables.map(|(window_ms, memtable)| (window_ms, memtable.first_seq)));

        for (window_ms, first_seq) in keys {
            for signal in 0..SIGNALS.len() {
                let mut last = None;
                while !collector.is_over_limit() {
                    let window = scan.shard().windows.get(&window_ms);
                    let memtable = window.and_then(|window| {
                        window.memtables().find(|memtable| memtable.first_seq == first_seq)
                    });
                    let Some(memtable) = memtable else { break };

                    let catalog = memtable.tables.catalogs()[signal];
                    let mut count = 0;
                    for (id, key, buckets) in catalog.records_after(tenant, last).take(MAX_COST_PER_LOCK) {
                        collector.add(key, buckets, deletes, applied)?;
                        last = Some(id);
                        count += 1;
                    }

                    scan.spend(count)?;
                    if count < MAX_COST_PER_LOCK {
                        break;
                    }
                }
            }
        }
        Ok(())
    }
}

impl GenerationReader<'_> {
    /// Returns the encoded catalog through the read cache. It is empty if the tenant has no data.
    fn catalog(&self, check_cancel: CancelCheck<'_>) -> Result<Arc<Vec<u8>>, Error> {
        self.cache.get_or_load(self.cache_key(CacheKeyKind::Catalog).finish(), || {
            if let Some(stored) = self.stored_catalog()? {
                return Ok(stored);
            }
            let mut catalog = CatalogBuilder::default();
            self.attribute_corruption(self.derive_series_records(&mut catalog, check_cancel))?;
            self.derive_stream_records(&mut catalog, check_cancel)?;
            self.derive_span_records(&mut catalog, check_cancel)?;
            Ok(encode(&catalog).unwrap_or_default())
        })
    }
}
