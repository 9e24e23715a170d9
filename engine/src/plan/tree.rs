//! The tree that `explain` returns for all languages, and its construction for PromQL. The tree shows what
//! the proxy evaluates, what the data nodes run, and what they read.

use parking_lot::Mutex;
use serde::Serialize;
use tricord_fragment::{CostEstimate, LabelQuery};
use tricord_model::{Labels, SeriesPoints};
use tricord_promql::ast::{BinaryOp, Expr, ExprKind, UnaryOp};
use tricord_promql::eval::{BroadcastOperand, EvalOptions, RemotePartResults, evaluate, evaluate_part};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::storage::{SelectRequest, Storage, StorageError};
use tricord_promql::value::{EvalGrid, SeriesColumn};

use super::explain::{describe_merge, describe_subplan};
use super::promql::{PromqlPlan, Subplan};

/// Where a step runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ExecutionSite {
    /// In the proxy, over the results of the data nodes.
    Proxy,
    /// On the data nodes, each over its assigned shards.
    DataNodes,
}

/// One operation of a plan, with its inputs. `R` describes a read, and defaults to a read of samples.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PlanStep<R = SampleRead> {
    /// Where the step runs.
    pub at: ExecutionSite,
    /// A description of the operation, in the syntax of the query language if possible.
    pub does: String,
    /// The id of the subplan whose partials this step merges.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub part: Option<usize>,
    /// The data that the step reads, if it is a read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read: Option<R>,
    /// The steps that provide the input.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<PlanStep<R>>,
}

/// A read of samples on the data nodes.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SampleRead {
    /// The start of the range in milliseconds, inclusive.
    pub from_ms: i64,
    /// The end of the range in milliseconds, inclusive.
    pub until_ms: i64,
    /// The cost of the read, estimated from the index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub estimated: Option<CostEstimate>,
    /// The selection that is sent to the data nodes for the estimate.
    #[serde(skip)]
    pub query: LabelQuery,
}

/// Builds the tree of a PromQL plan that is evaluated over `grid`.
#[must_use]
pub fn build_tree(plan: &PromqlPlan, grid: EvalGrid, options: &EvalOptions) -> PlanStep {
    let builder = TreeBuilder { plan, options };
    let mut root = builder
        .expr_step(&plan.rest)
        .unwrap_or_else(|| new_step(ExecutionSite::Proxy, format!("constant {}", plan.rest), None, vec![]));
    root.steps.extend(builder.raw_reads(grid));
    root
}

pub(super) fn new_step<R>(
    site: ExecutionSite,
    description: String,
    part: Option<usize>,
    steps: Vec<PlanStep<R>>,
) -> PlanStep<R> {
    PlanStep { at: site, does: description, part, read: None, steps }
}

struct TreeBuilder<'a> {
    plan: &'a PromqlPlan,
    options: &'a EvalOptions,
}

impl TreeBuilder<'_> {
    /// Returns the step for `expr`, or `None` for a literal.
    fn expr_step(&self, expr: &Expr) -> Option<PlanStep> {
        let (description, inputs): (String, Vec<&Expr>) = match &expr.kind {
            ExprKind::Number(_) | ExprKind::String(_) => return None,
            ExprKind::Paren(inner) => return self.expr_step(inner),
            ExprKind::Remote(remote) => {
                return self
                    .plan
                    .subplans
                    .get(remote.id)
                    .map(|subplan| self.subplan_step(remote.id, subplan));
            }
            ExprKind::Unary(op, inner) => {
                (if *op == UnaryOp::Minus { "unary -" } else { "unary +" }.to_owned(), vec![inner])
            }
            ExprKind::Binary(binary) => {
                let literal =
                    |side: &Expr| matches!(side.kind, ExprKind::Number(_)).then(|| side.to_string());
                (
                    format_binary(binary.op, literal(&binary.lhs), literal(&binary.rhs)),
                    vec![&binary.lhs, &binary.rhs],
                )
            }
            ExprKind::Aggregate(aggregate) => {
                if let Some(step) = self.pushed_join_step(&aggregate.expr) {
                    return Some(step);
                }

                let keyword = if aggregate.grouping.without { "without" } else { "by" };
                let labels = aggregate.grouping.labels.join(", ");
                let inputs = aggregate.param.iter().chain([&aggregate.expr]).collect();
                (format!("{} {keyword} ({labels})", aggregate.op.as_str()), inputs)
            }
            ExprKind::Call(call) => {
                let format_arg = |arg: &Expr| match arg.kind {
                    ExprKind::Number(_) | ExprKind::String(_) => arg.to_string(),
                    _ => "…".to_owned(),
                };
                let args: Vec<_> = call.args.iter().map(format_arg).collect();
                (format!("{}({})", call.func.as_str(), args.join(", ")), call.args.iter().collect())
            }
            ExprKind::Subquery(subquery) => ("subquery".to_owned(), vec![&subquery.expr]),
            ExprKind::VectorSelector(_) | ExprKind::MatrixSelector(_) => {
                return Some(new_step(ExecutionSite::Proxy, format!("select {expr}"), None, vec![]));
            }
        };

        let steps = inputs.into_iter().filter_map(|input| self.expr_step(input)).collect();
        Some(new_step(ExecutionSite::Proxy, description, None, steps))
    }

    /// Returns the step of the aggregation around `join`, if the data nodes compute both.
    fn pushed_join_step(&self, join: &Expr) -> Option<PlanStep> {
        let ExprKind::Binary(binary) = &join.without_parens().kind else { return None };

        [(&binary.lhs, &binary.rhs), (&binary.rhs, &binary.lhs)].into_iter().find_map(|(many, operand)| {
            let ExprKind::Remote(remote) = &many.without_parens().kind else { return None };
            let subplan =
                self.plan.subplans.get(remote.id).filter(|subplan| !subplan.fragment.operand.is_empty())?;

            let mut step = self.subplan_step(remote.id, subplan);
            let inputs = self.expr_step(operand).into_iter().collect();
            let send = new_step(ExecutionSite::Proxy, "send operand".to_owned(), None, inputs);
            step.steps.first_mut()?.steps.push(send);
            Some(step)
        })
    }

    /// Returns the merge step of a subplan, with the data nodes' work and reads below it.
    fn subplan_step(&self, id: usize, subplan: &Subplan) -> PlanStep {
        let pushed =
            new_step(ExecutionSite::DataNodes, describe_subplan(subplan), None, self.subplan_reads(subplan));
        new_step(
            ExecutionSite::Proxy,
            format!("part {id}: {}", describe_merge(subplan)),
            Some(id),
            vec![pushed],
        )
    }

    /// Finds the reads of a subplan by running the evaluator without data and recording its selections.
    fn subplan_reads(&self, subplan: &Subplan) -> Vec<PlanStep> {
        let Ok(expr) = parse(&subplan.fragment.expr, &ParserOptions::default()) else { return vec![] };
        let recorder = SelectionRecorder::default();
        let operand = BroadcastOperand::default();
        let sources: &dyn RemotePartResults =
            if subplan.fragment.operand.is_empty() { &EmptySources } else { &operand };

        // Only the recorded selections matter, not the result or an error.
        let _ = evaluate_part(&expr, subplan.fragment.grid, &recorder, sources, self.options);
        recorder.into_steps()
    }

    /// Returns the reads of the selectors that were not pushed down.
    fn raw_reads(&self, grid: EvalGrid) -> Vec<PlanStep> {
        let recorder = SelectionRecorder::default();
        let _ = evaluate(&self.plan.rest, grid, &recorder, &EmptySources, self.options);
        recorder.into_steps()
    }
}

fn format_binary(op: BinaryOp, lhs: Option<String>, rhs: Option<String>) -> String {
    let lhs = lhs.unwrap_or_else(|| "…".to_owned());
    let rhs = rhs.unwrap_or_else(|| "…".to_owned());
    format!("{lhs} {} {rhs}", op.as_str())
}

/// Provides an empty result for every subplan.
struct EmptySources;

impl RemotePartResults for EmptySources {
    fn columns(&self, _id: usize) -> Option<&[SeriesColumn]> {
        Some(&[])
    }
}

/// Empty storage that records the distinct selections made on it.
#[derive(Default)]
struct SelectionRecorder(Mutex<Vec<LabelQuery>>);

impl Storage for SelectionRecorder {
    fn select(&self, selection: &SelectRequest<'_>) -> Result<Vec<(Labels, SeriesPoints)>, StorageError> {
        let query = LabelQuery {
            matchers: vec![selection.matchers.to_vec()],
            start_ms: selection.after_ms.saturating_add(1),
            end_ms: selection.until_ms,
            limit: 0,
        };
        let mut queries = self.0.lock();
        if !queries.contains(&query) {
            queries.push(query);
        }
        Ok(vec![])
    }
}

impl SelectionRecorder {
    fn into_steps(self) -> Vec<PlanStep> {
        let read = |query: LabelQuery| {
            let matchers: Vec<_> = query.matchers.iter().flatten().map(ToString::to_string).collect();
            let from_ms = query.start_ms;
            let until_ms = query.end_ms;
            let read = SampleRead { from_ms, until_ms, estimated: None, query };
            PlanStep {
                read: Some(read),
                ..new_step(
                    ExecutionSite::DataNodes,
                    format!("read {{{}}}", matchers.join(", ")),
                    None,
                    vec![],
                )
            }
        };
        self.0.into_inner().into_iter().map(read).collect()
    }
}

impl<R> PlanStep<R> {
    /// Returns the description of what the data nodes run for a subplan.
    #[must_use]
    pub fn pushed_down_description(&self, subplan_id: usize) -> Option<&str> {
        if self.part == Some(subplan_id) {
            self.steps.first().map(|pushed| pushed.does.as_str())
        } else {
            self.steps.iter().find_map(|step| step.pushed_down_description(subplan_id))
        }
    }

    /// Calls `visit` for every read in the tree.
    pub fn reads_mut<'s>(&'s mut self, visit: &mut impl FnMut(&'s mut R)) {
        if let Some(read) = &mut self.read {
            visit(read);
        }
        self.steps.iter_mut().for_each(|step| step.reads_mut(visit));
    }
}

#[cfg(test)]
mod tests {
    use super::super::promql::plan;
    use super::*;

    fn format_tree(step: &PlanStep, depth: usize, out: &mut Vec<String>) {
        let range = step.read.as_ref().map(|r| format!(" {}..{}", r.from_ms, r.until_ms)).unwrap_or_default();
        let prefix = if step.at == ExecutionSite::Proxy { "" } else { "* " };
        out.push(format!("{}{prefix}{}{range}", "  ".repeat(depth), step.does));
        step.steps.iter().for_each(|step| format_tree(step, depth + 1, out));
    }

    #[track_caller]
    fn check(query: &str, expected: &[&str]) {
        let grid = EvalGrid { start_ms: 600_000, end_ms: 900_000, step_ms: 60_000 };
        let expr = parse(query, &ParserOptions::default()).unwrap();
        let options = EvalOptions::new(grid);
        let mut out = Vec::new();
        format_tree(&build_tree(&plan(&expr, grid, &options).unwrap(), grid, &options), 0, &mut out);
        assert_eq!(out, expected, "{query}");
    }

    #[test]
    fn tree_shows_execution_sites_and_reads() {
        check(
            "sum by (job) (rate(m{a=\"b\"}[5m])) > 1",
            &[
                "… > 1",
                "  part 0: merge states",
                "    * sum by (job) of rate(m{a=\"b\"}[5m])",
                "      * read {a=\"b\", __name__=\"m\"} 300001..900000",
            ],
        );
        check(
            "histogram_quantile(0.9, sum by (le) (rate(b[1m] offset 1m)))",
            &[
                "histogram_quantile(0.9, …)",
                "  part 0: merge states",
                "    * sum by (le) of rate(b[1m] offset 1m)",
                "      * read {__name__=\"b\"} 480001..840000",
            ],
        );
        check(
            "seasonal_median(m[1m], 1d, 2)",
            &[
                "part 0: concatenate",
                "  * seasonal_median(m[1m], 1d, 2)",
                "    * read {__name__=\"m\"} -85859999..-85500000",
                "    * read {__name__=\"m\"} -172259999..-171900000",
            ],
        );
        check("1 + 2", &["1 + 2"]);
    }
}
