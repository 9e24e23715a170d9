//! Log storage.
//!
//! Log records arrive in compressed chunks. A memtable buffers them for a few seconds, and then seals them into
//! [segments](crate::segments) of the same [blocks](crate::log_block) that are stored on disk. Segment merges,
//! flushes and compactions combine small blocks and reuse large ones. Queries read only blocks. They pass a
//! [`LogsVisitor`] to the reader, which decodes only the parts that the query needs.

mod check;
mod compact;
mod counts;
mod dedup;
mod deletes;
mod disk;
mod entry;
mod flush;
mod merge;
mod minute_counts;
mod prune;
mod reader;
pub(crate) mod retention;
mod segment;
mod select;
mod stream_times;
mod table;
mod visit;

use tricord_model::Tenant;

use crate::Error;
use crate::metrics::registry::SeriesRegistry;
use crate::recovery::check::{CheckStats, StoredTenant};
use crate::signal::{SignalStorage, SignalTables};
use crate::window::compact::{CompactionWriter, ShardSources};
use crate::window::flush::{FlushJob, FlushWriter, MemtableNames};
pub(crate) use dedup::{DedupWindow, TenantDedupWindow};
pub(crate) use deletes::LogDeleteFilter;
pub(crate) use entry::ns_to_ms;
pub use reader::{LogsQuery, LogsVisitor, RecordInfo, RecordRun, RequiredStrings, StreamCounts};
pub use retention::parse_retention_selector;
pub use select::{order_across_streams, shard_from_order};
pub(crate) use table::LogTable;

/// The storage operations for the logs signal.
pub(crate) struct LogSignal;

impl SignalStorage for LogSignal {
    fn record_noun(&self) -> &'static str {
        "log records"
    }

    fn collect_names(&self, tables: &SignalTables, registry: &SeriesRegistry, names: &mut MemtableNames) {
        for tenant_id in tables.logs.tenants.keys() {
            names.tenants.extend(registry.tenant_name(*tenant_id).map(|name| (*tenant_id, name.clone())));
        }
    }

    fn flush(&self, job: &FlushJob, writer: &mut FlushWriter) -> Result<u64, Error> {
        flush::flush(job, writer)
    }

    fn compact(
        &self,
        sources: &ShardSources,
        tenant: &Tenant,
        writer: &mut CompactionWriter<'_, '_>,
    ) -> Result<Option<u64>, Error> {
        writer.compact_logs(sources, tenant).map(Some)
    }

    fn check(&self, stored: &StoredTenant<'_>, stats: &mut CheckStats) -> Result<u64, Error> {
        let count = check::check_blocks(stored)?;
        stats.logs += count;
        Ok(count)
    }
}
