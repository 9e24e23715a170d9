//! Runs the subplans of one time slice and merges their partials. The subplans of [deferred joins](crate::plan::join) run in
//! a second round.

use std::sync::Arc;
use std::time::Instant;

use futures::future::try_join_all;
use serde::Serialize;
use tricord_fragment::{FragmentBody, Partial, PartialBody};
use tricord_promql::ast::{Expr, ExprKind};
use tricord_promql::eval::{
    AnnotationCollector, EvalOptions, StepSamples, evaluate_unrendered, has_duplicate_matches, reduce_operand,
};
use tricord_promql::value::{EvalGrid, QueryValue, SeriesColumn};

use super::{PreparedQuery, QueryResult, is_heavy};
use crate::error::Error;
use crate::merge::promql::{MergedColumns, SubplanResults, merge_subplan};
use crate::plan::join::{DeferredJoin, find_deferred_joins, remote_leaf, replace_node};
use crate::plan::promql::{NoStorage, Subplan};
use crate::resources::MAX_INLINE_MERGE_BYTES;
use crate::scatter::{CallReport, ReplicaSelection, ScatterResult, ShardSelection};
use crate::tenant_fanout::fetch_with_tags;

/// An operand with more series times steps is not sent to the data nodes, because each of them would hold a copy.
const MAX_OPERAND_CELLS: usize = 4 << 20;
/// The maximum size of a sent operand after compression, in bytes.
const MAX_OPERAND_BYTES: usize = 2 << 20;

/// The cost of one subplan, over all time slices.
#[derive(Clone, Debug, Default)]
pub struct SubplanReport {
    /// The calls to data nodes.
    pub calls: Vec<CallReport>,
    /// The number of series or groups after merging, in the largest slice.
    pub series_count: usize,
    /// How the last slice used the other side of a join, if the subplan waited for it.
    pub join: Option<JoinStrategy>,
}

/// The use that a subplan makes of the other side of its join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum JoinStrategy {
    /// It has no use, so the proxy joins all series.
    Proxy,
    /// Its keys narrow the selector, and the proxy joins the remaining series.
    Keys,
    /// It is sent to the data nodes, which join and aggregate. Its keys may narrow the selector too.
    Operand,
}

/// The merged subplans of a slice, and the expression that remains.
pub(super) struct FetchedSlice {
    pub(super) rest: Expr,
    pub(super) results: SubplanResults,
}

/// The end of one round of subplans.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RoundOutcome {
    Complete,
    /// A data node has found the slice too large.
    Stopped,
}

/// A join whose first side has been evaluated.
struct PreparedJoin {
    join: DeferredJoin,
    operand: Vec<SeriesColumn>,
    annotations: AnnotationCollector,
    /// The subplan with the keys of the operand.
    narrowed: Option<Subplan>,
    /// The subplan with the operand itself.
    joined: Option<Subplan>,
}

/// Runs the subplans of `output.plan` on `grid`. Returns `None` if a data node finds the slice too large.
pub(super) async fn fetch_slice(
    query: &PreparedQuery<'_>,
    grid: EvalGrid,
    output: &mut QueryResult,
) -> Result<Option<FetchedSlice>, Error> {
    let subplan_count = output.plan.subplans.len();
    output.subplans.resize_with(subplan_count, SubplanReport::default);
    let results = SubplanResults::with_precomputed(Arc::clone(&query.precomputed));
    let mut slice = FetchedSlice { rest: output.plan.rest.clone(), results };

    let joins = if can_push_down_joins(query) { find_deferred_joins(&output.plan) } else { Vec::new() };
    let first = (0..subplan_count).filter(|id| joins.iter().all(|join| join.subplan != *id));
    if run_subplans(query, &Vec::from_iter(first), &mut slice.results, output).await? == RoundOutcome::Stopped
    {
        return Ok(None);
    }
    if joins.is_empty() {
        return Ok(Some(slice));
    }

    let deferred: Vec<usize> = joins.iter().map(|join| join.subplan).collect();
    let originals: Arc<[Subplan]> = output.plan.subplans.as_slice().into();
    let started = Instant::now();
    let mut prepared = prepare_joins(query, joins, grid, &mut slice.results, Arc::clone(&originals)).await;
    output.timings.evaluation += started.elapsed();

    deferred.iter().for_each(|id| output.subplans[*id].join = Some(JoinStrategy::Proxy));
    prepared.iter().for_each(|join| join.choose_subplan(&originals, output));

    let earlier_samples = output.counted_samples;
    let mut outcome = run_subplans(query, &deferred, &mut slice.results, output).await;

    // If the data nodes cannot join, the proxy does. Only it can determine which error of a join comes first.
    if matches!(outcome, Err(Error::Execution(_))) && prepared.iter().any(|join| join.joined.is_some()) {
        for join in &mut prepared {
            join.joined = None;
            join.choose_subplan(&originals, output);
        }
        output.counted_samples = earlier_samples;
        outcome = run_subplans(query, &deferred, &mut slice.results, output).await;
    }
    if outcome? == RoundOutcome::Stopped {
        return Ok(None);
    }

    for (join, operand_id) in prepared.into_iter().zip(subplan_count..) {
        output.collected_annotations.merge(join.finish(operand_id, &mut slice));
    }
    Ok(Some(slice))
}

/// Returns whether the labels that data nodes store are those that a join compares, and the caller needs no sample counts.
fn can_push_down_joins(query: &PreparedQuery<'_>) -> bool {
    let options = &query.options;
    query.request.context.virtual_labels().is_empty()
        && options.tags.is_none()
        && !options.delayed_name_removal
        && !options.count_steps
}

/// Runs some subplans of `output.plan`, and stores their results.
async fn run_subplans(
    query: &PreparedQuery<'_>,
    ids: &[usize],
    results: &mut SubplanResults,
    output: &mut QueryResult,
) -> Result<RoundOutcome, Error> {
    let started = Instant::now();
    let context = query.context_after(output);
    let runs = ids.iter().map(|id| async {
        let subplan = &output.plan.subplans[*id];
        if subplan.fragment.grid.steps() == 0 {
            return Ok(ScatterResult::default());
        }

        let shards = subplan.target.clone().map_or(ShardSelection::All, ShardSelection::Target);
        let body = FragmentBody::Promql(subplan.fragment.clone());
        let tags = query.tags.mapping.clone();
        fetch_with_tags(query.engine, &context, shards, ReplicaSelection::Even, body, tags).await
    });
    let scattered = try_join_all(runs).await?;
    output.timings.scatter += started.elapsed();

    let mut partials = scattered.iter().flat_map(|response| &response.partials);
    let is_stopped = partials.any(|partial| partial.truncated);

    let mut complete = Vec::new();
    let mut bytes = 0;
    for (id, mut response) in ids.iter().copied().zip(scattered) {
        let subplan = output.plan.subplans[id].clone();
        output.absorb_costs(&mut response, !context.limits.exempts_pushdown);

        bytes += response.calls.iter().map(|call| call.bytes).sum::<u64>();
        let step_samples = sum_step_samples(&subplan, &response.calls);
        output.subplans[id].calls.append(&mut response.calls);
        complete.push((id, subplan, response.partials, step_samples));
    }
    if is_stopped {
        return Ok(RoundOutcome::Stopped);
    }
    output.check_absent(&query.request.expr)?;
    output.check_samples(context.limits.max_samples)?;

    let started = Instant::now();
    let merging = tricord_runtime::blocking_when(bytes > MAX_INLINE_MERGE_BYTES, move || {
        let merged = complete.into_iter().map(|(id, subplan, partials, step_samples)| {
            let (columns, annotations) = merge_subplan(&subplan, partials)?;
            Ok((id, MergedColumns { columns, annotations, step_samples }))
        });
        merged.collect::<Result<Vec<_>, Error>>()
    });
    for (id, merged) in merging.await? {
        let report = &mut output.subplans[id];
        report.series_count = report.series_count.max(merged.columns.len());
        results.insert(id, merged);
    }
    output.timings.merge += started.elapsed();

    Ok(RoundOutcome::Complete)
}

/// Returns the samples per step, summed over all data nodes, or `None` if the fragment does not count them.
fn sum_step_samples(subplan: &Subplan, calls: &[CallReport]) -> Option<StepSamples> {
    let fragment = &subplan.fragment;
    let mut sum = fragment.count_steps.then(|| StepSamples::new(fragment.grid.steps()))?;
    calls.iter().filter_map(|call| call.stats.steps.as_ref()).for_each(|steps| sum.add(steps));
    Some(sum)
}

/// Evaluates the operands of `joins`. Omits a join whose operand fails, so that the query reports its errors in the usual order.
async fn prepare_joins(
    query: &PreparedQuery<'_>,
    joins: Vec<DeferredJoin>,
    grid: EvalGrid,
    results: &mut SubplanResults,
    subplans: Arc<[Subplan]>,
) -> Vec<PreparedJoin> {
    let is_heavy = joins.iter().any(|join| is_heavy(&join.operand, results.series_count(), grid));

    let options = Arc::clone(&query.options);
    let available = std::mem::take(results);
    let preparing = tricord_runtime::blocking_when(is_heavy, move || {
        let prepare =
            |join: DeferredJoin| PreparedJoin::new(&subplans[join.subplan], join, grid, &available, &options);
        let prepared: Vec<PreparedJoin> = joins.into_iter().filter_map(prepare).collect();
        (prepared, available)
    });

    let (prepared, available) = preparing.await;
    *results = available;
    prepared
}

impl PreparedJoin {
    fn new(
        subplan: &Subplan,
        join: DeferredJoin,
        grid: EvalGrid,
        results: &SubplanResults,
        options: &EvalOptions,
    ) -> Option<Self> {
        let (value, annotations, _) =
            evaluate_unrendered(&join.operand, grid, &NoStorage, results, options).ok()?;
        let QueryValue::Vector(operand) = value else { return None };

        // A duplicate is an error at the steps at which the other side has any series, even an unmatched one.
        if !join.allows_duplicates && has_duplicate_matches(&operand, &join.matching) {
            return None;
        }

        let narrowed = join.narrow(subplan, &operand);
        let aggregation =
            join.aggregation.as_ref().filter(|_| operand.len() * grid.steps() <= MAX_OPERAND_CELLS);
        let joined = aggregation.and_then(|aggregation| {
            let reduced = reduce_operand(&operand, &join.matching).ok()?;
            let encoded = Partial::new(PartialBody::Columns(reduced)).encode().ok()?;
            let subplan = narrowed.as_ref().unwrap_or(subplan);
            (encoded.len() <= MAX_OPERAND_BYTES).then(|| aggregation.subplan(subplan, encoded))
        });

        Some(Self { join, operand, annotations, narrowed, joined })
    }

    /// Puts the best version of the join's subplan into the plan.
    fn choose_subplan(&self, originals: &[Subplan], output: &mut QueryResult) {
        let id = self.join.subplan;
        let (subplan, strategy) = match (&self.joined, &self.narrowed) {
            (Some(joined), _) => (joined, JoinStrategy::Operand),
            (None, Some(narrowed)) => (narrowed, JoinStrategy::Keys),
            (None, None) => (&originals[id], JoinStrategy::Proxy),
        };
        output.plan.subplans[id] = subplan.clone();
        output.subplans[id].join = Some(strategy);
    }

    /// Removes the work that is done from the expression of `slice`. Returns the annotations of the operand.
    fn finish(self, operand_id: usize, slice: &mut FetchedSlice) -> AnnotationCollector {
        let Self { join, operand, annotations, joined, .. } = self;
        if let Some(aggregation) = join.aggregation.filter(|_| joined.is_some()) {
            replace_node(&mut slice.rest, &aggregation.path, aggregation.leaf);
        } else if matches!(join.operand.without_parens().kind, ExprKind::Remote(_)) {
            // The leaf of the operand provides its series and annotations again.
            return AnnotationCollector::default();
        } else {
            let leaf = remote_leaf(&join.operand, operand_id, Vec::new());
            replace_node(&mut slice.rest, &join.operand_path, leaf);
            slice.results.insert(operand_id, MergedColumns { columns: operand, ..MergedColumns::default() });
        }
        annotations
    }
}
