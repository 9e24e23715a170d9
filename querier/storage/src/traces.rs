//! Trace storage.
//!
//! Spans are stored in columnar blocks (`block`), both in memory (`segment`) and on disk, and queries read both
//! through `source`. A flush merges the segments and writes an index from each trace ID to its first block.
//! It also writes data that lets common queries skip the
//! blocks: span counts (`rollup`), a copy of the error spans (`error_spans`) and an index of long spans
//! (`long_spans`).
//!
//! Sampling is recorded as a tombstone in the WAL. Readers hide the traces that it drops, and compaction
//! removes them.

mod block;
mod block_scan;
mod check;
mod compact;
mod contexts;
mod disk;
mod distinct_spans;
mod duplicates;
mod entry;
mod entry_metadata;
mod error_spans;
mod exact_counts;
mod flush;
mod long_spans;
mod merge;
mod operations;
mod reader;
pub(crate) mod rollup;
mod rollup_reader;
mod sampling_compaction;
mod sampling_decision;
mod sampling_schedule;
mod segment;
mod source;
mod span_batches;
mod span_metrics_backlog;
pub(crate) mod spans;
mod table;
mod truncate;

use tricord_model::Tenant;

use crate::Error;
use crate::metrics::registry::SeriesRegistry;
use crate::recovery::check::{CheckStats, StoredTenant};
use crate::signal::{SignalStorage, SignalTables};
use crate::window::compact::{CompactionWriter, ShardSources};
use crate::window::flush::{FlushJob, FlushWriter, MemtableNames};
pub(crate) use block::BlockIndex;
pub use block::{BlockPredicate, LazySpanBlock, SpanBlock, SpanContext, SpanHeader, column};
pub(crate) use block_scan::CachedSpanWindow;
pub(crate) use contexts::RawMessage;
pub use contexts::{ContextVisitor, RawMessageRef};
pub use distinct_spans::{DistinctSpans, DistinctSpansVisitor};
pub(crate) use entry_metadata::EntryMetadata;
pub use entry_metadata::receipts;
pub use long_spans::LongTraces;
pub(crate) use operations::OperationIndex;
pub use operations::{Operation, OperationFields, OperationList, OperationQuery};
pub use rollup::{RollupGroup, RollupKey, RollupResolution, SpanRollup};
pub(crate) use sampling_decision::PendingSampling;
pub use sampling_decision::{RandomnessSource, SamplingDecision, is_selected_by_hash, sampling_weight};
pub use sampling_schedule::{EmptyRangeCache, SamplingRange, TRACE_REACH_NS};
pub use span_batches::{SpanBatch, SpanBatchVisitor, TraceLocator};
pub use span_metrics_backlog::SpanEntry;
pub(crate) use span_metrics_backlog::{SpanMetricsBacklog, restored_payload};
pub use spans::sort_spans;
pub(crate) use table::SpanTable;

/// The storage operations for the trace signal.
pub(crate) struct TraceSignal;

impl SignalStorage for TraceSignal {
    fn record_noun(&self) -> &'static str {
        "spans"
    }

    fn collect_names(&self, tables: &SignalTables, registry: &SeriesRegistry, names: &mut MemtableNames) {
        for tenant_id in tables.traces.spans.keys() {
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
        writer.compact_spans(sources, tenant).map(|()| None)
    }

    fn check(&self, stored: &StoredTenant<'_>, stats: &mut CheckStats) -> Result<u64, Error> {
        let count = check::check_spans(stored)?;
        check::check_trace_index(stored)?;
        operations::check_index(&stored.reader())?;
        stats.spans += count;
        Ok(count)
    }
}
