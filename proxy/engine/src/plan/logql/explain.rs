//! Builds the `explain` tree of a LogQL query. The tree shows what the proxy evaluates, what the data nodes
//! run, which strings they search for before they read a block, and which parts of each line they read.

use serde::Serialize;
use tricord_fragment::log::{LogLinesQuery, LogTotals};
use tricord_logql::ParseError;
use tricord_logql::ast::{LogExpr, MetricExpr, RangeOp, VectorAggregation};
use tricord_logql::metric::{Folder, Part, parts};
use tricord_logql::pipeline::{Needle, Needs, Pipeline, Text, needles};
use tricord_model::Matcher;
use tricord_series::StepGrid;

use super::LogRange;
use crate::plan::tree::{ExecutionSite, Step, step};

/// A read of log lines on the data nodes.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct LogRead {
    /// The start of the range in nanoseconds, inclusive.
    pub start_ns: i64,
    /// The end of the range in nanoseconds, exclusive.
    pub end_ns: i64,
    /// The totals of the selected streams in the range.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub estimated: Option<StreamEstimate>,
    /// The strings to search for. A block is read only if it may contain at least one string of each entry.
    pub needles: Vec<Needle>,
    /// Whether the line text is read.
    pub text: bool,
    /// The names of the structured metadata that is read, or `None` for all of it.
    pub metadata: Option<Vec<String>>,
    /// The stream selector.
    #[serde(skip)]
    pub matchers: Vec<Matcher>,
}

/// The totals of the streams that a read selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct StreamEstimate {
    /// The number of streams.
    pub streams: usize,
    /// The number of lines.
    pub lines: u64,
    /// The size of the lines and their metadata, in bytes.
    pub bytes: u64,
}

impl From<LogTotals> for StreamEstimate {
    fn from(LogTotals { streams, lines, bytes }: LogTotals) -> Self {
        Self { streams: streams.len(), lines, bytes }
    }
}

impl LogRead {
    fn new(log: &LogExpr, range: LogRange, pipeline: &Pipeline) -> Self {
        let reads = pipeline.reads();
        Self {
            start_ns: range.start_ns,
            end_ns: range.end_ns,
            estimated: None,
            needles: needles(log),
            text: reads.text == Text::Whole,
            metadata: reads.metadata,
            matchers: log.matchers.clone(),
        }
    }

    fn step(self) -> Step<Self> {
        let selector = LogExpr { matchers: self.matchers.clone(), stages: vec![] };
        let does = format!("read {selector}");
        Step { read: Some(self), ..step(ExecutionSite::DataNodes, does, None, vec![]) }
    }
}

/// Builds the tree of a query that returns log lines.
///
/// # Errors
/// [`ParseError`] if the pipeline is invalid.
pub fn lines(log: &LogExpr, query: &LogLinesQuery, now_ns: i64) -> Result<Step<LogRead>, ParseError> {
    let pipeline = Pipeline::new(log, None, &Needs::All, now_ns)?;
    let range = LogRange { start_ns: query.start_ns, end_ns: query.end_ns };
    let first = format!("{} {}", if query.forward { "oldest" } else { "newest" }, query.limit);
    let read = LogRead::new(log, range, &pipeline).step();
    let pushed = step(ExecutionSite::DataNodes, format!("{first} of {}", query.query), None, vec![read]);
    Ok(step(ExecutionSite::Proxy, format!("part 0: {first} of all shards"), Some(0), vec![pushed]))
}

/// Builds the tree of a metric query.
///
/// # Errors
/// [`ParseError`] if a pipeline is invalid.
pub fn numbers(expr: &MetricExpr, steps: StepGrid, now_ns: i64) -> Result<Step<LogRead>, ParseError> {
    let mut parts = parts(expr).into_iter().enumerate();
    let mut part = || parts.next().map(|(id, part)| of_part(id, &part, steps, now_ns)).transpose();
    let root = of_expr(expr, &mut part)?;
    Ok(root.unwrap_or_else(|| step(ExecutionSite::Proxy, format!("constant {expr}"), None, vec![])))
}

type StepResult = Result<Option<Step<LogRead>>, ParseError>;

/// Returns the step for `expr`, or `None` for a number literal. `next_subplan` returns the step of the next
/// range aggregation, in source order.
fn of_expr(expr: &MetricExpr, part: &mut dyn FnMut() -> StepResult) -> StepResult {
    let (does, inputs) = match expr {
        MetricExpr::Number(_) => return Ok(None),
        MetricExpr::Range(_) => return part(),
        MetricExpr::VectorOf(_) => (expr.to_string(), vec![]),
        MetricExpr::Vector(vector) => (operator(vector), vec![&*vector.expr]),
        MetricExpr::LabelReplace(replace) => {
            (format!("label_replace(…, {:?}, …)", replace.dst), vec![&replace.expr])
        }
        MetricExpr::Binary(binary) => {
            let side = |side: &MetricExpr| match side {
                MetricExpr::Number(_) => side.to_string(),
                _ => "…".to_owned(),
            };
            let does = format!("{} {} {}", side(&binary.left), binary.op.as_str(), side(&binary.right));
            (does, vec![&binary.left, &binary.right])
        }
    };
    let mut steps = Vec::new();
    for input in inputs {
        steps.extend(of_expr(input, part)?);
    }
    Ok(Some(step(ExecutionSite::Proxy, does, None, steps)))
}

fn operator(vector: &VectorAggregation) -> String {
    let param = vector.param.map(|param| format!("({param}, …)")).unwrap_or_default();
    let groups = vector.grouping.as_ref().map(|groups| format!(" {groups}")).unwrap_or_default();
    format!("{}{param}{groups}", vector.op.as_str())
}

fn of_part(id: usize, part: &Part, steps: StepGrid, now_ns: i64) -> Result<Step<LogRead>, ParseError> {
    let folder = Folder::new(part, steps);
    let pipeline = Pipeline::of_range(&part.range, &folder.needs(), now_ns)?;
    let (after_ns, until_ns) = folder.times();
    let range = LogRange { start_ns: after_ns.saturating_add(1), end_ns: until_ns.saturating_add(1) };
    let read = LogRead::new(&part.range.log, range, &pipeline).step();
    let range = &part.range;
    let does = match (&part.groups, range.op) {
        (None, _) => range.to_string(),
        (Some(groups), RangeOp::Max) => format!("max {groups} of {range}"),
        (Some(groups), RangeOp::Min) => format!("min {groups} of {range}"),
        (Some(groups), _) => format!("sum {groups} of {range}"),
    };
    let pushed = step(ExecutionSite::DataNodes, does, None, vec![read]);
    Ok(step(ExecutionSite::Proxy, format!("part {id}: merge states"), Some(id), vec![pushed]))
}

#[cfg(test)]
mod tests {
    use tricord_logql::ast::Expr;
    use tricord_logql::parse;

    use super::*;

    fn shown(step: &Step<LogRead>, depth: usize, out: &mut Vec<String>) {
        let read = step.read.as_ref().map(|read| {
            let texts = read.needles.iter().map(|texts| texts.any.join("|")).collect::<Vec<_>>().join(" ");
            let text = if read.text { "text" } else { "no text" };
            format!(" {}..{} ({texts}) {text} {:?}", read.start_ns, read.end_ns, read.metadata)
        });
        let at = if step.at == ExecutionSite::Proxy { "" } else { "* " };
        out.push(format!("{}{at}{}{}", "  ".repeat(depth), step.does, read.unwrap_or_default()));
        step.steps.iter().for_each(|step| shown(step, depth + 1, out));
    }

    #[track_caller]
    fn check(query: &str, expected: &[&str]) {
        let steps = StepGrid::from_range(1000, 2000, 100);
        let tree = match parse(query).unwrap() {
            Expr::Metric(expr) => numbers(&expr, steps, 0),
            Expr::Log(log) => {
                let query = super::super::lines(&log, LogRange { start_ns: 1, end_ns: 9 }, 7, false);
                lines(&log, &query, 0)
            }
        };
        let mut out = Vec::new();
        shown(&tree.unwrap(), 0, &mut out);
        assert_eq!(out, expected, "{query}");
    }

    #[test]
    fn a_tree_tells_what_runs_where_and_what_is_looked_for() {
        check(
            "{a=\"b\"} |= \"timeout\" | level=\"warn\"",
            &[
                "part 0: newest 7 of all shards",
                "  * newest 7 of {a=\"b\"} |= \"timeout\" | level=\"warn\"",
                "    * read {a=\"b\"} 1..9 (timeout warn) text None",
            ],
        );
        check(
            "sum by (x) (count_over_time({a=\"b\"}[1s])) / 2 > topk(3, rate({c=\"d\"} | json | e=\"f\" [1s]))",
            &[
                "… > …",
                "  … / 2",
                "    sum by (x)",
                "      part 0: merge states",
                "        * sum by (x) of count_over_time({a=\"b\"}[1s])",
                "          * read {a=\"b\"} -999998999..2001 () no text Some([\"x\"])",
                "  topk(3, …)",
                "    part 1: merge states",
                "      * rate({c=\"d\"} | json | e=\"f\"[1s])",
                "        * read {c=\"d\"} -999998999..2001 (f|\\u) text None",
            ],
        );
        check("1 + 2", &["1 + 2"]);
        check("vector(1)", &["vector(1.000000)"]);
    }
}
