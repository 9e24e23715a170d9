//! Feeds the span counts of rollups into TraceQL metrics queries.

use std::ops::ControlFlow;

use tricord_series::StepGrid;
use tricord_storage as storage;
use tricord_storage::traces::{
    BlockPredicate, RollupGroup, RollupKey, RollupResolution, SpanRollup, TRACE_REACH_NS,
};
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::metric::{RollupRequirements, SpanAggregator};
use tricord_traceql::spans::{AttributeValues, SpanHeader, SpanSource, service_name};
use tricord_traceql::value::{Kind, Status, Value};

use super::batch::ScanBatch;
use super::span_reader::SpanReader;

/// The longest cell of any rollup.
const MAX_CELL_NS: u64 = 60_000_000_000;
/// A query with more steps is not split into several scans, because each scan has a fixed cost per shard.
const MAX_SPLIT_STEPS: usize = 200;

/// A synthetic span with only the fields that the spans of a rollup group share.
struct RollupSpan<'a> {
    key: &'a RollupKey<'static>,
    service: &'a Attribute,
}

impl SpanSource for RollupSpan<'_> {
    fn span_count(&self) -> usize {
        1
    }

    fn header(&self, _: usize) -> SpanHeader {
        // Any nonzero parent ID marks the span as a non-root span.
        let parent = if self.key.is_root { [0; 8] } else { [u8::MAX; 8] };
        SpanHeader { parent_id: parent, ..SpanHeader::default() }
    }

    fn member_count(&self, _: usize, _: Scope) -> usize {
        0
    }

    fn values(&self, _: usize, attribute: &Attribute, _: usize) -> AttributeValues<'_> {
        match attribute {
            Attribute::Intrinsic(Intrinsic::Name) => Value::text(&self.key.name).into(),
            Attribute::Intrinsic(Intrinsic::Kind) => Value::Kind(Kind::of_number(self.key.kind)).into(),
            Attribute::Intrinsic(Intrinsic::Status) => {
                Value::Status(Status::of_number(self.key.status)).into()
            }
            attribute if attribute == self.service => Value::text(&self.key.service).into(),
            _ => AttributeValues::default(),
        }
    }

    fn attribute_names(&self, _: usize, _: Scope) -> Vec<&str> {
        Vec::new()
    }
}

/// Splits the inclusive `range` at window boundaries. Returns each part with the rollup resolution that it needs,
/// or with `None` if the query must read spans.
///
/// Rollup cells must not cross a step boundary. In a window that is entirely within one step they never do,
/// even if the steps are not aligned to cells.
pub(super) fn plan_scans(
    aggregator: &SpanAggregator,
    range: (u64, u64),
    grid: StepGrid,
    window_ns: u64,
) -> Vec<((u64, u64), Option<RollupResolution>)> {
    let Some(RollupRequirements { unit_ns, needs_names, needs_durations, service }) =
        aggregator.rollup_requirements()
    else {
        return vec![(range, None)];
    };
    let resolution =
        |unit_ns| Some(RollupResolution { unit_ns, needs_names, needs_durations, service: service.clone() });

    let can_split = window_ns.is_multiple_of(MAX_CELL_NS) && grid.points <= MAX_SPLIT_STEPS;
    if unit_ns.is_multiple_of(MAX_CELL_NS) || !can_split {
        return vec![(range, resolution(unit_ns))];
    }

    let window_at_boundary = |step: usize| {
        let time_ns = grid.after_ns().saturating_add(grid.step_ns.saturating_mul(step as i64));
        u64::try_from(time_ns).unwrap_or(0) / window_ns * window_ns
    };
    let mut scans = Vec::new();
    let mut next_ns = range.0;
    for step in 0..grid.points {
        let whole_windows = window_at_boundary(step) + window_ns..window_at_boundary(step + 1);
        if !whole_windows.is_empty() {
            if next_ns < whole_windows.start {
                scans.push(((next_ns, whole_windows.start - 1), resolution(unit_ns)));
            }
            scans.push(((whole_windows.start, whole_windows.end - 1), resolution(MAX_CELL_NS)));
            next_ns = whole_windows.end;
        }
    }

    scans.push(((next_ns, range.1), resolution(unit_ns)));
    scans
}

/// Adds the span counts of a rollup to `aggregator`.
pub(super) fn add_rollup(aggregator: &mut SpanAggregator, rollup: &SpanRollup) {
    let service = service_name();
    for RollupGroup { key, duration_log2, cells } in &rollup.groups {
        let time_ns = |end_s: u64| i64::try_from(end_s.saturating_mul(1_000_000_000)).unwrap_or(i64::MAX);
        let counts = cells.iter().map(|(end_s, spans)| (time_ns(*end_s), *spans));
        let bucket = Some(*duration_log2).filter(|bucket| *bucket > 0);
        aggregator.add_rollup(&RollupSpan { key, service: &service }, bucket, counts);
    }
}

/// Returns a lower bound on the start of the spans of `service` that end in the inclusive `range`, except for those
/// longer than [`TRACE_REACH_NS`]. Spans are stored by their start, so a query by end times would otherwise read all
/// spans of that reach.
pub(super) fn earliest_start_ns(
    source: &dyn SpanReader,
    range: (u64, u64),
    service: Option<&str>,
) -> Result<u64, storage::Error> {
    let resolution = RollupResolution {
        unit_ns: MAX_CELL_NS,
        needs_names: false,
        needs_durations: true,
        service: service.map(str::to_owned),
    };
    let predicate =
        BlockPredicate::default().with_service(service).span_local(true).with_rollups(Some(resolution));
    let before = (range.0.saturating_sub(TRACE_REACH_NS), range.0);

    let mut earliest_ns = range.0;
    source.visit_batches(before, 0, &predicate, &mut |batch, _, _| {
        let ScanBatch::Rollup(rollup) = batch else {
            let mut rows = batch.matching_rows(None, (before.0, earliest_ns))?;
            batch.retain_ending_in(&mut rows, range)?;
            earliest_ns = batch.start_ns(&rows)?.into_iter().fold(earliest_ns, u64::min);
            return Ok(ControlFlow::Continue(()));
        };

        for group in &rollup.groups {
            let max_duration_ns = 2u64.saturating_pow(u32::from(group.duration_log2));
            let cell_ends = group.cells.iter().map(|(end_s, _)| end_s.saturating_mul(1_000_000_000));
            for cell_end_ns in cell_ends.filter(|end_ns| end_ns.saturating_add(max_duration_ns) >= range.0) {
                earliest_ns = earliest_ns.min(cell_end_ns.saturating_sub(MAX_CELL_NS)).max(before.0);
            }
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(earliest_ns)
}
