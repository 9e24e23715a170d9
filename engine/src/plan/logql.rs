//! Plans LogQL queries. Data nodes run the whole pipeline and the range aggregations; the engine evaluates
//! the rest.

pub mod explain;

use tricord_fragment::log::{LogLinesQuery, LogSeriesQuery, LogStreamsQuery, StreamDetail};
use tricord_logql::ast::{
    Expr, Grouping, LogExpr, MetricExpr, RangeAggregation, RangeOp, VectorAggregation, VectorOp,
};
use tricord_logql::metric::PushedAggregation;
use tricord_model::logs::{DETECTED_LEVEL, PATTERN_LABEL};
use tricord_model::{MatchOp, Matcher, MatcherError};
use tricord_series::StepGrid;

/// A half-open time range, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRange {
    /// The start, inclusive.
    pub start_ns: i64,
    /// The end, exclusive.
    pub end_ns: i64,
}

/// Builds the fragment that returns the first `limit` matching lines, oldest first if `forward` is set.
#[must_use]
pub fn build_lines_query(log: &LogExpr, range: LogRange, limit: u32, forward: bool) -> LogLinesQuery {
    let LogRange { start_ns, end_ns } = range;
    LogLinesQuery {
        query: Expr::Log(log.clone()).to_string(),
        start_ns,
        end_ns,
        limit,
        forward,
        cursor: None,
        arrived: None,
    }
}

/// Returns the evaluation times of a range query. The range is extended on both sides to multiples of the
/// step, so that a dashboard panel shows the same steps after each refresh.
#[must_use]
pub fn align_steps(range: LogRange, step_ns: i64) -> StepGrid {
    let start_ns = range.start_ns.div_euclid(step_ns).saturating_mul(step_ns);
    let padded_end_ns = range.end_ns.saturating_add(step_ns - 1);
    StepGrid::from_range(start_ns, padded_end_ns.div_euclid(step_ns).saturating_mul(step_ns), step_ns)
}

/// Builds the fragment that computes the states of one range aggregation on the data nodes.
#[must_use]
pub fn build_series_query(aggregation: PushedAggregation, steps: StepGrid) -> LogSeriesQuery {
    LogSeriesQuery {
        query: aggregation.range.to_string(),
        start_ns: steps.start_ns,
        end_ns: steps.end_ns,
        step_ns: steps.step_ns,
        groups: aggregation.outer_grouping.map(|groups| (groups.without, groups.labels)),
        label_names_only: aggregation.label_names_only,
    }
}

/// Returns a range that contains `steps` and the timestamps of all lines that `aggregations` read.
#[must_use]
pub fn read_range(aggregations: &[PushedAggregation], steps: StepGrid) -> LogRange {
    let mut start_ns = steps.start_ns;
    let mut last_ns = steps.end_ns;
    for PushedAggregation { range, .. } in aggregations {
        start_ns =
            start_ns.min(steps.start_ns.saturating_sub(range.offset_ns).saturating_sub(range.range_ns));
        last_ns = last_ns.max(steps.end_ns.saturating_sub(range.offset_ns));
    }
    LogRange { start_ns, end_ns: last_ns.saturating_add(1) }
}

/// Builds the fragment that returns the streams that have lines in `range` and match any of the selectors in
/// `matchers`. An empty list selects all streams.
#[must_use]
pub fn build_streams_query(
    matchers: Vec<Vec<Matcher>>,
    range: LogRange,
    detail: StreamDetail,
) -> LogStreamsQuery {
    let LogRange { start_ns, end_ns } = range;
    LogStreamsQuery { matchers, start_ns, end_ns, detail }
}

/// Returns whether `expr` uses `absent_over_time`, which cannot be evaluated while shards are missing.
#[must_use]
pub fn uses_absent(expr: &MetricExpr) -> bool {
    match expr {
        MetricExpr::Range(range) => range.op == RangeOp::Absent,
        MetricExpr::Vector(vector) => uses_absent(&vector.expr),
        MetricExpr::Binary(binary) => uses_absent(&binary.left) || uses_absent(&binary.right),
        MetricExpr::LabelReplace(replace) => uses_absent(&replace.expr),
        MetricExpr::Number(_) | MetricExpr::VectorOf(_) => false,
    }
}

/// Returns whether `expr` uses `label_replace`, whose regular expression can be slow even for few series.
#[must_use]
pub fn uses_label_replace(expr: &MetricExpr) -> bool {
    match expr {
        MetricExpr::LabelReplace(_) => true,
        MetricExpr::Vector(vector) => uses_label_replace(&vector.expr),
        MetricExpr::Binary(binary) => uses_label_replace(&binary.left) || uses_label_replace(&binary.right),
        MetricExpr::Range(_) | MetricExpr::Number(_) | MetricExpr::VectorOf(_) => false,
    }
}

/// Builds a `bytes_over_time` aggregation whose range is one step.
fn bytes_over_time(matchers: Vec<Matcher>, step_ns: i64) -> RangeAggregation {
    RangeAggregation {
        op: RangeOp::Bytes,
        param: None,
        log: LogExpr { matchers, stages: vec![] },
        unwrap: None,
        range_ns: step_ns,
        offset_ns: 0,
        grouping: None,
    }
}

/// Builds the expression for the log bytes per step, summed by the stream labels `labels`.
#[must_use]
pub fn build_volume_expr(matchers: Vec<Matcher>, labels: Vec<String>, step_ns: i64) -> MetricExpr {
    MetricExpr::Vector(VectorAggregation {
        op: VectorOp::Sum,
        param: None,
        expr: Box::new(MetricExpr::Range(bytes_over_time(matchers, step_ns))),
        grouping: Some(Grouping { without: false, labels }),
    })
}

/// Builds the expression for the number of lines per step, summed by pattern and level.
#[must_use]
pub fn build_patterns_expr(log: &LogExpr, step_ns: i64) -> MetricExpr {
    let range =
        RangeAggregation { op: RangeOp::Count, log: log.clone(), ..bytes_over_time(Vec::new(), step_ns) };
    let labels = vec![PATTERN_LABEL.to_owned(), DETECTED_LEVEL.to_owned()];
    MetricExpr::Vector(VectorAggregation {
        op: VectorOp::Sum,
        param: None,
        expr: Box::new(MetricExpr::Range(range)),
        grouping: Some(Grouping { without: false, labels }),
    })
}

/// Builds the subplan for the log bytes per step, with one series for all streams that have the same label
/// names.
#[must_use]
pub fn build_volume_by_names(matchers: Vec<Matcher>, step_ns: i64) -> PushedAggregation {
    PushedAggregation {
        range: bytes_over_time(matchers, step_ns),
        outer_grouping: None,
        label_names_only: true,
    }
}

/// Returns the steps whose windows cover `range` without gaps or overlap. A window includes its end and
/// excludes its start, whereas a range does the opposite, so the steps are shifted back by one nanosecond.
#[must_use]
pub fn volume_steps(range: LogRange, step_ns: i64) -> StepGrid {
    let start_ns = range.start_ns.saturating_add(step_ns - 1);
    let length = range.end_ns.saturating_sub(range.start_ns).max(1);
    let count = length.saturating_add(step_ns - 1).div_euclid(step_ns);
    StepGrid::from_range(start_ns, start_ns.saturating_add((count - 1).saturating_mul(step_ns)), step_ns)
}

/// Returns a matcher for the streams that have the label `name`.
///
/// # Errors
/// Returns the error message if the matcher is invalid.
pub fn label_exists_matcher(name: &str) -> Result<Matcher, MatcherError> {
    Matcher::new(name, MatchOp::Regex, ".+")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aligns_steps_outward_to_multiples_of_the_step() {
        let grid_bounds = |start_ns, end_ns, step_ns| {
            let steps = align_steps(LogRange { start_ns, end_ns }, step_ns);
            (steps.start_ns, steps.end_ns)
        };
        assert_eq!(grid_bounds(610, 1205, 60), (600, 1260));
        assert_eq!(grid_bounds(600, 1200, 60), (600, 1200));
        assert_eq!(grid_bounds(600, 1200, 86_400), (0, 86_400));
        assert_eq!(grid_bounds(-10, 10, 60), (-60, 60));
        assert_eq!(grid_bounds(0, i64::MAX, 1000).0, 0, "should not overflow");
    }

    #[test]
    fn volume_windows_tile_the_range() {
        let grid_bounds = |start_ns, end_ns| {
            let steps = volume_steps(LogRange { start_ns, end_ns }, 100);
            (steps.start_ns, steps.end_ns)
        };
        assert_eq!(grid_bounds(0, 400), (99, 399));
        assert_eq!(grid_bounds(0, 401), (99, 499));
        assert_eq!(grid_bounds(50, 50), (149, 149));
    }

    #[test]
    fn detects_nested_absent() {
        let bytes = build_volume_expr(vec![], vec![], 1);
        assert!(!uses_absent(&bytes));
        let MetricExpr::Vector(mut vector) = bytes else { panic!("expected a vector aggregation") };
        let MetricExpr::Range(range) = &mut *vector.expr else { panic!("expected a range aggregation") };
        range.op = RangeOp::Absent;
        assert!(uses_absent(&MetricExpr::Vector(vector)));
    }
}
