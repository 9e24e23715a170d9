//! Writes, reads and verifies the catalog of a generation, and derives it if an older release wrote the
//! generation.

use std::sync::Arc;

use roaring::RoaringBitmap;
use tricord_model::{Signal, Tenant};

use super::builder::{CatalogBuilder, ONLY_TENANT};
use super::encoding::{decode_key, encode, visit_records};
use crate::Error;
use crate::log_block::{BlockHeader, RowTimes};
use crate::logs::ns_to_ms;
use crate::metrics::sample_runs::LoadedBlocks;
use crate::recovery::check::StoredTenant;
use crate::traces::{SpanBlock, spans};
use crate::window::cache::CacheKeyKind;
use crate::window::compact::{CompactionWriter, ShardSources};
use crate::window::disk::GenerationReader;
use crate::window::flush::{FlushJob, FlushWriter};
use crate::window::keys::{self, KeySection};

/// Maximum number of timestamp blocks that stay loaded while a catalog is derived.
const MAX_LOADED_TIME_BLOCKS: usize = 64;

/// Returns an error if the work has been canceled.
type CancelCheck<'c> = &'c dyn Fn() -> Result<(), Error>;

/// Writes the catalog of each tenant in the writer's retention class.
pub(crate) fn flush(job: &FlushJob, writer: &mut FlushWriter) {
    for (tenant_number, tenant) in &job.names.tenants {
        if job.classes.get(tenant) != Some(&writer.generation.class) {
            continue;
        }
        let mut catalog = CatalogBuilder::default();
        for head_catalog in job.memtables.iter().flat_map(|memtable| memtable.tables.catalogs()) {
            head_catalog.records(*tenant_number).for_each(|(key, buckets)| catalog.add_record(key, buckets));
        }
        if let Some(value) = encode(&catalog) {
            let prefix = keys::tenant(writer.generation, job.shard, tenant);
            writer.put_index(keys::section(&prefix, KeySection::Catalog), value);
        }
    }
}

impl CompactionWriter<'_, '_> {
    /// Writes a tenant's catalog. Call this after its series and log blocks were compacted, which adds their
    /// records without the deleted data. The records of spans are copied, so they outlast sampling. Those
    /// of profiles are copied too, because profiles are never deleted individually.
    pub(crate) fn compact_catalog(&mut self, input: &ShardSources, tenant: &Tenant) -> Result<(), Error> {
        let mut catalog = std::mem::take(&mut self.catalog);
        for source in &input.sources {
            let context = self.core.read_context();
            let reader = GenerationReader::new(
                context,
                &self.cache,
                *source,
                input.handle.id,
                tenant,
                &self.bytes_read,
            );
            let Some(stored) = reader.stored_catalog()? else {
                reader.derive_span_records(&mut catalog, &|| Ok(()))?;
                continue;
            };

            reader.attribute_corruption(visit_records(&stored, &mut |key, buckets| {
                if matches!(decode_key(key)?.0, Signal::Traces | Signal::Profiles) {
                    catalog.add_record(key, buckets);
                }
                Ok(())
            }))?;
        }

        let Some(value) = encode(&catalog) else { return Ok(()) };
        let prefix = keys::tenant(self.generation, input.handle.id, tenant);
        self.index.put(keys::section(&prefix, KeySection::Catalog), value);
        Ok(())
    }
}

/// Verifies that a tenant's catalog decodes and is within the time range of its generation.
pub(crate) fn check(stored: &StoredTenant<'_>) -> Result<(), Error> {
    let catalog = stored.reader().stored_catalog()?;
    let range = stored.range();
    visit_records(&catalog.unwrap_or_default(), &mut |key, buckets| {
        let (_, labels) = decode_key(key)?;
        if buckets.iter().all(|bounds| range.contains(&bounds.first_ms) && range.contains(&bounds.last_ms)) {
            Ok(())
        } else {
            Err(Error::corrupt(format!("catalog record {labels} has timestamps outside the window")))
        }
    })
}

impl CatalogBuilder {
    /// Adds the streams of a log block to a builder with one tenant.
    pub(crate) fn add_log_block(&mut self, header: &BlockHeader, row_times: &RowTimes) {
        for stream in &header.streams {
            let id = self.stream_record(ONLY_TENANT, &stream.labels);
            for time_ns in row_times.times.get(stream.rows.clone()).unwrap_or_default() {
                self.add_time(id, ns_to_ms(*time_ns));
            }
        }
    }
}

impl GenerationReader<'_> {
    fn stored_catalog(&self) -> Result<Option<Vec<u8>>, Error> {
        let value = self.get(keys::INDEX, &keys::section(self.prefix(), KeySection::Catalog))?;
        Ok(value.map(|value| value.to_vec()))
    }

    /// Returns the encoded catalog through the read cache. It is empty if the tenant has no data.
    pub(super) fn catalog(&self, check_cancel: CancelCheck<'_>) -> Result<Arc<Vec<u8>>, Error> {
        self.cache.catalog(self.cache_key(CacheKeyKind::Catalog).finish(), || {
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

    /// Reads the labels and timestamps of all series. Values are not decoded.
    fn derive_series_records(
        &self,
        catalog: &mut CatalogBuilder,
        check_cancel: CancelCheck<'_>,
    ) -> Result<(), Error> {
        let mut positions = RoaringBitmap::new();
        let mut blocks = LoadedBlocks::default();
        positions.insert_range(0..self.series_count()?);
        self.scan_series(&positions, &mut |_, series| {
            check_cancel()?;
            blocks.release_blocks(MAX_LOADED_TIME_BLOCKS);
            if let Some(run) = blocks.find_run(self, series.location, i64::MIN, i64::MAX)? {
                catalog.add_series(&series.labels()?, blocks.times_number(run)?, blocks.timestamps(run)?);
            }
            Ok(())
        })
    }

    /// Reads the headers and timestamps of all log blocks.
    fn derive_stream_records(
        &self,
        catalog: &mut CatalogBuilder,
        check_cancel: CancelCheck<'_>,
    ) -> Result<(), Error> {
        for (number, header) in self.log_headers(None)? {
            check_cancel()?;
            catalog.add_log_block(&header, &self.log_row_times(&header, number)?);
        }
        Ok(())
    }

    /// Reads the resources and start times of all span blocks.
    fn derive_span_records(
        &self,
        catalog: &mut CatalogBuilder,
        check_cancel: CancelCheck<'_>,
    ) -> Result<(), Error> {
        let (from, to) = self.block_range(KeySection::Spans, None);
        self.scan(keys::DATA, &from, &to, &mut |_, block| {
            check_cancel()?;
            if spans::is_legacy(block) {
                for span in spans::decode(block)? {
                    let id = catalog.resource_record(ONLY_TENANT, &span.resource);
                    catalog.add_time(id, span.start_ms());
                }
                return Ok(true);
            }

            let block = SpanBlock::read(block)?;
            let contexts = block.contexts().iter();
            let ids: Vec<_> =
                contexts.map(|context| catalog.resource_record(ONLY_TENANT, &context.resource)).collect();
            for header in block.headers() {
                catalog.add_time(ids[header.context as usize], (header.start_ns / 1_000_000) as i64);
            }
            Ok(true)
        })
    }
}
