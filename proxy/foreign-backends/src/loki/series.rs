//! Computes the states of a LogQL range aggregation from Loki's results.
//!
//! The engine merges states by bucket, where a bucket is a time interval between two window boundaries.
//! Overlapping windows cannot be split into buckets afterwards, so Loki is queried for the buckets.

use std::ops::Range;

use tricord_fragment::log::LogSeriesQuery;
use tricord_fragment::{Partial, PartialBody};
use tricord_logql::ast::{Expr, Grouping, MetricExpr, RangeAggregation, RangeOp};
use tricord_logql::metric::{PushedAggregation, RangeAggregator};
use tricord_logql::parse_checked;
use tricord_model::time_units::NANOS_PER_MS;
use tricord_series::StepGrid;

use super::format_time;
use crate::backend_limits::RangeSplitter;
use crate::envelope::{MAX_STEPS_PER_REQUEST, ResultSeries, parse_result};
use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::{BackendSession, check_bytes, check_series};

/// Buckets of equal width, one step apart.
#[derive(Clone, Copy)]
struct BucketRun {
    /// The end time of each bucket, which is inclusive.
    ends: StepGrid,
    width_ns: i64,
}

impl BucketRun {
    /// Returns the buckets with the indexes `slice`.
    fn slice(self, slice: Range<i64>) -> Self {
        let first_end_ns = self.ends.time(slice.start as usize);
        let count = (slice.end - slice.start) as usize;
        Self { ends: StepGrid::with_points(first_end_ns, self.ends.step_ns, count), ..self }
    }

    /// Returns how much later than the bucket ends the timestamps of the request are. Loki evaluates range
    /// queries only at multiples of the step, so `offset` moves the windows back to the buckets.
    fn shift_ns(self) -> i64 {
        let ends = self.ends;
        if ends.points == 1 { 0 } else { ends.start_ns.saturating_neg().rem_euclid(ends.step_ns) }
    }
}

pub(super) async fn execute(
    session: &mut BackendSession<'_>,
    query: &LogSeriesQuery,
) -> Result<Partial, Error> {
    let Expr::Metric(MetricExpr::Range(range)) =
        parse_checked(&query.query).map_err(Error::invalid_fragment)?
    else {
        return Err(Error::invalid_fragment("expected a range aggregation"));
    };
    let steps = StepGrid::from_range(query.start_ns, query.end_ns, query.step_ns);
    if query.label_names_only {
        return Err(Error::Unsupported("Loki members cannot aggregate log volume by label name".to_owned()));
    }
    if steps.points > 1 && (steps.step_ns <= 0 || steps.step_ns % NANOS_PER_MS != 0) {
        return Err(Error::Unsupported("Loki members need a step in whole milliseconds".to_owned()));
    }
    let outer_grouping = query.groups.clone().map(|(without, labels)| Grouping { without, labels });
    let aggregation = PushedAggregation { range, outer_grouping, label_names_only: false };
    let bucket_op = bucket_op(&aggregation.range)?;
    let mut aggregator = RangeAggregator::new(&aggregation, steps);
    for run in bucket_runs(&aggregation.range, steps) {
        let request = |slice: Range<i64>| build_request(&aggregation, bucket_op, run.slice(slice));
        let mut splitter = RangeSplitter::newest_first(0..run.ends.points as i64);
        while let Some((slice, response)) = splitter.send_next(session, request).await? {
            let response: Vec<ResultSeries> = parse_result(session, response).await?;
            check_series(&session.limits, response.len())?;
            aggregator =
                session.compute(move || add_buckets(aggregator, &response, run.slice(slice))).await?;
            check_bytes(&session.limits, aggregator.memory_bytes() as u64)?;
        }
    }
    Ok(session.compute(move || Partial::new(PartialBody::LogSeries(aggregator.finish()))).await)
}

/// Returns the function whose result is the state of a bucket.
fn bucket_op(range: &RangeAggregation) -> Result<RangeOp, Error> {
    Ok(match range.op {
        RangeOp::Rate | RangeOp::Absent if range.unwrap.is_some() => RangeOp::Sum,
        RangeOp::Count | RangeOp::Rate | RangeOp::Absent => RangeOp::Count,
        RangeOp::Bytes | RangeOp::BytesRate => RangeOp::Bytes,
        RangeOp::Sum | RangeOp::Min | RangeOp::Max => range.op,
        other => {
            return Err(Error::Unsupported(format!(
                "{} is not supported for Loki members, because its results cannot be merged",
                other.as_str()
            )));
        }
    })
}

/// Returns runs that contain every bucket exactly once, each small enough for one request.
fn bucket_runs(range: &RangeAggregation, steps: StepGrid) -> Vec<BucketRun> {
    let (range_ns, step_ns, points) = (range.range_ns, steps.step_ns.max(1), steps.points);
    let first_ns = steps.start_ns.saturating_sub(range.offset_ns);
    let first_window_start_ns = first_ns.saturating_sub(range_ns);
    let run = |first_end_ns: i64, width_ns: i64, count: usize| BucketRun {
        ends: StepGrid::with_points(first_end_ns, step_ns, count),
        width_ns,
    };
    let span_ns = step_ns.saturating_mul(points.saturating_sub(1) as i64);
    let runs = if points <= 1 || range_ns <= step_ns {
        // The windows do not overlap, so they are the buckets.
        vec![run(first_ns, range_ns, points)]
    } else if range_ns >= span_ns {
        // All windows start before the first one ends, so one bucket in the middle is common to all of them.
        vec![
            run(first_window_start_ns.saturating_add(step_ns), step_ns, points - 1),
            run(first_ns, range_ns - span_ns, 1),
            run(first_ns.saturating_add(step_ns), step_ns, points - 1),
        ]
    } else {
        // Each step has a window end and a window start, which are `remainder_ns` apart.
        let (whole_steps, remainder_ns) = ((range_ns / step_ns) as usize, range_ns % step_ns);
        vec![
            run(first_window_start_ns.saturating_add(remainder_ns), remainder_ns, points + whole_steps),
            run(
                first_window_start_ns.saturating_add(step_ns),
                step_ns - remainder_ns,
                points + whole_steps - 1,
            ),
        ]
    };
    let mut requests = Vec::new();
    for BucketRun { ends, width_ns } in runs.into_iter().filter(|run| run.width_ns > 0) {
        for first in (0..ends.points).step_by(MAX_STEPS_PER_REQUEST) {
            requests.push(run(ends.time(first), width_ns, (ends.points - first).min(MAX_STEPS_PER_REQUEST)));
        }
    }
    requests
}

fn build_request(aggregation: &PushedAggregation, op: RangeOp, run: BucketRun) -> ApiRequest {
    let (ends, shift_ns) = (run.ends, run.shift_ns());
    let range =
        RangeAggregation { op, range_ns: run.width_ns, offset_ns: shift_ns, ..aggregation.range.clone() };
    let outer_op = match op {
        RangeOp::Min => "min",
        RangeOp::Max => "max",
        _ => "sum",
    };
    let query = match &aggregation.outer_grouping {
        _ if aggregation.range.op == RangeOp::Absent => format!("sum({range})"),
        Some(Grouping { without: false, labels }) if labels.is_empty() => format!("{outer_op}({range})"),
        Some(grouping) if !grouping.labels.is_empty() => format!("{outer_op} {grouping} ({range})"),
        _ => range.to_string(),
    };
    let request = if ends.points == 1 {
        ApiRequest::post_form("/loki/api/v1/query").param("time", format_time(ends.start_ns))
    } else {
        ApiRequest::post_form("/loki/api/v1/query_range")
            .param("start", format_time(ends.start_ns.saturating_add(shift_ns)))
            .param("end", format_time(ends.end_ns.saturating_add(shift_ns)))
            .param("step", format!("{}ms", ends.step_ns / NANOS_PER_MS))
    };
    request.param("query", query)
}

fn add_buckets(
    mut aggregator: RangeAggregator,
    response: &[ResultSeries],
    run: BucketRun,
) -> Result<RangeAggregator, Error> {
    let (ends, shift_ns) = (run.ends, run.shift_ns());
    for series in response {
        let mut points = Vec::new();
        for (time_ms, value) in series.points() {
            // The timestamp of an instant query is rounded to milliseconds in the response.
            let end_ns = match ends.points {
                1 => ends.start_ns,
                _ => time_ms.saturating_mul(NANOS_PER_MS).saturating_sub(shift_ns),
            };
            if end_ns.saturating_sub(ends.start_ns) % ends.step_ns != 0 {
                return Err(Error::malformed("a sample is not at a step of the query"));
            }
            // Loki may extend a query to the boundaries at which it splits queries.
            if (ends.start_ns..=ends.end_ns).contains(&end_ns) {
                points.push((end_ns, value));
            }
        }
        let labels = series.metric.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        aggregator.add_aggregated(labels, points);
    }
    Ok(aggregator)
}
