//! Walks the syntax tree and dispatches each node.

use tricord_model::allocation;

use super::histogram_usage::HistogramUsage;
use super::limits::value_sample_count;
use super::sample_stats::{self, SampleCounter};
use super::{EvalError, EvalOptions, EvalStats, RemotePartResults, Result, invariant};
use crate::annotations::AnnotationCollector;
use crate::ast::{Expr, ExprKind, Remote, UnaryOp, ValueType};
use crate::storage::Storage;
use crate::value::{EvalGrid, QueryValue, SeriesColumn};

/// The state of one evaluation. Each kind of node is evaluated in its own module.
pub(super) struct Evaluator<'a> {
    pub(super) storage: &'a dyn Storage,
    pub(super) remote_results: &'a dyn RemotePartResults,
    pub(super) options: &'a EvalOptions,
    pub(super) annotations: AnnotationCollector,
    pub(super) stats: EvalStats,
    /// Sample counts per step of the current grid.
    pub(super) sample_counter: SampleCounter,
    /// The number of samples currently in memory.
    pub(super) live_samples: u64,
    /// The histogram fields that the ancestors of the current node read.
    pub(super) histogram_usage: HistogramUsage,
    /// Whether storage may return series in any order, because an aggregation folds them immediately.
    pub(super) any_order: bool,
    /// Whether the next `count_values` is the root of the query, so that its result can stay sparse.
    pub(super) is_root_count_values: bool,
}

impl<'a> Evaluator<'a> {
    pub(super) fn new(
        storage: &'a dyn Storage,
        remote_results: &'a dyn RemotePartResults,
        options: &'a EvalOptions,
        grid: EvalGrid,
    ) -> Result<Self> {
        let mut evaluator = Self {
            storage,
            remote_results,
            options,
            annotations: AnnotationCollector::default(),
            stats: EvalStats::default(),
            sample_counter: SampleCounter::default(),
            live_samples: 0,
            histogram_usage: HistogramUsage { stats: options.histogram_stats, buckets: false },
            any_order: false,
            is_root_count_values: false,
        };
        if options.count_steps {
            evaluator.charge_cells(1, grid.steps())?;
            evaluator.sample_counter = SampleCounter::new(true, grid.steps());
        }
        Ok(evaluator)
    }

    /// Returns the annotations and statistics.
    pub(super) fn finish(self) -> (AnnotationCollector, EvalStats) {
        (self.annotations, EvalStats { steps: self.sample_counter.into_samples(), ..self.stats })
    }

    /// Evaluates a node. Afterwards only its result counts toward the sample limit, not its intermediate
    /// values.
    pub(super) fn eval(&mut self, expr: &Expr, grid: EvalGrid) -> Result<QueryValue> {
        self.check_cancelled()?;
        self.charge_cells(1, grid.steps())?;
        let samples_before = self.live_samples;
        let parent_usage = self.histogram_usage;
        self.histogram_usage = parent_usage.with_node(expr);
        let parent = self.annotations.enter_node(expr.pos);
        let value = if grid.steps() > 1 && invariant::should_evaluate_once(expr) {
            let first_step = EvalGrid { end_ms: grid.start_ms, ..grid };
            let value =
                self.count_step_invariant(grid.steps(), |evaluator| evaluator.eval_node(expr, first_step))?;
            // Check the limit before allocating the repeated values.
            let is_repeated = matches!(value, QueryValue::Scalar(_) | QueryValue::Vector(_));
            let repeated_samples = value_sample_count(&value).saturating_mul(grid.steps() as u64);
            if is_repeated && samples_before.saturating_add(repeated_samples) > self.options.max_samples {
                return Err(EvalError::TooManySamples("query execution"));
            }
            invariant::repeat_for_steps(value, grid.steps())
        } else {
            self.eval_node(expr, grid)?
        };
        self.annotations.enter_node(parent);
        self.histogram_usage = parent_usage;
        self.live_samples = samples_before;
        self.charge_samples(value_sample_count(&value))?;
        Ok(value)
    }

    fn eval_node(&mut self, expr: &Expr, grid: EvalGrid) -> Result<QueryValue> {
        match &expr.kind {
            ExprKind::Number(number) => Ok(QueryValue::Scalar(vec![number.value; grid.steps()])),
            ExprKind::String(text) => Ok(QueryValue::String(text.clone())),
            ExprKind::Paren(inner) => self.eval(inner, grid),
            ExprKind::Unary(op, inner) => {
                let value = self.eval(inner, grid)?;
                if *op == UnaryOp::Plus { Ok(value) } else { self.negate(value) }
            }
            ExprKind::Binary(binary) => self.eval_binary(binary, expr.pos, grid),
            ExprKind::Aggregate(aggregate) => self.eval_aggregate(aggregate, expr.pos, grid),
            ExprKind::Call(call) => self.eval_call(call, expr.pos, grid),
            ExprKind::VectorSelector(selector) => self.eval_vector_selector(selector, expr.pos, grid),
            ExprKind::MatrixSelector(selector) => {
                let value = self.eval_matrix_selector(selector, grid)?;
                if self.sample_counter.is_enabled() {
                    let samples = sample_stats::matrix_weight(&value);
                    self.sample_counter.record(0, samples, samples);
                }
                Ok(value)
            }
            ExprKind::Subquery(subquery) => self.eval_subquery_matrix(subquery, grid),
            ExprKind::Remote(remote) => {
                self.sample_counter.record_remote(self.remote_results.step_samples(remote.id));
                self.eval_remote(remote, grid)
            }
        }
    }

    fn eval_remote(&mut self, remote: &Remote, grid: EvalGrid) -> Result<QueryValue> {
        let missing_result_error =
            || EvalError::Internal(format!("part {} of the query plan has no valid result", remote.id));
        let steps = grid.steps();
        if remote.value_type == ValueType::Scalar {
            let values = self.remote_results.scalar(remote.id).ok_or_else(missing_result_error)?;
            return if values.len() == steps {
                Ok(QueryValue::Scalar(values.to_vec()))
            } else {
                Err(missing_result_error())
            };
        }
        let columns = self.remote_results.columns(remote.id).ok_or_else(missing_result_error)?;
        if let Some(annotations) = self.remote_results.annotations(remote.id) {
            self.annotations.merge_remote(annotations, &remote.places);
        }
        if remote.fixed && (steps == 1 || columns.iter().all(|column| column.floats.len() == 1)) {
            // Either a step-invariant part or its parent may have been evaluated at a single step.
            self.check_cells(columns.len(), steps)?;
            let first = QueryValue::Vector(columns.iter().map(invariant::first_step).collect());
            return Ok(invariant::repeat_for_steps(first, steps));
        }
        if columns.iter().any(|column| column.floats.len() != steps) {
            return Err(EvalError::Internal(format!(
                "part {} of the query plan returned an unexpected number of steps",
                remote.id
            )));
        }

        allocation::charge(columns.len() * steps * size_of::<f64>());
        Ok(QueryValue::Vector(columns.to_vec()))
    }

    /// Evaluates an expression that type-checked as an instant vector.
    pub(super) fn eval_columns(&mut self, expr: &Expr, grid: EvalGrid) -> Result<Vec<SeriesColumn>> {
        match self.eval(expr, grid)? {
            QueryValue::Vector(columns) => Ok(columns),
            _ => Err(EvalError::BadData("expected an instant vector".to_owned())),
        }
    }

    /// Evaluates an expression that type-checked as a scalar.
    pub(super) fn eval_scalar(&mut self, expr: &Expr, grid: EvalGrid) -> Result<Vec<f64>> {
        match self.eval(expr, grid)? {
            QueryValue::Scalar(values) => Ok(values),
            _ => Err(EvalError::BadData("expected a scalar".to_owned())),
        }
    }
}
