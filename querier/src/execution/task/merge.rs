//! Merges the partials of a task's batches.

use tricord_fragment::{Fragment, FragmentBody, FragmentStats, Partial, PartialBody};
use tricord_promql::aggregate::MergedGroups;
use tricord_promql::eval::Notes;
use tricord_runtime::fair_scheduler;
use tricord_wire::Error;

use crate::execution::invalid;

/// Merges the partials of several batches.
pub(super) struct PartialMerger {
    notes: Notes,
    stats: FragmentStats,
    truncated: bool,
    body: Body,
}

enum Body {
    Groups(MergedGroups),
    Other(PartialBody),
}

impl PartialMerger {
    pub(super) fn new(fragment: &Fragment, partial: Partial) -> Self {
        let Partial { notes, stats, truncated, body } = partial;
        let aggregate = match &fragment.body {
            FragmentBody::Promql(promql) => promql.aggregate.as_ref(),
            _ => None,
        };
        let body = match (body, aggregate) {
            (PartialBody::Groups(groups), Some(spec)) => {
                Body::Groups(MergedGroups::of_distinct(spec.op, groups))
            }
            (body, _) => Body::Other(body),
        };
        Self { notes, stats, truncated, body }
    }

    pub(super) fn with(mut self, partial: Partial) -> Result<Self, Error> {
        self.notes.merge(partial.notes);
        self.stats.add(&partial.stats);
        // All batches use the fragment's step grid, so their per-step statistics can be added.
        if let Some(more) = partial.stats.steps {
            match &mut self.stats.steps {
                Some(steps) => steps.add(&more),
                none => *none = Some(more),
            }
        }
        self.truncated |= partial.truncated;
        match (&mut self.body, partial.body) {
            (Body::Groups(groups), PartialBody::Groups(more)) => {
                groups.add(more).map_err(|error| invalid(error.to_string()))?;
            }
            (Body::Other(body), more) => extend(body, more)?,
            _ => return Err(mixed()),
        }
        Ok(self)
    }

    pub(super) fn and(self, other: Self) -> Result<Self, Error> {
        let body = match other.body {
            Body::Groups(groups) => PartialBody::Groups(groups.finish()),
            Body::Other(body) => body,
        };
        let Self { notes, stats, truncated, .. } = other;
        self.with(Partial { notes, stats, truncated, body })
    }

    /// Returns the merged body, unless it consists of aggregation groups.
    pub(super) fn list(&mut self) -> Option<&mut PartialBody> {
        match &mut self.body {
            Body::Groups(_) => None,
            Body::Other(body) => Some(body),
        }
    }

    pub(super) fn finish(self) -> Partial {
        let body = match self.body {
            Body::Groups(groups) => PartialBody::Groups(groups.finish()),
            Body::Other(body) => sorted(body),
        };
        Partial { notes: self.notes, stats: self.stats, truncated: self.truncated, body }
    }
}

fn mixed() -> Error {
    Error::new(tricord_wire::ErrorKind::Internal, "the shards of a fragment answered in different kinds")
}

fn extend(body: &mut PartialBody, more: PartialBody) -> Result<(), Error> {
    match (body, more) {
        (PartialBody::Columns(all), PartialBody::Columns(more)) => all.extend(more),
        (PartialBody::Raw(all), PartialBody::Raw(more)) => all.extend(more),
        (PartialBody::Names(all), PartialBody::Names(more)) => all.extend(more),
        (PartialBody::Series(all), PartialBody::Series(more)) => all.extend(more),
        (PartialBody::LogLines(all), PartialBody::LogLines(more)) => all.append(more),
        (PartialBody::LogSeries(all), PartialBody::LogSeries(more)) => all.merge(more),
        (PartialBody::LogStreams(all), PartialBody::LogStreams(more)) => all.extend(more),
        (PartialBody::LogTotals(all), PartialBody::LogTotals(more)) => all.add(&more),
        (PartialBody::Operations(all), PartialBody::Operations(more)) => all.extend(more),
        (PartialBody::SpanSeries(all), PartialBody::SpanSeries(more)) => all.merge(more),
        _ => return Err(mixed()),
    }
    Ok(())
}

/// Sorts the concatenated lists of all batches. Removes duplicate names, label sets and operations.
fn sorted(mut body: PartialBody) -> PartialBody {
    match &mut body {
        PartialBody::Columns(all) => fair_scheduler::sort_by(all, |a, b| a.labels.cmp(&b.labels)),
        PartialBody::Raw(all) => fair_scheduler::sort_by(all, |a, b| a.0.cmp(&b.0)),
        PartialBody::Names(all) => {
            all.sort();
            all.dedup();
        }
        PartialBody::Series(all) => {
            fair_scheduler::sort_by(all, Ord::cmp);
            all.dedup();
        }
        PartialBody::LogStreams(all) => all.sort_by(|a, b| a.labels.cmp(&b.labels)),
        PartialBody::Operations(all) => {
            all.sort();
            all.dedup();
        }
        _ => {}
    }
    body
}
