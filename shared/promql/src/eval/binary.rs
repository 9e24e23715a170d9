//! Scalar-scalar and vector-scalar binary operators, and unary minus. Vector-vector operators are in
//! `matching`.

use std::sync::Arc;

use tricord_model::{CounterResetHint, FloatHistogram};
use tricord_series::histogram::{self, CombineFlags, IncompatibleSchemas};

use super::metric_schema::drop_name;
use super::{EvalError, Evaluator, Result, merge_same_labels};
use crate::annotations::{AnnotationCollector, HistogramOp};
use crate::ast::{Binary, BinaryOp, Cardinality, Pos};
use crate::kernels::math::float_operator;
use crate::value::{ABSENT, EvalGrid, QueryValue, SeriesColumn, is_absent};

/// The value of one series at one step.
#[derive(Clone, Debug)]
pub(super) enum StepValue {
    Float(f64),
    Histogram(Arc<FloatHistogram>),
}

impl StepValue {
    /// Returns the value of `column` at `step`. `cursor` is an index into the column's histograms that only
    /// moves forward, so steps must be visited in ascending order.
    pub(super) fn from_column(column: &SeriesColumn, step: usize, cursor: &mut usize) -> Option<Self> {
        let value = column.floats[step];
        if !is_absent(value) {
            return Some(Self::Float(value));
        }
        while column
            .histograms
            .get(*cursor)
            .is_some_and(|(histogram_step, _)| (*histogram_step as usize) < step)
        {
            *cursor += 1;
        }
        let (histogram_step, found) = column.histograms.get(*cursor)?;
        (*histogram_step as usize == step).then(|| Self::Histogram(Arc::clone(found)))
    }

    /// Stores the value in `column` at `step`.
    pub(super) fn write_to(self, column: &mut SeriesColumn, step: usize) {
        match self {
            Self::Float(value) => column.floats[step] = value,
            Self::Histogram(histogram) => column.histograms.push((step as u32, histogram)),
        }
    }

    fn type_name(&self) -> &'static str {
        match self {
            Self::Float(_) => "float",
            Self::Histogram(_) => "histogram",
        }
    }
}

/// Returns whether the operator changes the meaning of a metric, so that its name, type and unit must be
/// dropped.
pub(super) fn changes_metric_schema(op: BinaryOp) -> bool {
    use BinaryOp as B;
    matches!(op, B::Add | B::Sub | B::Div | B::Mul | B::Pow | B::Mod | B::Atan2)
}

/// Applies `op` to two values. Returns the result and whether to keep it, which is `false` for a comparison
/// that does not hold. Returns `None` and adds an annotation if the operator does not support the operands.
pub(super) fn apply_operator(
    op: BinaryOp,
    lhs: &StepValue,
    rhs: &StepValue,
    pos: Pos,
    annotations: &mut AnnotationCollector,
) -> Option<(StepValue, bool)> {
    use BinaryOp as B;
    let histogram_result = |value: FloatHistogram| Some((StepValue::Histogram(Arc::new(value)), true));
    let compacted = |mut value: FloatHistogram| {
        histogram::compact(&mut value);
        histogram_result(value)
    };
    match (lhs, rhs) {
        (StepValue::Float(a), StepValue::Float(b)) => {
            if let Some(operator) = float_operator(op, false) {
                let value = operator.apply(*a, *b, *a);
                return Some((StepValue::Float(value.unwrap_or(*a)), value.is_some()));
            }
        }
        (StepValue::Float(factor), StepValue::Histogram(h))
        | (StepValue::Histogram(h), StepValue::Float(factor))
            if op == B::Mul =>
        {
            let mut product = (**h).clone();
            histogram::scale(&mut product, *factor);
            return compacted(product);
        }
        (StepValue::Histogram(h), StepValue::Float(divisor)) if op == B::Div => {
            let mut quotient = (**h).clone();
            histogram::divide(&mut quotient, *divisor);
            return compacted(quotient);
        }
        (StepValue::Histogram(h), StepValue::Float(bound)) if matches!(op, B::TrimUpper | B::TrimLower) => {
            let mut trimmed = (**h).clone();
            histogram::trim(&mut trimmed, *bound, op == B::TrimUpper);
            return histogram_result(trimmed);
        }
        (StepValue::Histogram(a), StepValue::Histogram(b)) if matches!(op, B::Add | B::Sub) => {
            let mut value = (**a).clone();
            let result = match op {
                B::Add => histogram::add(&mut value, b),
                _ => histogram::subtract(&mut value, b),
            };
            if op == B::Sub {
                value.counter_reset_hint = CounterResetHint::Gauge;
            }
            return annotate_combine_result(result, op, pos, annotations).and_then(|()| compacted(value));
        }
        (StepValue::Histogram(a), StepValue::Histogram(b)) if matches!(op, B::Eql | B::Neq) => {
            let keep = histogram::equals(a, b) == (op == B::Eql);
            return Some((StepValue::Histogram(Arc::clone(a)), keep));
        }
        _ => {}
    }
    annotations.info_incompatible_types(pos, lhs.type_name(), op.as_str(), rhs.type_name());
    None
}

fn annotate_combine_result(
    result: std::result::Result<CombineFlags, IncompatibleSchemas>,
    op: BinaryOp,
    pos: Pos,
    annotations: &mut AnnotationCollector,
) -> Option<()> {
    let histogram_op = if op == BinaryOp::Add { HistogramOp::Add } else { HistogramOp::Sub };
    match result {
        Ok(flags) => {
            if flags.reset_collision {
                annotations.warn_reset_collision(pos, histogram_op);
            }
            if flags.bounds_reconciled {
                annotations.info_mismatched_custom_buckets(pos, histogram_op);
            }
            Some(())
        }
        Err(IncompatibleSchemas) => {
            annotations.warn_incompatible_buckets(pos, op.as_str());
            None
        }
    }
}

impl Evaluator<'_> {
    pub(super) fn eval_binary(&mut self, binary: &Binary, pos: Pos, grid: EvalGrid) -> Result<QueryValue> {
        if let Some(operand) = self.remote_results.broadcast_operand()
            && let Some(matching) = &binary.matching
            && matches!(matching.card, Cardinality::ManyToOne | Cardinality::OneToMany)
        {
            return self.eval_broadcast_join((binary, matching), operand, pos, grid).map(QueryValue::Vector);
        }

        let lhs = self.eval(&binary.lhs, grid)?;
        let rhs = self.eval(&binary.rhs, grid)?;
        match (lhs, rhs) {
            (QueryValue::Scalar(mut a), QueryValue::Scalar(b)) => {
                let operator = float_operator(binary.op, true);
                for (a, b) in a.iter_mut().zip(b) {
                    *a = operator.and_then(|operator| operator.apply(*a, b, *a)).unwrap_or(0.0);
                }
                Ok(QueryValue::Scalar(a))
            }
            (QueryValue::Vector(columns), QueryValue::Scalar(scalar)) => {
                self.eval_vector_scalar(binary, columns, &scalar, false, pos)
            }
            (QueryValue::Scalar(scalar), QueryValue::Vector(columns)) => {
                self.eval_vector_scalar(binary, columns, &scalar, true, pos)
            }
            (QueryValue::Vector(lhs), QueryValue::Vector(rhs)) => {
                self.eval_vector_vector(binary, lhs, rhs, grid.steps(), pos).map(QueryValue::Vector)
            }
            _ => Err(EvalError::BadData("binary operators need scalars or instant vectors".to_owned())),
        }
    }

    /// Applies an operator to each series and a scalar. `swapped` is `true` if the scalar is the left
    /// operand.
    fn eval_vector_scalar(
        &mut self,
        binary: &Binary,
        mut columns: Vec<SeriesColumn>,
        scalar: &[f64],
        swapped: bool,
        pos: Pos,
    ) -> Result<QueryValue> {
        for column in &mut columns {
            self.check_cancelled()?;
            self.apply_scalar_to_column(binary, column, scalar, swapped, pos);
        }
        columns.retain(|column| !column.is_empty());
        let columns = if self.options.delayed_name_removal { columns } else { merge_same_labels(columns)? };
        Ok(QueryValue::Vector(columns))
    }

    fn apply_scalar_to_column(
        &mut self,
        binary: &Binary,
        column: &mut SeriesColumn,
        scalar: &[f64],
        swapped: bool,
        pos: Pos,
    ) {
        let op = binary.op;
        if let Some(operator) = float_operator(op, binary.return_bool) {
            for (step, value) in column.floats.iter_mut().enumerate() {
                if is_absent(*value) {
                    continue;
                }
                let (a, b) = if swapped { (scalar[step], *value) } else { (*value, scalar[step]) };
                *value = operator.apply(a, b, *value).unwrap_or(ABSENT);
            }
        } else {
            if column.floats.iter().any(|value| !is_absent(*value)) {
                self.annotations.info_incompatible_types(pos, "float", op.as_str(), "float");
            }
            column.floats.fill(ABSENT);
        }
        let histograms = std::mem::take(&mut column.histograms);
        for (step, histogram) in histograms {
            let step_index = step as usize;
            let (sample, scalar_value) =
                (StepValue::Histogram(histogram), StepValue::Float(scalar[step_index]));
            let result = if swapped {
                apply_operator(op, &scalar_value, &sample, pos, &mut self.annotations)
            } else {
                apply_operator(op, &sample, &scalar_value, pos, &mut self.annotations)
            };
            match result {
                Some((_, keep)) if binary.return_bool => {
                    column.floats[step_index] = f64::from(u8::from(keep))
                }
                Some((value, true)) => value.write_to(column, step_index),
                _ => {}
            }
        }
        if changes_metric_schema(op) || binary.return_bool {
            drop_name(column, self.options.delayed_name_removal);
        }
    }

    /// Applies unary minus.
    pub(super) fn negate(&mut self, value: QueryValue) -> Result<QueryValue> {
        Ok(match value {
            QueryValue::Scalar(values) => {
                QueryValue::Scalar(values.into_iter().map(|value| -value).collect())
            }
            QueryValue::Vector(mut columns) => {
                for column in &mut columns {
                    column
                        .floats
                        .iter_mut()
                        .filter(|value| !is_absent(**value))
                        .for_each(|value| *value = -*value);
                    for (_, histogram) in &mut column.histograms {
                        histogram::scale(Arc::make_mut(histogram), -1.0);
                    }
                    drop_name(column, self.options.delayed_name_removal);
                }
                if self.options.delayed_name_removal {
                    QueryValue::Vector(columns)
                } else {
                    QueryValue::Vector(merge_same_labels(columns)?)
                }
            }
            other => other,
        })
    }
}
