//! Splits a PromQL expression into subplans that the data nodes compute and a remainder that the proxy
//! evaluates over their results.
//!
//! The rules in [`super::pushdown`] determine what may be pushed down. This module extracts the largest
//! subtrees that they allow and replaces them with [`ExprKind::Remote`] leaves. Selectors that stay in the
//! remainder read raw samples through the proxy. This happens, for example, for a bare range selector, for
//! `info()`, and for a range selector in a call that has a non-constant parameter.

use tricord_fragment::{AggregateSpec, PromqlFragment};
use tricord_model::{Labels, LabelsBuilder, MatchOp};
use tricord_promql::ast::{
    Aggregate, AggregateOp, Binary, Call, Expr, ExprKind, Grouping, Pos, Subquery, ValueType, VectorSelector,
};
use tricord_promql::eval::{
    EvalError, EvalOptions, NoRemoteParts, evaluate, reads_stats_only, subquery_grid,
};
use tricord_promql::functions::Function;
use tricord_promql::seasonal::{SeasonalPeriods, is_seasonal};
use tricord_promql::storage::{SelectRequest, Storage, StorageError};
use tricord_promql::value::{EvalGrid, QueryValue};

use super::join::remote_leaf;
use super::pushdown::{self, Locality};
use super::target::ScrapeTarget;
use super::virtual_label::VirtualLabel;

/// A PromQL query that has been split between the proxy and the data nodes.
#[derive(Clone, Debug)]
pub struct PromqlPlan {
    /// The expression that the proxy evaluates. Its `Remote` leaves refer to the subplans.
    pub rest: Expr,
    /// The subplans that the data nodes compute, indexed by the id of their `Remote` leaf.
    pub subplans: Vec<Subplan>,
}

/// A fragment and the strategy for merging its partials.
#[derive(Clone, Debug, PartialEq)]
pub struct Subplan {
    /// The fragment that each data node runs.
    pub fragment: PromqlFragment,
    /// The fragment's expression.
    pub expr: Expr,
    /// How the partials are merged into columns.
    pub merge_strategy: MergeStrategy,
    /// The scrape target, if the fragment selects the series of only one target.
    pub target: Option<ScrapeTarget>,
}

/// How the partials of a subplan are merged into columns.
#[derive(Clone, Debug, PartialEq)]
pub enum MergeStrategy {
    /// Concatenates the series of all shards.
    Concatenate {
        /// Whether labels were rewritten, in which case two shards may return the same label set.
        relabeled: bool,
    },
    /// Merges the aggregation states of each group and finalizes them.
    States,
    /// Produces a series with these labels at the steps where no shard has a sample.
    Absent(Labels),
}

/// Plans a single-tenant query.
///
/// # Errors
/// [`EvalError`] if a duration or a constant parameter cannot be resolved.
pub fn plan(expr: &Expr, grid: EvalGrid, options: &EvalOptions) -> Result<PromqlPlan, EvalError> {
    plan_with_virtual_labels(expr, grid, options, &[])
}

/// Plans a query of several tenants or clusters. Their series differ in `virtual_labels`, which the data nodes
/// do not have, so less can be pushed down.
///
/// # Errors
/// Same as [`plan`].
pub fn plan_with_virtual_labels(
    expr: &Expr,
    grid: EvalGrid,
    options: &EvalOptions,
    virtual_labels: &[VirtualLabel],
) -> Result<PromqlPlan, EvalError> {
    let mut planner = PromqlPlanner { options, virtual_labels, path: Vec::new(), subplans: Vec::new() };
    let rest = planner.split(expr, grid)?;
    Ok(PromqlPlan { rest, subplans: planner.subplans })
}

impl PromqlPlan {
    /// Returns the id of the subplan that computes the entire query, or `None` if the proxy has more to
    /// evaluate.
    #[must_use]
    pub fn root_subplan(&self) -> Option<usize> {
        let mut rest = &self.rest;
        while let ExprKind::Paren(inner) = &rest.kind {
            rest = inner;
        }
        match &rest.kind {
            ExprKind::Remote(remote) if remote.value_type == ValueType::Vector => Some(remote.id),
            _ => None,
        }
    }

    /// Makes each data node return at most `limit` series, plus one that indicates truncation. This applies
    /// only if the result is the concatenation of the nodes' series in label order: the proxy computes
    /// nothing from them, their labels are final, and no two nodes can return the same label set.
    pub fn push_down_limit(&mut self, limit: u64, options: &EvalOptions) {
        let id = self.root_subplan().filter(|_| limit > 0 && !options.delayed_name_removal);
        let Some(subplan) = id.and_then(|id| self.subplans.get_mut(id)) else { return };
        if subplan.merge_strategy == (MergeStrategy::Concatenate { relabeled: false }) {
            subplan.fragment.series_limit = limit.saturating_add(1);
        }
    }
}

struct PromqlPlanner<'a> {
    options: &'a EvalOptions,
    virtual_labels: &'a [VirtualLabel],
    /// The expression nodes from the root to the current node.
    path: Vec<&'a Expr>,
    subplans: Vec<Subplan>,
}

impl<'a> PromqlPlanner<'a> {
    /// Returns `expr` with each subtree that can be pushed down replaced by a `Remote` leaf.
    fn split(&mut self, expr: &'a Expr, grid: EvalGrid) -> Result<Expr, EvalError> {
        self.path.push(expr);
        let rest = self.split_node(expr, grid);
        self.path.pop();
        rest
    }

    fn split_node(&mut self, expr: &'a Expr, grid: EvalGrid) -> Result<Expr, EvalError> {
        match pushdown::locality(expr) {
            Locality::Anywhere => return Ok(expr.clone()),
            locality @ (Locality::Shard | Locality::ShardRelabeled)
                if !is_range(expr) && self.can_push_down(expr, locality) =>
            {
                let merge_strategy =
                    MergeStrategy::Concatenate { relabeled: locality == Locality::ShardRelabeled };
                return Ok(self.add_subplan(expr, expr, expr.places(), grid, None, merge_strategy));
            }
            _ => {}
        }

        let kind = match &expr.kind {
            ExprKind::Paren(inner) => ExprKind::Paren(Box::new(self.split(inner, grid)?)),
            ExprKind::Unary(op, inner) => ExprKind::Unary(*op, Box::new(self.split(inner, grid)?)),
            ExprKind::Binary(binary) => ExprKind::Binary(Box::new(Binary {
                lhs: self.split(&binary.lhs, grid)?,
                rhs: self.split(&binary.rhs, grid)?,
                ..(**binary).clone()
            })),
            ExprKind::Aggregate(aggregate) => return self.split_aggregate(aggregate, expr, grid),
            ExprKind::Call(call) => return self.split_call(call, expr, grid),
            ExprKind::Subquery(subquery) => {
                ExprKind::Subquery(Box::new(self.split_subquery(subquery, grid)?))
            }
            other => other.clone(),
        };
        Ok(Expr { pos: expr.pos, kind })
    }

    /// Returns whether the data nodes can compute `expr` for the query's sources. Only queries with virtual
    /// labels are restricted.
    fn can_push_down(&self, expr: &Expr, locality: Locality) -> bool {
        self.virtual_labels.is_empty()
            || (locality == Locality::Shard && pushdown::can_run_per_source(expr, self.virtual_labels))
    }

    /// Splits a subquery that runs in the proxy. Its body is planned as a distributed query over the
    /// subquery's own grid.
    fn split_subquery(&mut self, subquery: &'a Subquery, grid: EvalGrid) -> Result<Subquery, EvalError> {
        let inner = subquery_grid(subquery, grid, self.options)?;
        Ok(Subquery { expr: self.split(&subquery.expr, inner)?, ..subquery.clone() })
    }

    fn split_aggregate(
        &mut self,
        aggregate: &'a Aggregate,
        expr: &'a Expr,
        grid: EvalGrid,
    ) -> Result<Expr, EvalError> {
        if pushdown::can_push_down_aggregate(aggregate)
            && (self.virtual_labels.is_empty()
                || pushdown::can_aggregate_per_source(aggregate, self.virtual_labels))
        {
            let param = self.evaluate_param(aggregate.param.as_ref(), grid)?;
            let spec = AggregateSpec { op: aggregate.op, grouping: aggregate.grouping.clone(), param };
            let pushed = aggregate.expr.without_parens();
            let param_pos = aggregate.param.as_ref().map(|param| param.without_parens().pos);
            let mut positions = pushed.places();
            positions.extend([expr.pos, param_pos.unwrap_or_default()]);
            return Ok(self.add_subplan(expr, pushed, positions, grid, Some(spec), MergeStrategy::States));
        }

        let param = aggregate.param.as_ref().map(|param| self.split(param, grid)).transpose()?;
        let inner = self.split(&aggregate.expr, grid)?;
        let rest = Aggregate { param, expr: inner, ..aggregate.clone() };
        Ok(Expr { pos: expr.pos, kind: ExprKind::Aggregate(Box::new(rest)) })
    }

    fn split_call(&mut self, call: &'a Call, expr: &'a Expr, grid: EvalGrid) -> Result<Expr, EvalError> {
        if let Some((present, selector)) = pushdown::rewrite_absent(call)
            && self.can_push_down(&present, Locality::Shard)
        {
            let spec = AggregateSpec { op: AggregateOp::Group, grouping: Grouping::default(), param: vec![] };
            let merge_strategy = MergeStrategy::Absent(selector.map_or_else(Labels::empty, absent_labels));
            return Ok(self.add_subplan(expr, &present, present.places(), grid, Some(spec), merge_strategy));
        }

        if let Some(args) = self.split_seasonal(call, grid)? {
            return Ok(Expr { pos: expr.pos, kind: ExprKind::Call(Call { func: call.func, args }) });
        }

        let mut args = Vec::with_capacity(call.args.len());
        for (index, arg) in call.args.iter().enumerate() {
            // The second argument of `info()` has the syntax of a selector, but only chooses which labels to
            // add.
            let is_label_selector = call.func == Function::Info && index == 1;
            args.push(if is_label_selector { arg.clone() } else { self.split(arg, grid)? });
        }
        Ok(Expr { pos: expr.pos, kind: ExprKind::Call(Call { func: call.func, args }) })
    }

    /// Splits a seasonal function over a subquery that runs in the proxy. Returns one subquery per period,
    /// each planned separately, or `None` for any other call.
    fn split_seasonal(&mut self, call: &'a Call, grid: EvalGrid) -> Result<Option<Vec<Expr>>, EvalError> {
        let Some(arg) = call.args.first().filter(|_| is_seasonal(call.func)) else { return Ok(None) };
        let arg = arg.without_parens();
        let ExprKind::Subquery(subquery) = &arg.kind else { return Ok(None) };
        let seasons = SeasonalPeriods::from_call(call).map_err(|(_, text)| EvalError::BadData(text))?;
        let Some(seasons) = seasons else { return Ok(None) };
        self.path.push(arg);
        let mut args = Vec::new();
        for period_subquery in seasons.subqueries(subquery, self.options)? {
            let inner = subquery_grid(&period_subquery, grid, self.options)?;
            let period_subquery = Subquery { expr: self.split(&subquery.expr, inner)?, ..period_subquery };
            args.push(Expr { pos: arg.pos, kind: ExprKind::Subquery(Box::new(period_subquery)) });
        }
        self.path.pop();
        Ok(Some(args))
    }

    /// Adds a subplan and returns its `Remote` leaf. `positions` are the positions of its nodes in the query
    /// text. Identical subplans are computed only once.
    fn add_subplan(
        &mut self,
        original: &Expr,
        pushed: &Expr,
        positions: Vec<Pos>,
        grid: EvalGrid,
        aggregate: Option<AggregateSpec>,
        merge_strategy: MergeStrategy,
    ) -> Expr {
        let fragment = PromqlFragment {
            expr: pushed.to_string(),
            grid,
            query_grid: self.options.query,
            lookback_ms: self.options.lookback_ms,
            default_subquery_step_ms: self.options.default_subquery_step_ms,
            delayed_name_removal: self.options.delayed_name_removal,
            start_timestamps: self.options.start_timestamps,
            count_steps: self.options.count_steps,
            histogram_stats: reads_stats_only(self.path.iter().copied()),
            series_limit: 0,
            max_slice_bytes: 0,
            operand: Vec::new(),
            aggregate,
        };

        let target = ScrapeTarget::from_expr(pushed);
        let subplan = Subplan { fragment, expr: pushed.clone(), merge_strategy, target };
        let id = self.subplans.iter().position(|existing| *existing == subplan).unwrap_or_else(|| {
            self.subplans.push(subplan);
            self.subplans.len() - 1
        });
        remote_leaf(original, id, positions)
    }

    /// Evaluates a parameter that depends only on time. Returns one value per step, or a single value if all
    /// are equal.
    fn evaluate_param(&self, param: Option<&Expr>, grid: EvalGrid) -> Result<Vec<f64>, EvalError> {
        let Some(param) = param else { return Ok(vec![]) };
        match evaluate(param, grid, &NoStorage, &NoRemoteParts, self.options)?.value {
            QueryValue::Scalar(values) => {
                let all_equal = values.windows(2).all(|pair| pair[0].to_bits() == pair[1].to_bits());
                Ok(if all_equal { values.into_iter().take(1).collect() } else { values })
            }
            _ => Err(EvalError::BadData("expected a scalar parameter".to_owned())),
        }
    }
}

/// Storage for expressions that must not read samples. Every selection fails.
pub(crate) struct NoStorage;

impl Storage for NoStorage {
    fn select(
        &self,
        _selection: &SelectRequest<'_>,
    ) -> Result<Vec<(Labels, tricord_model::SeriesPoints)>, StorageError> {
        Err(StorageError::Failed("a constant parameter or an operand must not read samples".to_owned()))
    }
}

fn is_range(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Paren(inner) => is_range(inner),
        ExprKind::MatrixSelector(_) | ExprKind::Subquery(_) => true,
        _ => false,
    }
}

/// Returns the labels of the series that `absent` produces: those for which the selector has an equality
/// matcher. A label with several matchers is omitted, as in Prometheus.
fn absent_labels(selector: &VectorSelector) -> Labels {
    let mut labels = LabelsBuilder::new();
    let mut seen = std::collections::HashSet::new();
    for matcher in selector.matchers.iter().filter(|matcher| matcher.name != tricord_model::METRIC_NAME) {
        if matcher.op == MatchOp::Equal && seen.insert(matcher.name.as_str()) {
            labels.set(&matcher.name, &matcher.value);
        } else {
            labels.remove(&matcher.name);
        }
    }
    labels.finish()
}

#[cfg(test)]
mod tests;
