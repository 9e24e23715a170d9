//! Merges the partials of PromQL subplans into columns, either by concatenating series or by merging and
//! finalizing the aggregation states of each group.

use tricord_fragment::{Partial, PartialBody, PromqlFragment};
use tricord_model::Labels;
use tricord_promql::aggregate::{GroupState, finish};
use tricord_promql::ast::AggregateOp;
use tricord_promql::eval::{AggregateParam, Notes, PartialSpec, Sources, StepSamples, merge_same_labels};
use tricord_promql::value::{ABSENT, Column, Grid, is_absent};

use crate::error::Error;
use crate::plan::promql::{MergeStrategy, Subplan};

/// The merged results of a plan's subplans, indexed by subplan id.
#[derive(Debug, Default)]
pub struct Columns(Vec<MergedColumns>);

/// The merged result of one subplan.
#[derive(Debug, Default)]
pub struct MergedColumns {
    /// The series, one column each.
    pub columns: Vec<Column>,
    /// Warnings and infos from the data nodes and from finalizing the aggregation.
    pub notes: Notes,
    /// The number of samples read per step, if the query counts them.
    pub steps: Option<StepSamples>,
}

impl Columns {
    /// Appends the result of the next subplan.
    pub fn push(&mut self, part: MergedColumns) {
        self.0.push(part);
    }

    /// Returns whether subplan `id` has only series, with no annotations and no per-step sample counts.
    #[must_use]
    pub fn is_plain(&self, id: usize) -> bool {
        self.0.get(id).is_some_and(|part| part.notes.is_empty() && part.steps.is_none())
    }

    /// Returns the series of subplan `id`, or an empty list if it does not exist.
    #[must_use]
    pub fn into_part(mut self, id: usize) -> Vec<Column> {
        if id < self.0.len() { self.0.swap_remove(id).columns } else { vec![] }
    }

    /// Returns the number of series in each subplan.
    pub fn sizes(&self) -> impl Iterator<Item = usize> + '_ {
        self.0.iter().map(|part| part.columns.len())
    }
}

impl Sources for Columns {
    fn columns(&self, id: usize) -> Option<&[Column]> {
        self.0.get(id).map(|part| part.columns.as_slice())
    }

    fn notes(&self, id: usize) -> Option<&Notes> {
        self.0.get(id).map(|part| &part.notes)
    }

    fn steps(&self, id: usize) -> Option<&StepSamples> {
        self.0.get(id).and_then(|part| part.steps.as_ref())
    }
}

/// Merges the partials of a subplan. Returns its columns, and the annotations from the data nodes and from
/// finalizing the aggregation.
///
/// # Errors
/// [`Error::Execution`] if two shards return conflicting series with the same label set, or
/// [`Error::Internal`] if a partial has an unexpected kind.
pub fn columns(part: &Subplan, partials: Vec<Partial>) -> Result<(Vec<Column>, Notes), Error> {
    let mut notes = Notes::default();
    let mut bodies = Vec::with_capacity(partials.len());
    for partial in partials {
        notes.merge(partial.notes);
        bodies.push(partial.body);
    }
    let columns = match &part.finish {
        MergeStrategy::Concatenate { .. } => concatenate(bodies)?,
        MergeStrategy::States => {
            let groups = merged(&part.fragment, bodies)?;
            finished(part, groups, &mut notes)?
        }
        MergeStrategy::Absent(labels) => {
            let groups = merged(&part.fragment, bodies)?;
            let present = finished(part, groups, &mut notes)?;
            absent(labels, &present, part.fragment.grid)
        }
    };
    Ok((columns, notes))
}

fn mismatch() -> Error {
    Error::Internal("a data node answered with something other than what its fragment asks for".to_owned())
}

fn concatenate(bodies: Vec<PartialBody>) -> Result<Vec<Column>, Error> {
    let mut all = Vec::new();
    for body in bodies {
        let PartialBody::Columns(columns) = body else { return Err(mismatch()) };
        all.extend(columns);
    }
    all.sort_by(|a, b| a.labels.cmp(&b.labels));
    Ok(merge_same_labels(all)?)
}

/// Merges the aggregation states of all data nodes by group. The groups are sorted by labels.
fn merged(fragment: &PromqlFragment, bodies: Vec<PartialBody>) -> Result<Vec<GroupState>, Error> {
    let op = fragment.aggregate.as_ref().map_or(AggregateOp::Group, |spec| spec.op);
    let mut lists = Vec::with_capacity(bodies.len());
    for body in bodies {
        let PartialBody::Groups(states) = body else { return Err(mismatch()) };
        lists.push(states);
    }
    GroupState::merge_all(op, lists).map_err(|error| Error::Internal(error.to_string()))
}

fn finished(part: &Subplan, groups: Vec<GroupState>, notes: &mut Notes) -> Result<Vec<Column>, Error> {
    let fragment = &part.fragment;
    let Some(spec) = &fragment.aggregate else { return Ok(vec![]) };
    let param = match spec.param.as_slice() {
        [] => AggregateParam::None,
        [value] => AggregateParam::Constant(*value),
        values => AggregateParam::Steps(values.to_vec()),
    };
    let spec = PartialSpec::numbered(spec.op, spec.grouping.clone(), param, part.nodes);
    let finished = finish(&spec, groups, fragment.grid);
    let (columns, more) = finished.map_err(|error| Error::Internal(error.to_string()))?;
    notes.merge(more);
    Ok(columns)
}

/// Returns the result of `absent`: one series that is 1 at each step without a sample on any shard, or no
/// series if every step has a sample.
fn absent(labels: &Labels, present: &[Column], grid: Grid) -> Vec<Column> {
    let has = |step: usize| {
        present.iter().any(|column| !is_absent(column.floats[step]) || column.histogram_at(step).is_some())
    };
    let floats: Vec<f64> = (0..grid.steps()).map(|step| if has(step) { ABSENT } else { 1.0 }).collect();
    let column = Column { labels: labels.clone(), drop_name: false, floats, histograms: vec![] };
    if column.is_empty() { vec![] } else { vec![column] }
}
