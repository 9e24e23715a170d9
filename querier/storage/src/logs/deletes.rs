//! Deletes of log records. A delete removes the records in a time range that match a LogQL query.
//!
//! Records in memory are removed immediately. Records that are already on disk are hidden by a tombstone, as
//! samples are, until compaction or cleanup removes them.

use std::sync::Arc;

use tricord_logql::ast::{Expr, LogExpr};
use tricord_logql::pipeline::{Pipeline, PipelineInput, RequiredLabels};
use tricord_logql::{ParseError, certain};
use tricord_model::{DeletionSpec, Labels, LogRow, Seq};

use super::LogsQuery;
use super::entry::ns_to_ms;
use crate::Error;
use crate::log_block::{BlockHeader, StreamSummary};
use crate::tombstone::Tombstone;

/// The log deletes of one tenant and shard, compiled for testing individual records.
#[derive(Default)]
pub(crate) struct LogDeleteFilter(Vec<CompiledDelete>);

struct CompiledDelete {
    deletion: DeletionSpec,
    pipeline: Pipeline,
    /// Whether the delete's selectors match the current stream.
    matches_stream: bool,
}

impl LogDeleteFilter {
    /// Compiles the log deletes among `tombstones` and ignores the others.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a query is invalid. The primary validated each query, so this indicates
    /// corruption.
    pub(crate) fn new(tombstones: &[Arc<Tombstone>]) -> Result<Self, Error> {
        let mut deletes = Vec::new();
        for tombstone in tombstones {
            let Some(query) = &tombstone.deletion.log_query else { continue };
            let corrupt =
                |reason: &dyn std::fmt::Display| Error::corrupt(format!("invalid log delete: {reason}"));
            // A delete has the meaning with which it was stored. The proxy has restricted a new one to certain matches.
            let log = if tombstone.is_retention_rule() {
                certain::parse_rule(query)
            } else {
                parse_log_query(query)
            };
            let log = log.map_err(|error| corrupt(&error))?;
            let pipeline =
                Pipeline::new(&log, None, &RequiredLabels::All, 0).map_err(|error| corrupt(&error))?;
            deletes.push(CompiledDelete {
                deletion: tombstone.deletion.clone(),
                pipeline,
                matches_stream: false,
            });
        }
        Ok(Self(deletes))
    }

    /// Returns whether there are no deletes.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a stream may have deleted records between `min_ns` and `max_ns`, inclusive.
    pub(crate) fn may_delete(&self, labels: &Labels, min_ns: i64, max_ns: i64) -> bool {
        self.0.iter().any(|delete| applies_to(&delete.deletion, labels, min_ns, max_ns))
    }

    /// Returns whether a block may have deleted records.
    pub(super) fn may_delete_from(&self, header: &BlockHeader) -> bool {
        self.0.iter().any(|delete| applies_to_any_stream(&header.streams, &delete.deletion))
    }

    /// Sets the stream for subsequent calls to [`LogDeleteFilter::is_deleted`].
    pub(crate) fn set_stream(&mut self, labels: &Labels) {
        for delete in &mut self.0 {
            delete.matches_stream = delete.deletion.matches(labels);
            if delete.matches_stream {
                delete.pipeline.set_stream(labels);
            }
        }
    }

    /// Returns whether a record of the current stream is deleted.
    pub(crate) fn is_deleted(&mut self, row: &LogRow<'_>) -> bool {
        let record = PipelineInput { time_ns: row.time_ns, line: row.line, metadata: row.metadata };
        self.0.iter_mut().any(|delete| {
            let range = delete.deletion.start_ms..=delete.deletion.end_ms;
            delete.matches_stream
                && range.contains(&ns_to_ms(row.time_ns))
                && delete.pipeline.run(&record).is_some()
        })
    }
}

/// Parses the LogQL query of a tombstone.
pub(crate) fn parse_log_query(query: &str) -> Result<LogExpr, ParseError> {
    match tricord_logql::parse(query)? {
        Expr::Log(log) => Ok(log),
        Expr::Metric(_) => Err(ParseError("expected a log query, found a metric query".to_owned())),
    }
}

/// Returns whether a deletion matches the labels and overlaps the time range of any of `streams`.
pub(crate) fn applies_to_any_stream<'s>(
    streams: impl IntoIterator<Item = &'s StreamSummary>,
    deletion: &DeletionSpec,
) -> bool {
    streams.into_iter().any(|stream| applies_to(deletion, &stream.labels, stream.min_ns, stream.max_ns))
}

fn applies_to(deletion: &DeletionSpec, labels: &Labels, min_ns: i64, max_ns: i64) -> bool {
    deletion.start_ms <= ns_to_ms(max_ns) && deletion.end_ms >= ns_to_ms(min_ns) && deletion.matches(labels)
}

/// Returns the log tombstones that may hide records of a generation in `from_ms..end_ms`. The generation
/// already reflects all deletes up to the entry `applied_through`.
pub(crate) fn applicable_tombstones(
    tombstones: &[Arc<Tombstone>],
    applied_through: Seq,
    from_ms: i64,
    end_ms: i64,
) -> Vec<Arc<Tombstone>> {
    let is_applicable = |tombstone: &&Arc<Tombstone>| {
        tombstone.deletion.log_query.is_some() && tombstone.may_hide(applied_through, from_ms, end_ms - 1)
    };
    tombstones.iter().filter(is_applicable).cloned().collect()
}

impl LogsQuery {
    /// Creates a query for the streams and time range of a deletion.
    pub(crate) fn from_deletion(deletion: &DeletionSpec) -> Self {
        let to_ns = |time_ms: i64| time_ms.saturating_mul(1_000_000);
        let start_ns = to_ns(deletion.start_ms);
        let end_ns = to_ns(deletion.end_ms.saturating_add(1));
        Self { matchers: deletion.selectors.clone(), start_ns, end_ns, ..Self::default() }
    }
}
