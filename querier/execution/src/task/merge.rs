//! Merges the partials of a task's batches.

use tricord_fragment::{Fragment, FragmentBody, FragmentStats, Partial, PartialBody, PromqlFragment};
use tricord_profile::{ProfileOperation, ProfileResult};
use tricord_promql::aggregate::MergedGroups;
use tricord_promql::eval::AnnotationCollector;
use tricord_runtime::fair_scheduler;
use tricord_wire::Error;

use crate::invalid;

/// Merges the partials of several batches.
pub(super) struct PartialMerger {
    annotations: AnnotationCollector,
    stats: FragmentStats,
    pub(super) truncated: bool,
    body: MergedBody,
    /// The sum of the results of [`PartialMerger::take_added_value_bytes`].
    reported_bytes: usize,
}

enum MergedBody {
    Groups(MergedGroups),
    /// The results are merged together at the end, because every merge of call trees sorts the whole tree.
    Profiles(ProfileOperation, Vec<ProfileResult>),
    Other(PartialBody),
}

impl MergedBody {
    fn finish(self) -> Result<PartialBody, Error> {
        match self {
            Self::Groups(groups) => Ok(PartialBody::Groups(groups.finish())),
            Self::Profiles(operation, results) => ProfileResult::merge(&operation, results)
                .map(PartialBody::Profiles)
                .ok_or_else(mismatched_kinds_error),
            Self::Other(body) => Ok(body),
        }
    }
}

impl PartialMerger {
    pub(super) fn new(fragment: &Fragment, partial: Partial) -> Self {
        let Partial { annotations, stats, truncated, body } = partial;
        let body = match (body, &fragment.body) {
            (
                PartialBody::Groups(groups),
                FragmentBody::Promql(PromqlFragment { aggregate: Some(spec), .. }),
            ) => MergedBody::Groups(MergedGroups::from_distinct(spec.op, groups)),
            (PartialBody::Profiles(result), FragmentBody::Profiles(query)) => {
                MergedBody::Profiles(query.operation.clone(), vec![result])
            }
            (body, _) => MergedBody::Other(body),
        };
        Self { annotations, stats, truncated, body, reported_bytes: 0 }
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
            (MergedBody::Profiles(_, results), PartialBody::Profiles(incoming)) => results.push(incoming),
            (MergedBody::Other(body), incoming) => extend(body, incoming)?,
            _ => return Err(mismatched_kinds_error()),
        }
        Ok(self)
    }

    pub(super) fn merge(self, other: Self) -> Result<Self, Error> {
        let Self { annotations, stats, truncated, body, .. } = other;
        self.merge_partial(Partial { annotations, stats, truncated, body: body.finish()? })
    }

    /// Returns by how many bytes the PromQL values have grown since the last call.
    pub(super) fn take_added_value_bytes(&mut self) -> usize {
        let bytes = match &self.body {
            MergedBody::Groups(groups) => groups.value_bytes(),
            MergedBody::Other(PartialBody::Columns(columns)) => {
                columns.first().map_or(0, |column| columns.len() * size_of_val(column.floats.as_slice()))
            }
            _ => 0,
        };
        bytes.saturating_sub(std::mem::replace(&mut self.reported_bytes, bytes))
    }

    /// Returns the merged body, unless it consists of aggregation groups or profile results.
    pub(super) fn list_body_mut(&mut self) -> Option<&mut PartialBody> {
        match &mut self.body {
            MergedBody::Groups(_) | MergedBody::Profiles(..) => None,
            MergedBody::Other(body) => Some(body),
        }
    }

    pub(super) fn finish(self) -> Result<Partial, Error> {
        let body = sort_body(self.body.finish()?);
        Ok(Partial { annotations: self.annotations, stats: self.stats, truncated: self.truncated, body })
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
        // These bodies are empty, because the batches add their results to shared state.
        (PartialBody::SpanSeries(_), PartialBody::SpanSeries(_))
        | (PartialBody::OperationStats(_), PartialBody::OperationStats(_))
        | (PartialBody::Traces(_), PartialBody::Traces(_)) => {}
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
