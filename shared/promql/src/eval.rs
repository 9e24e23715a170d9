//! Evaluates a type-checked expression at every step of a grid.
//!
//! Each node produces columns, which hold one value per step for each series. Evaluation uses no clock and no
//! randomness. The same expression over the same samples gives bit-identical results on any node and for any
//! distribution of series over shards; [`crate::aggregate`] explains how aggregations achieve this. Parsing,
//! planning and transport are handled by other modules.

mod aggregate;
mod binary;
mod broadcast;
mod call;
mod count_values;
mod downsampled;
mod duration;
mod evaluator;
mod histogram_functions;
mod histogram_usage;
mod info;
mod invariant;
mod limits;
mod matching;
mod metric_schema;
mod numeric_labels;
mod options;
mod range;
mod relabel;
mod result;
mod sample_stats;
mod seasonal;
mod selector;
mod stats;
mod subquery;
mod tags;

use tricord_model::{Labels, SeriesPoints};

use crate::aggregate::GroupState;
use crate::ast::{AggregateOp, Expr, ExprKind, ValueType};
use crate::storage::Storage;
use crate::value::{Annotations, EvalGrid, QueryValue, SeriesColumn};

pub use broadcast::{BroadcastOperand, has_duplicate_matches, reduce_operand};
pub use duration::{resolve_duration_ms, subquery_grid};
pub use histogram_usage::reads_stats_only;
pub use info::first_selector;
pub use invariant::{depends_on_time, is_step_invariant};
pub use metric_schema::{drop_metric_schema, is_metric_schema_label};
pub use options::EvalOptions;
pub use result::{
    DUPLICATE_LABELSET, finish_columns, has_explicit_order, merge_same_labels, remove_delayed_names,
};
pub use sample_stats::StepSamples;
pub use selector::instant_range;
pub use stats::EvalStats;

pub use crate::aggregate::{AggregateParam, PartialSpec};
pub use crate::annotations::AnnotationCollector;
pub use crate::error::{ErrorKind, EvalError};
use evaluator::Evaluator;

/// Supplies the result of each part of a query. A part is a subexpression that was evaluated remotely, and is
/// represented by an [`ExprKind::Remote`] leaf with its ID.
pub trait RemotePartResults {
    /// Returns the series of a part that is an instant vector, on the grid that its leaf is evaluated on.
    fn columns(&self, id: usize) -> Option<&[SeriesColumn]>;

    /// Returns the series of a part that is the inner expression of a subquery, if they have timestamps instead of columns.
    fn points(&self, _id: usize) -> Option<&[(Labels, SeriesPoints)]> {
        None
    }

    /// Returns the sample counts of a part for each step of its grid, if they were recorded.
    fn step_samples(&self, _id: usize) -> Option<&StepSamples> {
        None
    }

    /// Returns the values of a part that is a scalar, one for each step of its grid.
    fn scalar(&self, _id: usize) -> Option<&[f64]> {
        None
    }

    /// Returns the annotations of a part. Their positions are node numbers within the part.
    fn annotations(&self, _id: usize) -> Option<&AnnotationCollector> {
        None
    }

    /// Returns the "one" side of the expression's only many-to-one join, if it was evaluated elsewhere.
    fn broadcast_operand(&self) -> Option<&BroadcastOperand> {
        None
    }
}

/// The [`RemotePartResults`] of an expression without remote parts.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoRemoteParts;

impl RemotePartResults for NoRemoteParts {
    fn columns(&self, _id: usize) -> Option<&[SeriesColumn]> {
        None
    }
}

/// The result of an evaluation.
#[derive(Clone, Debug, PartialEq)]
pub struct EvalResult {
    /// The value of the expression.
    pub value: QueryValue,
    /// The warnings and infos.
    pub annotations: Annotations,
    /// The statistics of the evaluation.
    pub stats: EvalStats,
}

pub(crate) type Result<T> = std::result::Result<T, EvalError>;

/// Evaluates an expression at every step of `grid`, which has one step for an instant query.
///
/// Series are sorted by labels. The exception is an instant query that defines its own order (the `sort`
/// functions, `topk` and `bottomk`), which element-wise operations preserve.
///
/// # Errors
/// [`EvalError`] if the query is invalid, exceeds a limit or is canceled, or if storage fails.
pub fn evaluate(
    expr: &Expr,
    grid: EvalGrid,
    storage: &dyn Storage,
    remote_results: &dyn RemotePartResults,
    options: &EvalOptions,
) -> std::result::Result<EvalResult, EvalError> {
    let (value, collector, stats) = evaluate_unrendered(expr, grid, storage, remote_results, options)?;
    let annotations = collector.render(options.query_text.as_deref());
    Ok(EvalResult { value, annotations, stats })
}

/// Like [`evaluate`], but returns annotations that can be merged with those of other steps.
///
/// # Errors
/// See [`evaluate`].
pub fn evaluate_unrendered(
    expr: &Expr,
    grid: EvalGrid,
    storage: &dyn Storage,
    remote_results: &dyn RemotePartResults,
    options: &EvalOptions,
) -> std::result::Result<(QueryValue, AnnotationCollector, EvalStats), EvalError> {
    let mut evaluator = Evaluator::new(storage, remote_results, options, grid)?;
    if options.query.start_ms != options.query.end_ms {
        check_range_type(expr)?;
    }
    evaluator.is_root_count_values = matches!(&expr.without_parens().kind,
        ExprKind::Aggregate(aggregate) if aggregate.op == AggregateOp::CountValues);
    let value = evaluator.eval(expr, grid)?;
    let value = result::finish(value, expr, grid, options.delayed_name_removal)?;
    let (annotations, stats) = evaluator.finish();
    Ok((value, annotations, stats))
}

/// Evaluates an instant vector that is part of a larger query. Metric names that are marked for removal are
/// kept until the whole query ends. Series are sorted by labels, and annotations have the positions of the
/// expression's nodes.
///
/// # Errors
/// See [`evaluate`].
pub fn evaluate_part(
    expr: &Expr,
    grid: EvalGrid,
    storage: &dyn Storage,
    remote_results: &dyn RemotePartResults,
    options: &EvalOptions,
) -> std::result::Result<(Vec<SeriesColumn>, AnnotationCollector, EvalStats), EvalError> {
    let mut evaluator = Evaluator::new(storage, remote_results, options, grid)?;
    let columns = evaluator.eval_columns(expr, grid)?;
    let columns = result::finish_part(columns, options.delayed_name_removal)?;
    let (annotations, stats) = evaluator.finish();
    Ok((columns, annotations, stats))
}

/// Evaluates the operand of an aggregation and folds it into one state per group, sorted by group labels.
/// [`GroupState::merge`] merges the states of several nodes, and [`crate::aggregate::finish`] converts them
/// to series.
///
/// # Errors
/// See [`evaluate`].
pub fn evaluate_partial(
    spec: &PartialSpec,
    expr: &Expr,
    grid: EvalGrid,
    storage: &dyn Storage,
    remote_results: &dyn RemotePartResults,
    options: &EvalOptions,
) -> std::result::Result<(Vec<GroupState>, AnnotationCollector, EvalStats), EvalError> {
    let mut evaluator = Evaluator::new(storage, remote_results, options, grid)?;
    let states = evaluator.fold_groups(spec, expr, grid)?;
    let (annotations, stats) = evaluator.finish();
    Ok((states, annotations, stats))
}

fn check_range_type(expr: &Expr) -> Result<()> {
    match expr.value_type() {
        ValueType::Vector | ValueType::Scalar => Ok(()),
        other => {
            let other = if other == ValueType::Matrix { "range vector" } else { "string" };
            let text = format!(
                "invalid expression type \"{other}\" for range query, must be Scalar or instant Vector"
            );
            Err(EvalError::BadData(text))
        }
    }
}

/// Returns the value of a string literal argument.
fn string_arg(expr: Option<&Expr>) -> Result<&str> {
    match expr.map(|expr| &expr.without_parens().kind) {
        Some(ExprKind::String(text)) => Ok(text),
        _ => Err(EvalError::BadData("expected a string literal".to_owned())),
    }
}
