//! Builds the `explain` tree of a LogQL query. The tree shows what the proxy evaluates, what the data nodes
//! run, which strings they search for before they read a block, and which parts of each line they read.

use serde::Serialize;
use tricord_fragment::log::{LogLinesQuery, LogTotals};
use tricord_logql::ParseError;
use tricord_logql::ast::{LogExpr, MetricExpr, RangeOp, VectorAggregation};
use tricord_logql::metric::{PushedAggregation, RangeAggregator, pushed_aggregations};
use tricord_logql::pipeline::{Pipeline, RequiredLabels, SearchNeedle, TextUsage, needles};
use tricord_model::Matcher;
use tricord_series::StepGrid;

use super::LogRange;
use crate::plan::tree::{ExecutionSite, PlanStep, new_step};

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
    /// The strings to search for. Each needle lists alternatives, and a block is read only if it may contain
    /// at least one alternative of every needle.
    pub needles: Vec<SearchNeedle>,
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
        let columns = pipeline.required_columns();
        Self {
            start_ns: range.start_ns,
            end_ns: range.end_ns,
            estimated: None,
            needles: needles(log),
            text: columns.text == TextUsage::Full,
            metadata: columns.metadata,
            matchers: log.matchers.clone(),
        }
    }

    fn into_step(self) -> PlanStep<Self> {
        let selector = LogExpr { matchers: self.matchers.clone(), stages: vec![] };
        let description = format!("read {selector}");
        PlanStep { read: Some(self), ..new_step(ExecutionSite::DataNodes, description, None, vec![]) }
    }
}

/// Builds the tree of a query that returns log lines.
///
/// # Errors
/// [`ParseError`] if the pipeline is invalid.
pub fn explain_log_query(
    log: &LogExpr,
    query: &LogLinesQuery,
    now_ns: i64,
) -> Result<PlanStep<LogRead>, ParseError> {
    let pipeline = Pipeline::new(log, None, &RequiredLabels::All, now_ns)?;
    let range = LogRange { start_ns: query.start_ns, end_ns: query.end_ns };
    let selection = format!("{} {}", if query.forward { "oldest" } else { "newest" }, query.limit);
    let read = LogRead::new(log, range, &pipeline).into_step();
    let pushed =
        new_step(ExecutionSite::DataNodes, format!("{selection} of {}", query.query), None, vec![read]);
    Ok(new_step(ExecutionSite::Proxy, format!("part 0: {selection} of all shards"), Some(0), vec![pushed]))
}

/// Builds the tree of a metric query.
///
/// # Errors
/// [`ParseError`] if a pipeline is invalid.
pub fn explain_metric_query(
    expr: &MetricExpr,
    steps: StepGrid,
    now_ns: i64,
) -> Result<PlanStep<LogRead>, ParseError> {
    let mut aggregations = pushed_aggregations(expr).into_iter().enumerate();
    let mut next_subplan = || {
        aggregations
            .next()
            .map(|(id, aggregation)| explain_subplan(id, &aggregation, steps, now_ns))
            .transpose()
    };
    let root = explain_expr(expr, &mut next_subplan)?;
    Ok(root.unwrap_or_else(|| new_step(ExecutionSite::Proxy, format!("constant {expr}"), None, vec![])))
}

type StepResult = Result<Option<PlanStep<LogRead>>, ParseError>;

/// Returns the step for `expr`, or `None` for a number literal. `next_subplan` returns the step of the next
/// range aggregation, in source order.
fn explain_expr(expr: &MetricExpr, next_subplan: &mut dyn FnMut() -> StepResult) -> StepResult {
    let (description, inputs) = match expr {
        MetricExpr::Number(_) => return Ok(None),
        MetricExpr::Range(_) => return next_subplan(),
        MetricExpr::VectorOf(_) => (expr.to_string(), vec![]),
        MetricExpr::Vector(vector) => (format_aggregation(vector), vec![&*vector.expr]),
        MetricExpr::LabelReplace(replace) => {
            (format!("label_replace(…, {:?}, …)", replace.dst), vec![&replace.expr])
        }
        MetricExpr::Binary(binary) => {
            let side = |side: &MetricExpr| match side {
                MetricExpr::Number(_) => side.to_string(),
                _ => "…".to_owned(),
            };
            let description =
                format!("{} {} {}", side(&binary.left), binary.op.as_str(), side(&binary.right));
            (description, vec![&binary.left, &binary.right])
        }
    };

    let mut steps = Vec::new();
    for input in inputs {
        steps.extend(explain_expr(input, next_subplan)?);
    }
    Ok(Some(new_step(ExecutionSite::Proxy, description, None, steps)))
}

fn format_aggregation(vector: &VectorAggregation) -> String {
    let param = vector.param.map(|param| format!("({param}, …)")).unwrap_or_default();
    let groups = vector.grouping.as_ref().map(|groups| format!(" {groups}")).unwrap_or_default();
    format!("{}{param}{groups}", vector.op.as_str())
}

fn explain_subplan(
    id: usize,
    aggregation: &PushedAggregation,
    steps: StepGrid,
    now_ns: i64,
) -> Result<PlanStep<LogRead>, ParseError> {
    let aggregator = RangeAggregator::new(aggregation, steps);
    let pipeline =
        Pipeline::for_range_aggregation(&aggregation.range, &aggregator.required_labels(), now_ns)?;

    let (after_ns, until_ns) = aggregator.time_range();
    let range = LogRange { start_ns: after_ns.saturating_add(1), end_ns: until_ns.saturating_add(1) };
    let read = LogRead::new(&aggregation.range.log, range, &pipeline).into_step();

    let range = &aggregation.range;
    let description = match (&aggregation.outer_grouping, range.op) {
        (None, _) => range.to_string(),
        (Some(groups), RangeOp::Max) => format!("max {groups} of {range}"),
        (Some(groups), RangeOp::Min) => format!("min {groups} of {range}"),
        (Some(groups), _) => format!("sum {groups} of {range}"),
    };

    let pushed = new_step(ExecutionSite::DataNodes, description, None, vec![read]);
    Ok(new_step(ExecutionSite::Proxy, format!("part {id}: merge states"), Some(id), vec![pushed]))
}

#[cfg(test)]
mod tests {
    use tricord_logql::ast::Expr;
    use tricord_logql::parse;

    use super::*;

    fn format_tree(step: &PlanStep<LogRead>, depth: usize, out: &mut Vec<String>) {
        let read = step.read.as_ref().map(|read| {
            let needle_text =
                read.needles.iter().map(|needle| needle.any.join("|")).collect::<Vec<_>>().join(" ");
            let text = if read.text { "text" } else { "no text" };
            format!(" {}..{} ({needle_text}) {text} {:?}", read.start_ns, read.end_ns, read.metadata)
        });
        let prefix = if step.at == ExecutionSite::Proxy { "" } else { "* " };
        out.push(format!("{}{prefix}{}{}", "  ".repeat(depth), step.does, read.unwrap_or_default()));
        step.steps.iter().for_each(|step| format_tree(step, depth + 1, out));
    }

    #[track_caller]
    fn check(query: &str, expected: &[&str]) {
        let steps = StepGrid::from_range(1000, 2000, 100);
        let tree = match parse(query).unwrap() {
            Expr::Metric(expr) => explain_metric_query(&expr, steps, 0),
            Expr::Log(log) => {
                let query =
                    super::super::build_lines_query(&log, LogRange { start_ns: 1, end_ns: 9 }, 7, false);
                explain_log_query(&log, &query, 0)
            }
        };
        let mut out = Vec::new();
        format_tree(&tree.unwrap(), 0, &mut out);
        assert_eq!(out, expected, "{query}");
    }

    #[test]
    fn tree_shows_execution_sites_and_search_strings() {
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
