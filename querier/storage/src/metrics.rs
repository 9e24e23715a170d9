//! Storage of metric series, samples and exemplars.
//!
//! In the head, the `registry` maps label sets to series IDs, and each memtable has one compressed `column`
//! per series. `flush` writes a window to RocksDB as a label index, timestamp blocks and value blocks, and
//! `compact` combines several generations into one.
//!
//! Queries enter through `samples`, `series` and `label_values`, which combine the head with the generations
//! on disk and apply the tombstones from `deletes`. `delta` converts OTLP delta samples to cumulative totals.

mod check;
mod chunks;
pub(crate) mod column;
pub(crate) mod columns;
pub(crate) mod compact;
pub(crate) mod counts;
pub(crate) mod deletes;
pub(crate) mod delta;
pub(crate) mod disk;
pub(crate) mod flush;
pub(crate) mod hidden;
pub(crate) mod intervals;
pub(crate) mod label_sets;
pub(crate) mod merge;
pub(crate) mod ordered;
mod packed;
mod paged;
pub(crate) mod pieces;
pub(crate) mod postings;
pub(crate) mod registry;
pub(crate) mod samples;
pub(crate) mod series;
mod spilled;
pub(crate) mod stream;
mod table;
pub(crate) mod texts;
pub mod values;

use tricord_model::Tenant;

use crate::Error;
use crate::recovery::check::{Looked, StoredTenant};
use crate::signal::{Stored, Tables};
use crate::window::compact::{Builder, ShardSources};
use crate::window::flush::{Job, Names, Writer};
use registry::Registry;
pub(crate) use table::Table;

/// The flush, compaction and check operations of the metrics signal.
pub(crate) struct Metrics;

impl Stored for Metrics {
    fn records(&self) -> &'static str {
        "samples"
    }

    fn name(&self, tables: &Tables, registry: &Registry, names: &mut Names) {
        for id in tables.metrics.columns.keys() {
            let Some(found) = registry.get(*id) else { continue };
            let Some(tenant) = registry.tenant_name(found.tenant) else { continue };
            names.tenants.entry(found.tenant).or_insert_with(|| tenant.clone());
            names.series.entry(found.tenant).or_default().add(
                *id,
                registry.label_sets(found.tenant),
                found.labels,
            );
        }
    }

    fn flush(&self, job: &Job, to: &mut Writer) -> Result<u64, Error> {
        flush::flush(job, to)
    }

    fn merge(
        &self,
        of: &ShardSources,
        tenant: &Tenant,
        to: &mut Builder<'_, '_>,
    ) -> Result<Option<u64>, Error> {
        to.series(of, tenant).map(Some)
    }

    fn check(&self, of: &StoredTenant<'_>, looked: &mut Looked) -> Result<u64, Error> {
        let found = check::series(of)?;
        check::exemplars(of)?;
        looked.series += found.series;
        looked.samples += found.samples;
        Ok(found.samples)
    }
}
