//! Walks the syntax tree and dispatches each node.

use super::histogram_usage::HistogramUsage;
use super::limits::held;
use super::tally::{self, Tally};
use super::{EvalError, EvalOptions, EvalStats, Result, Sources, invariant};
use crate::annotations::Notes;
use crate::ast::{Expr, ExprKind, Remote, UnaryOp, ValueType};
use crate::storage::Storage;
use crate::value::{Column, Grid, QueryValue};

/// The state of one evaluation. Each kind of node is evaluated in its own module.
pub(super) struct Evaluator<'a> {
    pub(super) storage: &'a dyn Storage,
    pub(super) sources: &'a dyn Sources,
    pub(super) options: &'a EvalOptions,
    pub(super) notes: Notes,
    pub(super) stats: EvalStats,
    /// Sample counts per step of the current grid.
    pub(super) tally: Tally,
    /// The number of samples currently in memory.
    pub(super) live: u64,
    /// The histogram fields that the ancestors of the current node read.
    pub(super) histogram_usage: HistogramUsage,
    /// Whether storage may return series in any order, because an aggregation folds them immediately.
    pub(super) any_order: bool,
    /// Whether the next `count_values` is the root of the query, so that its groups can be returned
    /// unchanged.
    pub(super) counts_are_result: bool,
}

impl<'a> Evaluator<'a> {
    pub(super) fn new(
        storage: &'a dyn Storage,
        sources: &'a dyn Sources,
        options: &'a EvalOptions,
        grid: Grid,
    ) -> Result<Self> {
        let mut evaluator = Self {
            storage,
            sources,
            options,
            notes: Notes::default(),
            stats: EvalStats::default(),
            tally: Tally::default(),
            live: 0,
            histogram_usage: HistogramUsage { stats: options.histogram_stats, buckets: false },
            any_order: false,
            counts_are_result: false,
        };
        if options.count_steps {
            evaluator.check_cells(1, grid.steps())?;
            evaluator.tally = Tally::new(true, grid.steps());
        }
        Ok(evaluator)
    }

    /// Returns the annotations and statistics.
    pub(super) fn finish(self) -> (Notes, EvalStats) {
        (self.notes, EvalStats { steps: self.tally.into_samples(), ..self.stats })
    }

    /// Evaluates a node. Afterwards only its result counts toward the sample limit, not its intermediate
    /// values.
    pub(super) fn eval(&mut self, expr: &Expr, grid: Grid) -> Result<QueryValue> {
        self.check_cancelled()?;
        self.check_cells(1, grid.steps())?;
        let before = self.live;
        let around = self.histogram_usage;
        self.histogram_usage = around.within(expr);
        let parent = self.notes.enter(expr.pos);
        let value = if grid.steps() > 1 && invariant::is_worth_once(expr) {
            let once = Grid { end_ms: grid.start_ms, ..grid };
            let once = self.tally_once(grid.steps(), |evaluator| evaluator.eval_node(expr, once))?;
            // Check the limit before allocating the repeated values.
            let is_repeated = matches!(once, QueryValue::Scalar(_) | QueryValue::Vector(_));
            let repeated = held(&once).saturating_mul(grid.steps() as u64);
            if is_repeated && before.saturating_add(repeated) > self.options.max_samples {
                return Err(EvalError::TooManySamples("query execution"));
            }
            invariant::repeat(once, grid.steps())
        } else {
            self.eval_node(expr, grid)?
        };
        self.notes.enter(parent);
        self.histogram_usage = around;
        self.live = before;
        self.charge(held(&value))?;
        Ok(value)
    }

    fn eval_node(&mut self, expr: &Expr, grid: Grid) -> Result<QueryValue> {
        match &expr.kind {
            ExprKind::Number(number) => Ok(QueryValue::Scalar(vec![number.value; grid.steps()])),
            ExprKind::String(text) => Ok(QueryValue::String(text.clone())),
            ExprKind::Paren(inner) => self.eval(inner, grid),
            ExprKind::Unary(op, inner) => {
                let value = self.eval(inner, grid)?;
                if *op == UnaryOp::Plus { Ok(value) } else { self.negate(value) }
            }
            ExprKind::Binary(binary) => self.binary(binary, expr.pos, grid),
            ExprKind::Aggregate(aggregate) => self.aggregate(aggregate, expr.pos, grid),
            ExprKind::Call(call) => self.call(call, expr.pos, grid),
            ExprKind::VectorSelector(selector) => self.vector_selector(selector, expr.pos, grid),
            ExprKind::MatrixSelector(selector) => {
                let value = self.matrix(selector, grid)?;
                if self.tally.is_on() {
                    let samples = tally::weight_of(&value);
                    self.tally.note(0, samples, samples);
                }
                Ok(value)
            }
            ExprKind::Subquery(subquery) => self.subquery_matrix(subquery, grid),
            ExprKind::Remote(remote) => {
                self.tally.part(self.sources.steps(remote.id));
                self.remote(remote, grid)
            }
        }
    }

    fn remote(&mut self, remote: &Remote, grid: Grid) -> Result<QueryValue> {
        let missing = || EvalError::Internal(format!("the plan's part {} was not computed", remote.id));
        let steps = grid.steps();
        if remote.value_type == ValueType::Scalar {
            let values = self.sources.scalar(remote.id).ok_or_else(missing)?;
            return if values.len() == steps {
                Ok(QueryValue::Scalar(values.to_vec()))
            } else {
                Err(missing())
            };
        }
        let columns = self.sources.columns(remote.id).ok_or_else(missing)?;
        if let Some(notes) = self.sources.notes(remote.id) {
            self.notes.absorb(notes, &remote.places);
        }
        if remote.fixed && steps == 1 {
            // The parent is also evaluated only once, but the part may have been computed for every step.
            return Ok(QueryValue::Vector(columns.iter().map(invariant::first_step).collect()));
        }
        if columns.iter().any(|column| column.floats.len() != steps) {
            return Err(EvalError::Internal(format!("the plan's part {} lies on another grid", remote.id)));
        }
        Ok(QueryValue::Vector(columns.to_vec()))
    }

    /// Evaluates an expression that type-checked as an instant vector.
    pub(super) fn eval_columns(&mut self, expr: &Expr, grid: Grid) -> Result<Vec<Column>> {
        match self.eval(expr, grid)? {
            QueryValue::Vector(columns) => Ok(columns),
            _ => Err(EvalError::BadData("expected an instant vector".to_owned())),
        }
    }

    /// Evaluates an expression that type-checked as a scalar.
    pub(super) fn eval_scalar(&mut self, expr: &Expr, grid: Grid) -> Result<Vec<f64>> {
        match self.eval(expr, grid)? {
            QueryValue::Scalar(values) => Ok(values),
            _ => Err(EvalError::BadData("expected a scalar".to_owned())),
        }
    }
}
