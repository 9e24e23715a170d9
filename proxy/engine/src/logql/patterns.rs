//! Finds the patterns of the lines that a query selects, and counts the lines of each pattern per step.

mod miner;

use tricord_fragment::log::LineLabels;
use tricord_logql::ast::LogExpr;
use tricord_logql::metric::{Series, Value};
use tricord_model::logs::{DETECTED_LEVEL, PATTERN};

use super::executor::LogQueryExecutor;
use crate::error::Error;
use crate::plan::logql::{self as plan, LogRange};
use miner::Miner;

pub use miner::Pattern;

/// Number of lines to sample if the data nodes cannot count all lines by pattern.
const LINES: u32 = 10_000;
/// The labels that contain a line's level, in order of preference.
const LEVELS: [&str; 2] = ["detected_level", "level"];

/// Returns up to `limit` patterns, the most frequent first. If the data nodes cannot count all lines by
/// pattern, the patterns are mined from the newest lines.
pub async fn find_patterns(
    logs: &LogQueryExecutor<'_>,
    log: &LogExpr,
    range: LogRange,
    step_ns: i64,
    limit: usize,
) -> Result<Vec<Pattern>, Error> {
    let miner = match counted(logs, log, range, step_ns).await? {
        Some(miner) => miner,
        None => newest(logs, log, range, step_ns).await?,
    };
    Ok(tricord_runtime::blocking_when(miner.is_heavy(), move || miner.patterns(limit)).await)
}

/// Mines the per-pattern line counts of the data nodes. Returns `None` if the counts exceed a query limit, or
/// if no line has a stored pattern.
async fn counted(
    logs: &LogQueryExecutor<'_>,
    log: &LogExpr,
    range: LogRange,
    step_ns: i64,
) -> Result<Option<Miner>, Error> {
    let series = match logs.evaluate(plan::patterns(log, step_ns), plan::volume_steps(range, step_ns)).await {
        Ok(Value::Series(series)) => series,
        Ok(Value::Scalar(_)) => vec![],
        // The counts exceed a query limit.
        Err(Error::Execution(_)) => return Ok(None),
        Err(error) => return Err(error),
    };
    let of = |series: &Series, name: &str| {
        series.labels.iter().find(|(label, _)| label == name).map(|(_, value)| value.clone())
    };
    if !series.is_empty() && series.iter().all(|series| of(series, PATTERN).is_none()) {
        return Ok(None);
    }
    let is_heavy = series.len() > 100;
    let mining = move || {
        let mut miner = Miner::new(step_ns);
        for series in series {
            let pattern = of(&series, PATTERN).unwrap_or_default();
            let level = of(&series, DETECTED_LEVEL).unwrap_or_default();
            // A point's timestamp is the end of its window, but a pattern sample uses the start.
            let samples = series.points.iter().map(|(end_ns, lines)| (end_ns - step_ns + 1, *lines as u64));
            miner.take(&level, &pattern, samples);
        }
        miner
    };
    Ok(Some(tricord_runtime::blocking_when(is_heavy, mining).await))
}

/// Mines the newest [`MAX_SAMPLED_LINES`] lines.
async fn newest(
    logs: &LogQueryExecutor<'_>,
    log: &LogExpr,
    range: LogRange,
    step_ns: i64,
) -> Result<Miner, Error> {
    let lines = logs.lines(plan::lines(log, range, LINES, false)).await?;
    let is_heavy = lines.lines.len() > 100;
    let mining = move || {
        let levels: Vec<&str> = lines.labels.iter().map(level).collect();
        let mut miner = Miner::new(step_ns);
        for line in &lines.lines {
            let level = levels.get(line.labels as usize).copied().unwrap_or_default();
            miner.take(level, &line.text, [(line.time_ns, 1)]);
        }
        miner
    };
    Ok(tricord_runtime::blocking_when(is_heavy, mining).await)
}

fn level(labels: &LineLabels) -> &str {
    let all = || labels.metadata.iter().chain(&labels.stream).chain(&labels.parsed);
    let of = |name: &&str| all().find(|(label, _)| label == name).map(|(_, value)| value.as_str());
    LEVELS.iter().find_map(of).unwrap_or_default()
}
