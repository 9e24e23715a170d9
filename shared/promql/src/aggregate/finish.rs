//! Converts merged aggregation states to result series.

use std::sync::Arc;

use tricord_series::quantile;

use super::select::{select_series, sort_instant};
use super::state::SumState;
use super::{GroupState, PartialSpec, StateMismatchError, StepStates};
use crate::annotations::{AnnotationCollector, HistogramOp};
use crate::ast::{AggregateOp, Pos};
use crate::value::{ABSENT, EvalGrid, SeriesColumn};

/// Converts the groups of an aggregation to result series, after the states from all nodes have been merged.
///
/// Series are sorted by labels, except that an instant `topk` or `bottomk` sorts each group by value.
/// Annotations use the positions in `spec`.
///
/// # Errors
/// [`StateMismatchError`] if a state belongs to a different aggregation or grid.
pub fn finish(
    spec: &PartialSpec,
    groups: Vec<GroupState>,
    grid: EvalGrid,
) -> Result<(Vec<SeriesColumn>, AnnotationCollector), StateMismatchError> {
    if !groups.iter().all(|group| group.steps.is_compatible(spec.op, grid.steps())) {
        return Err(StateMismatchError);
    }
    let mut annotations = AnnotationCollector::default();
    annotations.enter_node(spec.pos);
    let columns = finish_groups(spec, groups, grid.steps(), &mut annotations);
    Ok((columns, annotations))
}

/// Removes the values that an aggregation such as `topk` does not select. The states remain mergeable.
pub fn retain_selected_series(spec: &PartialSpec, groups: &mut [GroupState], steps: usize) {
    let params = spec.param.values(steps);
    for group in groups {
        if let StepStates::Series(series) = &mut group.steps {
            *series = select_series(spec.op, std::mem::take(series), &params);
        }
    }
}

pub(crate) fn finish_groups(
    spec: &PartialSpec,
    groups: Vec<GroupState>,
    steps: usize,
    annotations: &mut AnnotationCollector,
) -> Vec<SeriesColumn> {
    let mut columns = Vec::with_capacity(groups.len());
    for group in groups {
        if let StepStates::Series(series) = group.steps {
            let params = spec.param.values(steps);
            let mut selected = select_series(spec.op, series, &params);
            if steps == 1 && matches!(spec.op, AggregateOp::Topk | AggregateOp::Bottomk) {
                sort_instant(spec.op, &mut selected);
            }
            columns.extend(selected);
            continue;
        }
        let column = finish_group(spec, group, steps, annotations);
        if !column.is_empty() {
            columns.push(column);
        }
    }
    columns
}

fn finish_group(
    spec: &PartialSpec,
    group: GroupState,
    steps: usize,
    annotations: &mut AnnotationCollector,
) -> SeriesColumn {
    let mut column = SeriesColumn {
        labels: group.labels,
        drop_name: group.drop_name,
        floats: vec![ABSENT; steps],
        histograms: vec![],
    };
    let floats = &mut column.floats;
    match group.steps {
        StepStates::Sum(sums) => {
            let name = group.histogram_name.as_deref().unwrap_or("");
            finish_sums(spec.op == AggregateOp::Avg, &sums, &mut column, spec.expr_pos, name, annotations);
        }
        StepStates::Count(counts) => {
            for (float, count) in floats.iter_mut().zip(counts).filter(|(_, count)| *count > 0) {
                *float = count as f64;
            }
        }
        StepStates::Value(values) => *floats = values,
        StepStates::Moments(moments) => {
            for (float, moments) in floats.iter_mut().zip(&moments).filter(|(_, moments)| !moments.is_empty())
            {
                *float = if spec.op == AggregateOp::Stddev { moments.std_dev() } else { moments.variance() };
            }
        }
        StepStates::Values(mut values) => {
            let params = spec.param.values(steps);
            for (step, values) in values.iter_mut().enumerate().filter(|(_, values)| !values.is_empty()) {
                floats[step] = quantile(params[step], values);
            }
        }
        StepStates::Series(_) => {}
    }
    column
}

fn finish_sums(
    is_mean: bool,
    sums: &SumState,
    column: &mut SeriesColumn,
    pos: Pos,
    name: &str,
    annotations: &mut AnnotationCollector,
) {
    for step in (0..column.floats.len()).filter(|step| !sums.floats.is_empty_at(*step)) {
        let floats = &sums.floats;
        column.floats[step] =
            if is_mean { floats.sum(step).mean(floats.counts[step]) } else { floats.value(step) };
    }
    for (step, sum) in &sums.histograms {
        let step_index = *step as usize;
        if !sums.floats.is_empty_at(step_index) {
            column.floats[step_index] = ABSENT;
            annotations.warn_mixed_types_in_aggregation(pos);
            continue;
        }
        let (total, warnings) = sum.finish(if is_mean { sums.floats.counts[step_index] } else { 1 });
        let Some(total) = total else {
            annotations.warn_mixed_schemas(pos, name);
            continue;
        };
        if warnings.bounds_reconciled {
            annotations.info_mismatched_custom_buckets(pos, HistogramOp::Aggregate);
        }
        if warnings.reset_collision {
            annotations.warn_reset_collision(pos, HistogramOp::Aggregate);
        }
        column.histograms.push((*step, Arc::new(total)));
    }
}
