//! Builds the `explain` tree of a TraceQL query. The tree shows what the proxy merges and evaluates, what the
//! data nodes run, which filter they apply to individual spans, and why they need complete traces.

use serde::Serialize;
use tricord_fragment::trace::TraceqlSearch;
use tricord_series::StepGrid;
use tricord_traceql::ast::{Expr, Metric, MetricFunction, Series, Spans, Stage};
use tricord_traceql::is_span_local;
use tricord_traceql::metric::SpanAggregator;
use tricord_traceql::search::{local_filter, trace_condition};

use super::tree::{ExecutionSite, PlanStep, new_step};

/// A read of spans on the data nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SpanRead {
    /// The start of the range, in nanoseconds.
    pub start_ns: u64,
    /// The end of the range in nanoseconds, or 0 if it is open-ended.
    pub end_ns: u64,
    /// The filter that is applied to each span individually, or `None` if every span may be relevant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// Which traces are read completely after that filter.
    pub whole_traces: FullTraceReads,
    /// The parts of the query that can only be evaluated on complete traces.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub because_of: Vec<String>,
}

/// Which traces a query has to read completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FullTraceReads {
    /// No traces, because individual spans determine the result.
    None,
    /// Only the traces in the result.
    Answered,
    /// Every trace that has a span that passes the filter. A search stops when it reaches its limit.
    Candidates,
}

/// Builds the tree of a search.
#[must_use]
pub fn explain_search(stages: &[Stage], query: &TraceqlSearch) -> PlanStep<SpanRead> {
    let because_of = FullTraceReasons::from_stages(stages).0;
    let read = SpanRead {
        start_ns: query.start_ns,
        end_ns: query.end_ns,
        filter: trace_condition(stages).map(|filter| format!("{{ {filter} }}")),
        whole_traces: match local_filter(stages) {
            Some(_) => FullTraceReads::Answered,
            None => FullTraceReads::Candidates,
        },
        because_of,
    };

    let newest = format!("newest {}", query.limit);
    let pushed = new_step(
        ExecutionSite::DataNodes,
        format!("{newest} of {}", query.query),
        None,
        vec![read_step(read)],
    );
    new_step(ExecutionSite::Proxy, format!("part 0: {newest} of all shards"), Some(0), vec![pushed])
}

/// Builds the tree of a metric query.
#[must_use]
pub fn explain_metric_query(series: &Series, grid: StepGrid) -> PlanStep<SpanRead> {
    let root = explain_series(series, grid, &mut 0);
    root.unwrap_or_else(|| new_step(ExecutionSite::Proxy, format!("constant {series}"), None, vec![]))
}

fn read_step(read: SpanRead) -> PlanStep<SpanRead> {
    PlanStep { read: Some(read), ..new_step(ExecutionSite::DataNodes, "read spans".to_owned(), None, vec![]) }
}

/// Returns the step for `series`, or `None` for a number literal. `next_id` is the id of the next subplan, in
/// source order.
fn explain_series(series: &Series, grid: StepGrid, next_id: &mut usize) -> Option<PlanStep<SpanRead>> {
    let (description, inputs) = match series {
        Series::Number(_) => return None,
        Series::Of(metric) => {
            let id = *next_id;
            *next_id += 1;
            return Some(explain_subplan(id, metric, grid));
        }
        Series::Second(operand, second) => (format!("… {second}"), vec![&**operand]),
        Series::Binary(op, left, right) => {
            let side = |side: &Series| match side {
                Series::Number(number) => number.to_string(),
                _ => "…".to_owned(),
            };
            (format!("{} {op} {}", side(left), side(right)), vec![&**left, &**right])
        }
    };

    let steps = inputs.into_iter().filter_map(|input| explain_series(input, grid, next_id)).collect();
    Some(new_step(ExecutionSite::Proxy, description, None, steps))
}

fn explain_subplan(id: usize, metric: &Metric, grid: StepGrid) -> PlanStep<SpanRead> {
    let is_local = SpanAggregator::new(metric, grid, 0).is_span_local();
    let mut reasons = FullTraceReasons::from_stages(&metric.spans);
    let measured = match &metric.function {
        MetricFunction::Compare(_) => {
            reasons.add("compare()");
            None
        }
        MetricFunction::SumOverTime(operand)
        | MetricFunction::AvgOverTime(operand)
        | MetricFunction::MinOverTime(operand)
        | MetricFunction::MaxOverTime(operand)
        | MetricFunction::QuantileOverTime(operand, _)
        | MetricFunction::HistogramOverTime(operand) => Some(operand),
        MetricFunction::Rate | MetricFunction::CountOverTime => None,
    };
    for attribute in metric.by.iter().chain(measured).filter(|attribute| attribute.is_of_trace()) {
        reasons.add(attribute);
    }

    let clamp_ns = |ns: i64| u64::try_from(ns).unwrap_or(0);
    let read = SpanRead {
        start_ns: clamp_ns(grid.after_ns()),
        end_ns: clamp_ns(grid.until_ns()),
        filter: trace_condition(&metric.spans).map(|filter| format!("{{ {filter} }}")),
        whole_traces: if is_local { FullTraceReads::None } else { FullTraceReads::Candidates },
        because_of: reasons.0,
    };

    let pushed = new_step(ExecutionSite::DataNodes, metric.to_string(), None, vec![read_step(read)]);
    new_step(ExecutionSite::Proxy, format!("part {id}: merge states"), Some(id), vec![pushed])
}

/// The distinct parts of a query that cannot be evaluated on an individual span.
#[derive(Default)]
struct FullTraceReasons(Vec<String>);

impl FullTraceReasons {
    fn from_stages(stages: &[Stage]) -> Self {
        let mut reasons = Self::default();
        reasons.add_stages(stages);
        reasons
    }

    fn add(&mut self, reason: impl ToString) {
        let reason = reason.to_string();
        if !self.0.contains(&reason) {
            self.0.push(reason);
        }
    }

    fn add_stages(&mut self, stages: &[Stage]) {
        for (index, stage) in stages.iter().enumerate() {
            match stage {
                // A later stage filters the span sets of the previous stages.
                Stage::Spans(spans) if index > 0 => {
                    self.add("|");
                    self.add_spans(spans);
                }
                Stage::Spans(spans) => self.add_spans(spans),
                Stage::Aggregate(aggregate) => self.add(aggregate.name()),
                Stage::Group(_) | Stage::Coalesce => self.add(stage),
                Stage::Select(_) => {}
            }
        }
    }

    fn add_spans(&mut self, spans: &Spans) {
        match spans {
            Spans::Filter(expr) => self.add_expr(expr),
            Spans::Pipeline(stages) => self.add_stages(stages),
            Spans::Binary(op, left, right) => {
                self.add(op);
                self.add_spans(left);
                self.add_spans(right);
            }
        }
    }

    fn add_expr(&mut self, expr: &Expr) {
        match expr {
            expr if is_span_local(expr) => {}
            Expr::Value(_) => {}
            Expr::Attribute(attribute) => self.add(attribute),
            Expr::Not(operand)
            | Expr::Minus(operand)
            | Expr::Exists(operand, _)
            | Expr::OfOne(_, operand) => self.add_expr(operand),
            Expr::Binary(_, left, right) => {
                self.add_expr(left);
                self.add_expr(right);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tricord_traceql::ast::Body;
    use tricord_traceql::parse;

    use super::*;

    fn format_tree(step: &PlanStep<SpanRead>, depth: usize, out: &mut Vec<String>) {
        let read = step.read.as_ref().map(|read| {
            let filter = read.filter.as_deref().unwrap_or("any");
            format!(
                " {}..{} {filter}, {:?} {}",
                read.start_ns,
                read.end_ns,
                read.whole_traces,
                read.because_of.join(" ")
            )
        });
        let prefix = if step.at == ExecutionSite::Proxy { "" } else { "* " };
        out.push(
            format!("{}{prefix}{}{}", "  ".repeat(depth), step.does, read.unwrap_or_default())
                .trim_end()
                .to_owned(),
        );
        step.steps.iter().for_each(|step| format_tree(step, depth + 1, out));
    }

    #[track_caller]
    fn check(text: &str, expected: &[&str]) {
        let grid = StepGrid::with_points(2000, 100, 10);
        let tree = match parse(text).unwrap().body {
            Body::Series(expr) => explain_metric_query(&expr, grid),
            Body::Spans(stages) => {
                let query = TraceqlSearch {
                    query: text.to_owned(),
                    start_ns: 1,
                    end_ns: 9,
                    limit: 7,
                    spans_per_set: 3,
                };
                explain_search(&stages, &query)
            }
        };
        let mut out = Vec::new();
        format_tree(&tree, 0, &mut out);
        assert_eq!(out, expected, "{text}");
    }

    #[test]
    fn tree_shows_span_filters_and_reasons_for_full_trace_reads() {
        check(
            "{ .a = 1 } | select(name)",
            &[
                "part 0: newest 7 of all shards",
                "  * newest 7 of { .a = 1 } | select(name)",
                "    * read spans 1..9 { .a = 1 }, Answered",
            ],
        );
        check(
            "{ name = \"x\" && traceDuration > 1s } >> { .a = 1 } | count() > 2",
            &[
                "part 0: newest 7 of all shards",
                "  * newest 7 of { name = \"x\" && traceDuration > 1s } >> { .a = 1 } | count() > 2",
                "    * read spans 1..9 { .a = 1 }, Candidates >> traceDuration count()",
            ],
        );
        check(
            "{} | rate() by(resource.service.name)",
            &[
                "part 0: merge states",
                "  * { true } | rate() by(resource.service.name)",
                "    * read spans 1900..2900 any, None",
            ],
        );
        check(
            "({ .a = 1 } | rate() by(rootName)) / ({ .b = 1 } | count_over_time()) | topk(3)",
            &[
                "… | topk(3)",
                "  … / …",
                "    part 0: merge states",
                "      * { .a = 1 } | rate() by(rootName)",
                "        * read spans 1900..2900 { .a = 1 }, Candidates rootName",
                "    part 1: merge states",
                "      * { .b = 1 } | count_over_time()",
                "        * read spans 1900..2900 { .b = 1 }, None",
            ],
        );
    }
}
