//! Merges the partials of a task's batches.

use tricord_fragment::{Fragment, FragmentBody, FragmentStats, Partial, PartialBody};
use tricord_promql::aggregate::MergedGroups;
use tricord_promql::eval::AnnotationCollector;
use tricord_runtime::fair_scheduler;
use tricord_wire::Error;

use crate::execution::invalid;

/// Merges the partials of several batches.
pub(super) struct PartialMerger {
    annotations: AnnotationCollector,
    stats: FragmentStats,
    truncated: bool,
    body: MergedBody,
}

enum MergedBody {
    Groups(MergedGroups),
    Other(PartialBody),
}

impl PartialMerger {
    pub(super) fn new(fragment: &Fragment, partial: Partial) -> Self {
        let Partial { annotations, stats, truncated, body } = partial;
        let aggregate = match &fragment.body {
            FragmentBody::Promql(promql) => promql.aggregate.as_ref(),
            _ => None,
        };
        let body = match (body, aggregate) {
            (PartialBody::Groups(groups), Some(spec)) => {
                MergedBody::Groups(MergedGroups::from_distinct(spec.op, groups))
            }
            (body, _) => MergedBody::Other(body),
        };
        Self { annotations, stats, truncated, body }
    }

    pub(super) fn merge_partial(mut self, partial: Partial) -> Result<Self, Error> {
        self.annotations.merge(partial.annotations);
        self.stats.add(&partial.stats);
        // All batches use the fragment's step grid, so their per-step statistics can be added.
        if let Some(incoming) = partial.stats.steps {
            match &mut self.stats.steps {
                Some(steps) => steps.add(&incoming),
                none => *none = Some(incoming),
            }
        }
        self.truncated |= partial.truncated;
        match (&mut self.body, partial.body) {
            (MergedBody::Groups(groups), PartialBody::Groups(incoming)) => {
                groups.add(incoming).map_err(|error| invalid(error.to_string()))?;
            }
            (MergedBody::Other(body), incoming) => extend(body, incoming)?,
            _ => return Err(mismatched_kinds_error()),
        }
        Ok(self)
    }

    pub(super) fn merge(self, other: Self) -> Result<Self, Error> {
        let body = match other.body {
            MergedBody::Groups(groups) => PartialBody::Groups(groups.finish()),
            MergedBody::Other(body) => body,
        };
        let Self { annotations, stats, truncated, .. } = other;
        self.merge_partial(Partial { annotations, stats, truncated, body })
    }

    /// Returns the merged body, unless it consists of aggregation groups.
    pub(super) fn list_body_mut(&mut self) -> Option<&mut PartialBody> {
        match &mut self.body {
            MergedBody::Groups(_) => None,
            MergedBody::Other(body) => Some(body),
        }
    }

    pub(super) fn finish(self) -> Partial {
        let body = match self.body {
            MergedBody::Groups(groups) => PartialBody::Groups(groups.finish()),
            MergedBody::Other(body) => sort_body(body),
        };
        Partial { annotations: self.annotations, stats: self.stats, truncated: self.truncated, body }
    }
}

fn mismatched_kinds_error() -> Error {
    Error::new(
        tricord_wire::ErrorKind::Internal,
        "the shards of a fragment returned different kinds of partial results",
    )
}

fn extend(body: &mut PartialBody, incoming: PartialBody) -> Result<(), Error> {
    match (body, incoming) {
        (PartialBody::Columns(merged), PartialBody::Columns(incoming)) => merged.extend(incoming),
        (PartialBody::Raw(merged), PartialBody::Raw(incoming)) => merged.extend(incoming),
        (PartialBody::Names(merged), PartialBody::Names(incoming)) => merged.extend(incoming),
        (PartialBody::Series(merged), PartialBody::Series(incoming)) => merged.extend(incoming),
        (PartialBody::LogLines(merged), PartialBody::LogLines(incoming)) => merged.append(incoming),
        (PartialBody::LogSeries(merged), PartialBody::LogSeries(incoming)) => merged.merge(incoming),
        (PartialBody::LogStreams(merged), PartialBody::LogStreams(incoming)) => merged.extend(incoming),
        (PartialBody::LogTotals(merged), PartialBody::LogTotals(incoming)) => merged.add(&incoming),
        (PartialBody::Operations(merged), PartialBody::Operations(incoming)) => merged.extend(incoming),
        (PartialBody::SpanSeries(merged), PartialBody::SpanSeries(incoming)) => merged.merge(incoming),
        (PartialBody::Sql(merged), PartialBody::Sql(incoming)) => merged.append(incoming),
        _ => return Err(mismatched_kinds_error()),
    }
    Ok(())
}

/// Sorts the concatenated lists of all batches. Removes duplicate names, label sets and operations.
fn sort_body(mut body: PartialBody) -> PartialBody {
    match &mut body {
        PartialBody::Columns(merged) => fair_scheduler::sort_by(merged, |a, b| a.labels.cmp(&b.labels)),
        PartialBody::Raw(merged) => fair_scheduler::sort_by(merged, |a, b| a.0.cmp(&b.0)),
        PartialBody::Names(merged) => {
            merged.sort();
            merged.dedup();
        }
        PartialBody::Series(merged) => {
            fair_scheduler::sort_by(merged, Ord::cmp);
            merged.dedup();
        }
        PartialBody::LogStreams(merged) => merged.sort_by(|a, b| a.labels.cmp(&b.labels)),
        PartialBody::Operations(merged) => {
            merged.sort();
            merged.dedup();
        }
        _ => {}
    }
    body
}
