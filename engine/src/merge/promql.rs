//! Merges the partials of PromQL subplans into columns, either by concatenating series or by merging and
//! finalizing the aggregation states of each group.

use std::sync::Arc;

use tricord_fragment::{Partial, PartialBody, PromqlFragment};
use tricord_model::{Labels, SeriesPoints};
use tricord_promql::aggregate::{GroupState, finish};
use tricord_promql::ast::AggregateOp;
use tricord_promql::eval::{
    AggregateParam, AnnotationCollector, PartialSpec, RemotePartResults, StepSamples, merge_same_labels,
};
use tricord_promql::value::{ABSENT, EvalGrid, QueryValue, SeriesColumn, is_absent};

use crate::error::Error;
use crate::plan::promql::{MergeStrategy, Subplan};

/// The id of the first leaf that has a precomputed value. Subplans have lower ids.
pub(crate) const FIRST_PRECOMPUTED_ID: usize = 1 << 30;

/// The values of a plan's leaves.
#[derive(Debug, Default)]
pub struct SubplanResults {
    /// The merged results, indexed by subplan id.
    subplans: Vec<MergedColumns>,
    /// The values that all time slices share, in the order of their ids.
    precomputed: Arc<[QueryValue]>,
}

/// The merged result of one subplan.
#[derive(Debug, Default)]
pub struct MergedColumns {
    /// The series, one column each.
    pub columns: Vec<SeriesColumn>,
    /// Warnings and infos from the data nodes and from finalizing the aggregation.
    pub annotations: AnnotationCollector,
    /// The number of samples read per step, if the query counts them.
    pub step_samples: Option<StepSamples>,
}

impl SubplanResults {
    pub(crate) fn with_precomputed(precomputed: Arc<[QueryValue]>) -> Self {
        Self { subplans: Vec::new(), precomputed }
    }

    fn precomputed(&self, id: usize) -> Option<&QueryValue> {
        self.precomputed.get(id.checked_sub(FIRST_PRECOMPUTED_ID)?)
    }

    /// Sets the result of subplan `id`.
    pub fn insert(&mut self, id: usize, subplan: MergedColumns) {
        self.subplans.resize_with(self.subplans.len().max(id + 1), MergedColumns::default);
        self.subplans[id] = subplan;
    }

    /// Returns whether subplan `id` has only series, with no annotations and no per-step sample counts.
    #[must_use]
    pub fn is_plain(&self, id: usize) -> bool {
        self.subplans
            .get(id)
            .is_some_and(|subplan| subplan.annotations.is_empty() && subplan.step_samples.is_none())
    }

    /// Returns the series of subplan `id`, or an empty list if it does not exist.
    #[must_use]
    pub fn into_columns(mut self, id: usize) -> Vec<SeriesColumn> {
        if id < self.subplans.len() { self.subplans.swap_remove(id).columns } else { vec![] }
    }

    /// Returns the number of series in all leaves.
    #[must_use]
    pub fn series_count(&self) -> usize {
        let merged: usize = self.subplans.iter().map(|subplan| subplan.columns.len()).sum();
        merged + count_series(&self.precomputed)
    }
}

/// Returns the total number of series in `values`.
pub(crate) fn count_series(values: &[QueryValue]) -> usize {
    let counts = values.iter().map(|value| match value {
        QueryValue::Vector(columns) => columns.len(),
        QueryValue::Matrix(series) => series.len(),
        QueryValue::Scalar(_) | QueryValue::String(_) => 0,
    });
    counts.sum()
}

impl RemotePartResults for SubplanResults {
    fn columns(&self, id: usize) -> Option<&[SeriesColumn]> {
        match self.precomputed(id) {
            Some(QueryValue::Vector(columns)) => Some(columns.as_slice()),
            _ => self.subplans.get(id).map(|subplan| subplan.columns.as_slice()),
        }
    }

    fn points(&self, id: usize) -> Option<&[(Labels, SeriesPoints)]> {
        let QueryValue::Matrix(series) = self.precomputed(id)? else { return None };
        Some(series.as_slice())
    }

    fn annotations(&self, id: usize) -> Option<&AnnotationCollector> {
        self.subplans.get(id).map(|subplan| &subplan.annotations)
    }

    fn step_samples(&self, id: usize) -> Option<&StepSamples> {
        self.subplans.get(id).and_then(|subplan| subplan.step_samples.as_ref())
    }
}

/// Merges the partials of a subplan. Returns its columns, and the annotations from the data nodes and from
/// finalizing the aggregation.
///
/// # Errors
/// [`Error::Execution`] if two shards return conflicting series with the same label set, or
/// [`Error::Internal`] if a partial has an unexpected kind.
pub fn merge_subplan(
    subplan: &Subplan,
    partials: Vec<Partial>,
) -> Result<(Vec<SeriesColumn>, AnnotationCollector), Error> {
    let mut annotations = AnnotationCollector::default();
    let mut bodies = Vec::with_capacity(partials.len());
    for partial in partials {
        annotations.merge(partial.annotations);
        bodies.push(partial.body);
    }

    let columns = match &subplan.merge_strategy {
        MergeStrategy::Concatenate { .. } => concatenate(bodies)?,
        MergeStrategy::States => {
            let groups = merge_groups(&subplan.fragment, bodies)?;
            finish_groups(subplan, groups, &mut annotations)?
        }
        MergeStrategy::Absent(labels) => {
            let groups = merge_groups(&subplan.fragment, bodies)?;
            let present = finish_groups(subplan, groups, &mut annotations)?;
            absent_series(labels, &present, subplan.fragment.grid)
        }
    };
    Ok((columns, annotations))
}

fn unexpected_partial() -> Error {
    Error::Internal("data node returned a kind of partial that does not match its fragment".to_owned())
}

fn concatenate(bodies: Vec<PartialBody>) -> Result<Vec<SeriesColumn>, Error> {
    let mut merged = Vec::new();
    for body in bodies {
        let PartialBody::Columns(columns) = body else { return Err(unexpected_partial()) };
        merged.extend(columns);
    }
    merged.sort_by(|a, b| a.labels.cmp(&b.labels));
    Ok(merge_same_labels(merged)?)
}

/// Merges the aggregation states of all data nodes by group. The groups are sorted by labels.
fn merge_groups(fragment: &PromqlFragment, bodies: Vec<PartialBody>) -> Result<Vec<GroupState>, Error> {
    let op = fragment.aggregate.as_ref().map_or(AggregateOp::Group, |spec| spec.op);
    let mut lists = Vec::with_capacity(bodies.len());
    for body in bodies {
        let PartialBody::Groups(states) = body else { return Err(unexpected_partial()) };
        lists.push(states);
    }
    GroupState::merge_all(op, lists).map_err(|error| Error::Internal(error.to_string()))
}

fn finish_groups(
    subplan: &Subplan,
    groups: Vec<GroupState>,
    annotations: &mut AnnotationCollector,
) -> Result<Vec<SeriesColumn>, Error> {
    let fragment = &subplan.fragment;
    let Some(spec) = &fragment.aggregate else { return Ok(vec![]) };
    let param = AggregateParam::from_values(&spec.param);
    let node_count = subplan.expr.places().len() as u32;
    let spec = PartialSpec::with_node_numbers(spec.op, spec.grouping.clone(), param, node_count);
    let result = finish(&spec, groups, fragment.grid);
    let (columns, final_annotations) = result.map_err(|error| Error::Internal(error.to_string()))?;
    annotations.merge(final_annotations);
    Ok(columns)
}

/// Returns the result of `absent`: one series that is 1 at each step without a sample on any shard, or no
/// series if every step has a sample.
fn absent_series(labels: &Labels, present: &[SeriesColumn], grid: EvalGrid) -> Vec<SeriesColumn> {
    let is_present = |step: usize| {
        present.iter().any(|column| !is_absent(column.floats[step]) || column.histogram_at(step).is_some())
    };
    let floats: Vec<f64> =
        (0..grid.steps()).map(|step| if is_present(step) { ABSENT } else { 1.0 }).collect();
    let column = SeriesColumn { labels: labels.clone(), drop_name: false, floats, histograms: vec![] };
    if column.is_empty() { vec![] } else { vec![column] }
}
