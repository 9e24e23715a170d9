//! Decides which LogQL metric queries the result cache may serve, and joins cached and new series.

use std::ops::Range;

use tricord_logql::ast::{MetricExpr, VectorOp};
use tricord_logql::metric::{MetricSeries, merge_equal_series, pushed_aggregations};
use tricord_model::Signal;
use tricord_model::logs::PATTERN_LABEL;
use tricord_model::time_units::NANOS_PER_MS;
use tricord_series::StepGrid;

use crate::plan::logql::read_range;
use crate::scatter::ShardSelection;
use crate::session::QuerySession;
use crate::step_reuse::{CacheLookup, StepLocalQuery};
use crate::tags::mentions::TagMentions;

/// Looks up a query in the result cache. Returns `None` if the query cannot use it.
pub(super) async fn look_up<'a>(
    session: &QuerySession<'a>,
    expr: &MetricExpr,
    grid: StepGrid,
) -> Option<CacheLookup<'a>> {
    session.context.cached_tenant()?;

    let mut mentions = TagMentions::default();
    mentions.add_log_metric(expr);
    let text = expr.to_string();
    // The pattern of a line depends on its block, so a compaction can change it.
    if !mentions.is_empty() || text.contains(PATTERN_LABEL) || may_read_clock(&text) || !is_cacheable(expr) {
        return None;
    }

    let reads_from_ms = read_range(&pushed_aggregations(expr), grid).start_ns.div_euclid(NANOS_PER_MS);
    let query =
        StepLocalQuery { signal: Signal::Logs, text, grid, reads_from_ms, shards: ShardSelection::All };
    CacheLookup::start(session.engine, &session.context, query).await
}

/// Returns whether a printed expression may call the template function `now`. An escape sequence can precede
/// the name.
fn may_read_clock(text: &str) -> bool {
    let Some((_, templates)) = text.split_once("{{") else { return false };
    templates.split(|character: char| !character.is_alphanumeric()).any(|word| word.ends_with("now"))
}

fn is_cacheable(expr: &MetricExpr) -> bool {
    match expr {
        MetricExpr::Number(_) => true,
        // The cache key is the printed expression, in which the argument of `vector` is rounded.
        MetricExpr::VectorOf(value) => value.fract() == 0.0,
        MetricExpr::Range(range) => range.offset_ns >= 0,
        MetricExpr::Binary(binary) => is_cacheable(&binary.left) && is_cacheable(&binary.right),
        MetricExpr::Vector(vector) => {
            !matches!(vector.op, VectorOp::Sort | VectorOp::SortDesc) && is_cacheable(&vector.expr)
        }
        // Whether series with equal labels are merged depends on all of their steps.
        MetricExpr::LabelReplace(_) => false,
    }
}

/// Returns the points of `cached` within `times_ns` followed by the points of `new`, sorted by labels.
pub(super) fn join_series(
    cached: &[MetricSeries],
    times_ns: Range<i64>,
    new: Vec<MetricSeries>,
) -> Vec<MetricSeries> {
    let reused = cached.iter().map(|series| MetricSeries {
        labels: series.labels.clone(),
        points: series.points.iter().copied().filter(|(time_ns, _)| times_ns.contains(time_ns)).collect(),
    });
    merge_equal_series(reused.filter(|series| !series.points.is_empty()).chain(new).collect())
}
