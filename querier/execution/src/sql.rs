//! Evaluates SQL fragments: scans a table and pushes its rows through the fragment's operators.

mod columns;
mod logs;
mod samples;
mod spans;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tricord_fragment::sql::{SqlFragment, SqlRows, StoredTable};
use tricord_fragment::{Partial, PartialBody, QueryLimits};
use tricord_runtime::MemoryBudget;
use tricord_sql::pipeline::FragmentPipeline;
use tricord_storage::StoreReader;
use tricord_storage::logs::LogsQuery;
use tricord_storage::traces::BlockPredicate;
use tricord_wire::Error;

/// A SQL fragment with its decoded plan.
pub(crate) struct PreparedSql {
    /// `None` if this node cannot run the plan.
    pipeline: Option<FragmentPipeline>,
    filter: StorageFilter,
}

/// The conditions of a scan as storage takes them. All batches share them, because a join can have many keys.
enum StorageFilter {
    Spans(BlockPredicate),
    Logs(Box<LogsQuery>),
    Samples,
}

impl PreparedSql {
    /// Prepares a fragment that is evaluated in at most `batches` batches of shards.
    pub(super) fn new(
        fragment: &SqlFragment,
        batches: usize,
        limits: QueryLimits,
        memory: &MemoryBudget,
        cancelled: &Arc<AtomicBool>,
    ) -> Self {
        let pipeline = FragmentPipeline::new(fragment, batches, limits, memory, Arc::clone(cancelled));
        let pipeline = pipeline.inspect_err(|error| tracing::debug!(%error, "rejected a SQL plan")).ok();

        let filter = match fragment.scan.table {
            StoredTable::Spans => StorageFilter::Spans(spans::block_predicate(&fragment.scan)),
            StoredTable::Logs => StorageFilter::Logs(Box::new(logs::query::build(&fragment.scan))),
            StoredTable::Samples => StorageFilter::Samples,
        };
        Self { pipeline, filter }
    }

    /// Evaluates the fragment over one batch of shards.
    pub(super) fn run(
        &self,
        reader: &StoreReader,
        fragment: &SqlFragment,
        limits: &QueryLimits,
    ) -> Result<Partial, Error> {
        let Some(pipeline) = &self.pipeline else {
            return Ok(Partial::new(PartialBody::Sql(SqlRows {
                is_plan_rejected: true,
                streams: Vec::new(),
            })));
        };

        let mut partition = pipeline.start_partition()?;
        let stats = match &self.filter {
            StorageFilter::Spans(predicate) => {
                spans::scan(reader, &fragment.scan, predicate, &mut partition)?
            }
            StorageFilter::Logs(query) => {
                logs::scan(reader, &fragment.scan, LogsQuery::clone(query), &mut partition)?
            }
            StorageFilter::Samples => samples::scan(reader, &fragment.scan, limits, &mut partition)?,
        };
        let rows = SqlRows { is_plan_rejected: false, streams: partition.finish()?.into_iter().collect() };
        Ok(Partial { stats, ..Partial::new(PartialBody::Sql(rows)) })
    }
}
