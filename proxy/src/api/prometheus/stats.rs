//! The query statistics that the `stats` parameter requests: `true` for totals, and `all` to add the samples
//! per step.

use std::time::Duration;

use serde_json::{Value, json};
use tricord_engine::promql::QueryResult;
use tricord_promql::value::EvalGrid;

use crate::api::context::RequestContext;

/// The supported values of `stats`. Any other non-empty value is treated as [`STATS_TOTALS`].
const STATS_TOTALS: &str = "true";
const STATS_PER_STEP: &str = "all";

/// Returns whether the request has a `stats` parameter, so that samples must be counted.
pub(super) fn is_requested(context: &RequestContext) -> bool {
    !context.params.get("stats").is_empty()
}

/// Returns Prometheus' warning if the value of `stats` is not supported.
pub(super) fn deprecation_warning(context: &RequestContext) -> Option<String> {
    let value = context.params.get("stats");
    let is_known = ["", STATS_TOTALS, STATS_PER_STEP].contains(&value);
    (!is_known).then(|| {
        format!(
            "value {value:?} for parameter \"stats\" is deprecated and will be rejected in the next major release, \
             use {STATS_TOTALS:?} or {STATS_PER_STEP:?}"
        )
    })
}

/// Returns the `stats` field of the response, if it was requested.
pub(super) fn to_json(context: &RequestContext, result: &QueryResult, grid: EvalGrid) -> Option<Value> {
    if !is_requested(context) {
        return None;
    }
    let (timings, steps) = (result.timings, result.evaluation.steps.clone().unwrap_or_default());
    let seconds = |time: Duration| time.as_secs_f64();
    let prepared = timings.scatter + timings.merge;
    let evaluated = prepared + timings.evaluation;
    let mut samples = json!({
        "totalQueryableSamples": steps.queryable.iter().sum::<u64>(),
        "samplesRead": steps.read.iter().sum::<u64>(),
        "peakSamples": result.evaluation.peak_samples.max(result.stats.peak_samples),
    });
    if context.params.get("stats") == STATS_PER_STEP {
        samples["totalQueryableSamplesPerStep"] = per_step(&steps.queryable, grid);
        samples["samplesReadPerStep"] = per_step(&steps.read, grid);
    }
    Some(json!({
        "timings": {
            "evalTotalTime": seconds(evaluated),
            // The merge already produces sorted series.
            "resultSortTime": 0.0,
            "queryPreparationTime": seconds(prepared),
            "innerEvalTime": seconds(timings.evaluation),
            "execQueueTime": seconds(timings.queue),
            "execTotalTime": seconds(timings.queue + evaluated),
        },
        "samples": samples,
    }))
}

/// Returns a `[time in seconds, count]` pair for each step.
fn per_step(counts: &[u64], grid: EvalGrid) -> Value {
    let pair = |(step, count): (usize, &u64)| {
        let t_ms = grid.time(step);
        // Integer seconds have no decimal point, as in Go's JSON encoding.
        let time = if t_ms % 1000 == 0 { json!(t_ms / 1000) } else { json!(t_ms as f64 / 1000.0) };
        json!([time, count])
    };
    counts.iter().enumerate().map(pair).collect()
}
