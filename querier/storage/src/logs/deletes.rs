//! Deletes of log records. A delete removes the records in a time range that match a LogQL query.
//!
//! Records in memory are removed immediately. On disk, as for samples, a tombstone hides the records written
//! before the delete until compaction or cleanup removes them.

use std::sync::Arc;

use tricord_logql::ast::Expr;
use tricord_logql::pipeline::{Needs, Pipeline, Record};
use tricord_model::{Deletion, Labels, LogRow, Seq};

use super::LogsQuery;
use super::entry::ms;
use crate::Error;
use crate::events::StreamRows;
use crate::metrics::deletes::Tombstone;

/// The log deletes of one tenant and shard, compiled for testing individual records.
pub(crate) struct Deletes(Vec<Delete>);

struct Delete {
    deletion: Deletion,
    pipeline: Pipeline,
    /// Whether the delete's selectors match the current stream.
    selects: bool,
}

impl Deletes {
    /// Compiles the log deletes among `tombstones` and ignores the others.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a query is invalid. The primary validated each query, so this indicates
    /// corruption.
    pub(crate) fn new(tombstones: &[Arc<Tombstone>]) -> Result<Self, Error> {
        let mut all = Vec::new();
        for tombstone in tombstones {
            let Some(query) = &tombstone.deletion.logs else { continue };
            let wrong =
                |why: &dyn std::fmt::Display| Error::corrupt(format!("a delete of log records: {why}"));
            let Expr::Log(log) = tricord_logql::parse(query).map_err(|error| wrong(&error))? else {
                return Err(wrong(&"its query is not for lines"));
            };
            let pipeline = Pipeline::new(&log, None, &Needs::All, 0).map_err(|error| wrong(&error))?;
            all.push(Delete { deletion: tombstone.deletion.clone(), pipeline, selects: false });
        }
        Ok(Self(all))
    }

    /// Returns whether there are no deletes.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a stream may have deleted records between `min_ns` and `max_ns`, inclusive.
    pub(crate) fn may_hide(&self, labels: &Labels, min_ns: i64, max_ns: i64) -> bool {
        self.0.iter().any(|one| concerns(&one.deletion, labels, min_ns, max_ns))
    }

    /// Sets the stream for subsequent calls to [`LogDeleteFilter::is_deleted`].
    pub(crate) fn set_stream(&mut self, labels: &Labels) {
        for one in &mut self.0 {
            one.selects = one.deletion.matches(labels);
            if one.selects {
                one.pipeline.set_stream(labels);
            }
        }
    }

    /// Returns whether a record of the current stream is deleted.
    pub(crate) fn hide(&mut self, row: &LogRow<'_>) -> bool {
        let record = Record { time_ns: row.time_ns, line: row.line, metadata: row.metadata };
        self.0.iter_mut().any(|one| {
            let range = one.deletion.start_ms..=one.deletion.end_ms;
            one.selects && range.contains(&ms(row.time_ns)) && one.pipeline.run(&record).is_some()
        })
    }
}

/// Returns whether a deletion matches the labels and overlaps the time range of any of `streams`.
pub(super) fn has_of<'s>(streams: impl IntoIterator<Item = &'s StreamRows>, deletion: &Deletion) -> bool {
    streams.into_iter().any(|stream| concerns(deletion, &stream.labels, stream.min_ns, stream.max_ns))
}

pub(super) fn concerns(deletion: &Deletion, labels: &Labels, min_ns: i64, max_ns: i64) -> bool {
    deletion.start_ms <= ms(max_ns) && deletion.end_ms >= ms(min_ns) && deletion.matches(labels)
}

/// Returns the log tombstones that may hide records of a generation in `from_ms..end_ms`. The generation
/// already reflects all deletes up to the entry `applied_through`.
pub(super) fn hiding(
    tombstones: &[Arc<Tombstone>],
    after: Seq,
    from_ms: i64,
    end_ms: i64,
) -> Vec<Arc<Tombstone>> {
    let hides = |one: &&Arc<Tombstone>| one.deletion.logs.is_some() && one.hides(after, from_ms, end_ms - 1);
    tombstones.iter().filter(hides).cloned().collect()
}

impl LogsQuery {
    /// Creates a query for the streams and time range of a deletion.
    pub(crate) fn of(deletion: &Deletion) -> Self {
        let ns = |time_ms: i64| time_ms.saturating_mul(1_000_000);
        let (start_ns, end_ns) = (ns(deletion.start_ms), ns(deletion.end_ms.saturating_add(1)));
        Self { matchers: deletion.selectors.clone(), start_ns, end_ns, ..Self::default() }
    }
}
