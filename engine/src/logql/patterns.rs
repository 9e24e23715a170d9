//! Finds the patterns of the lines that a query selects, and counts the lines of each pattern per step.

mod miner;

use tricord_fragment::log::LineLabels;
use tricord_logql::ast::LogExpr;
use tricord_logql::metric::{MetricSeries, MetricValue};
use tricord_model::logs::{DETECTED_LEVEL, PATTERN_LABEL};

use super::executor::LogQueryExecutor;
use crate::error::Error;
use crate::plan::logql::{self as plan, LogRange};
use miner::PatternMiner;

pub use miner::LogPattern;

/// Number of lines to sample if the data nodes cannot count all lines by pattern.
const MAX_SAMPLED_LINES: u32 = 10_000;
/// The labels that contain a line's level, in order of preference.
const LEVEL_LABELS: [&str; 2] = ["detected_level", "level"];

/// Returns up to `limit` patterns, the most frequent first. If the data nodes cannot count all lines by
/// pattern, the patterns are mined from the newest lines.
#[tricord_runtime::boxed_future]
pub async fn find_patterns(
    executor: &LogQueryExecutor<'_>,
    log: &LogExpr,
    range: LogRange,
    step_ns: i64,
    limit: usize,
) -> Result<Vec<LogPattern>, Error> {
    let miner = match mine_counts(executor, log, range, step_ns).await? {
        Some(miner) => miner,
        None => mine_newest_lines(executor, log, range, step_ns).await?,
    };
    Ok(tricord_runtime::blocking_when(miner.is_heavy(), move || miner.into_patterns(limit)).await)
}

/// Mines the per-pattern line counts of the data nodes. Returns `None` if the counts exceed a query limit, or
/// if no line has a stored pattern.
async fn mine_counts(
    executor: &LogQueryExecutor<'_>,
    log: &LogExpr,
    range: LogRange,
    step_ns: i64,
) -> Result<Option<PatternMiner>, Error> {
    let series = match executor
        .evaluate(plan::build_patterns_expr(log, step_ns), plan::volume_steps(range, step_ns))
        .await
    {
        Ok(MetricValue::Series(series)) => series,
        Ok(MetricValue::Scalar(_)) => vec![],
        // The counts exceed a query limit.
        Err(Error::Execution(_)) => return Ok(None),
        Err(error) => return Err(error),
    };

    let label_value = |series: &MetricSeries, name: &str| {
        series.labels.iter().find(|(label, _)| label == name).map(|(_, value)| value.clone())
    };
    if !series.is_empty() && series.iter().all(|series| label_value(series, PATTERN_LABEL).is_none()) {
        return Ok(None);
    }

    let is_heavy = series.len() > 100;
    let mining = move || {
        let mut miner = PatternMiner::new(step_ns);
        for series in series {
            let pattern = label_value(&series, PATTERN_LABEL).unwrap_or_default();
            let level = label_value(&series, DETECTED_LEVEL).unwrap_or_default();
            // A point's timestamp is the end of its window, but a pattern sample uses the start.
            let samples = series.points.iter().map(|(end_ns, lines)| (end_ns - step_ns + 1, *lines as u64));
            miner.add(&level, &pattern, samples);
        }
        miner
    };
    Ok(Some(tricord_runtime::blocking_when(is_heavy, mining).await))
}

/// Mines the newest [`MAX_SAMPLED_LINES`] lines.
async fn mine_newest_lines(
    executor: &LogQueryExecutor<'_>,
    log: &LogExpr,
    range: LogRange,
    step_ns: i64,
) -> Result<PatternMiner, Error> {
    let lines = executor.query_lines(plan::build_lines_query(log, range, MAX_SAMPLED_LINES, false)).await?;
    let is_heavy = lines.lines.len() > 100;
    let mining = move || {
        let levels: Vec<&str> = lines.labels.iter().map(find_level).collect();
        let mut miner = PatternMiner::new(step_ns);
        for line in &lines.lines {
            let level = levels.get(line.labels_index as usize).copied().unwrap_or_default();
            miner.add(level, &line.text, [(line.time_ns, 1)]);
        }
        miner
    };
    Ok(tricord_runtime::blocking_when(is_heavy, mining).await)
}

fn find_level(labels: &LineLabels) -> &str {
    LEVEL_LABELS.iter().find_map(|name| labels.get(name)).unwrap_or_default()
}
