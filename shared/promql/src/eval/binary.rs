//! Scalar-scalar and vector-scalar binary operators, and unary minus. Vector-vector operators are in
//! `matching`.

use std::sync::Arc;

use tricord_model::{CounterResetHint, FloatHistogram};

use super::naming::drop_name;
use super::{EvalError, Evaluator, Result, merge_same_labels};
use crate::annotations::{HistogramOp, Notes};
use crate::ast::{Binary, BinaryOp, Pos};
use crate::histogram::{self, Combined, Incompatible};
use crate::kernels::math::float_operator;
use crate::value::{ABSENT, Column, Grid, QueryValue, is_absent};

/// The value of one series at one step.
#[derive(Clone, Debug)]
pub(super) enum Cell {
    Float(f64),
    Histogram(Arc<FloatHistogram>),
}

impl Cell {
    /// Returns the value of `column` at `step`. `cursor` is an index into the column's histograms that only
    /// moves forward, so steps must be visited in ascending order.
    pub(super) fn at(column: &Column, step: usize, histogram: &mut usize) -> Option<Self> {
        let value = column.floats[step];
        if !is_absent(value) {
            return Some(Self::Float(value));
        }
        while column.histograms.get(*histogram).is_some_and(|(at, _)| (*at as usize) < step) {
            *histogram += 1;
        }
        let (at, found) = column.histograms.get(*histogram)?;
        (*at as usize == step).then(|| Self::Histogram(Arc::clone(found)))
    }

    /// Stores the value in `column` at `step`.
    pub(super) fn put(self, column: &mut Column, step: usize) {
        match self {
            Self::Float(value) => column.floats[step] = value,
            Self::Histogram(histogram) => column.histograms.push((step as u32, histogram)),
        }
    }

    fn kind(&self) -> &'static str {
        match self {
            Self::Float(_) => "float",
            Self::Histogram(_) => "histogram",
        }
    }
}

/// Returns whether the operator changes the meaning of a metric, so that its name, type and unit must be
/// dropped.
pub(super) fn changes_schema(op: BinaryOp) -> bool {
    use BinaryOp as B;
    matches!(op, B::Add | B::Sub | B::Div | B::Mul | B::Pow | B::Mod | B::Atan2)
}

/// Applies `op` to two values. Returns the result and whether to keep it, which is `false` for a comparison
/// that does not hold. Returns `None` and adds an annotation if the operator does not support the operands.
pub(super) fn operate(
    op: BinaryOp,
    lhs: &Cell,
    rhs: &Cell,
    pos: Pos,
    notes: &mut Notes,
) -> Option<(Cell, bool)> {
    use BinaryOp as B;
    let histogram = |histogram: FloatHistogram| Some((Cell::Histogram(Arc::new(histogram)), true));
    let compacted = |mut value: FloatHistogram| {
        histogram::compact(&mut value);
        histogram(value)
    };
    match (lhs, rhs) {
        (Cell::Float(a), Cell::Float(b)) => {
            if let Some(operator) = float_operator(op, false) {
                let value = operator.apply(*a, *b, *a);
                return Some((Cell::Float(value.unwrap_or(*a)), value.is_some()));
            }
        }
        (Cell::Float(factor), Cell::Histogram(h)) | (Cell::Histogram(h), Cell::Float(factor))
            if op == B::Mul =>
        {
            let mut product = (**h).clone();
            histogram::scale(&mut product, *factor);
            return compacted(product);
        }
        (Cell::Histogram(h), Cell::Float(divisor)) if op == B::Div => {
            let mut quotient = (**h).clone();
            histogram::divide(&mut quotient, *divisor);
            return compacted(quotient);
        }
        (Cell::Histogram(h), Cell::Float(bound)) if matches!(op, B::TrimUpper | B::TrimLower) => {
            let mut trimmed = (**h).clone();
            histogram::trim(&mut trimmed, *bound, op == B::TrimUpper);
            return histogram(trimmed);
        }
        (Cell::Histogram(a), Cell::Histogram(b)) if matches!(op, B::Add | B::Sub) => {
            let mut value = (**a).clone();
            let combined = match op {
                B::Add => histogram::add(&mut value, b),
                _ => histogram::subtract(&mut value, b),
            };
            if op == B::Sub {
                value.counter_reset_hint = CounterResetHint::Gauge;
            }
            return note_combination(combined, op, pos, notes).and_then(|()| compacted(value));
        }
        (Cell::Histogram(a), Cell::Histogram(b)) if matches!(op, B::Eql | B::Neq) => {
            let keep = histogram::equals(a, b) == (op == B::Eql);
            return Some((Cell::Histogram(Arc::clone(a)), keep));
        }
        _ => {}
    }
    notes.incompatible_types(pos, lhs.kind(), op.as_str(), rhs.kind());
    None
}

fn note_combination(
    combined: std::result::Result<Combined, Incompatible>,
    op: BinaryOp,
    pos: Pos,
    notes: &mut Notes,
) -> Option<()> {
    let as_histogram_op = if op == BinaryOp::Add { HistogramOp::Add } else { HistogramOp::Sub };
    match combined {
        Ok(combined) => {
            if combined.reset_collision {
                notes.reset_collision(pos, as_histogram_op);
            }
            if combined.bounds_reconciled {
                notes.mismatched_custom_buckets(pos, as_histogram_op);
            }
            Some(())
        }
        Err(Incompatible) => {
            notes.incompatible_buckets(pos, op.as_str());
            None
        }
    }
}

impl Evaluator<'_> {
    pub(super) fn binary(&mut self, binary: &Binary, pos: Pos, grid: Grid) -> Result<QueryValue> {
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
                self.vector_scalar(binary, columns, &scalar, false, pos)
            }
            (QueryValue::Scalar(scalar), QueryValue::Vector(columns)) => {
                self.vector_scalar(binary, columns, &scalar, true, pos)
            }
            (QueryValue::Vector(lhs), QueryValue::Vector(rhs)) => {
                self.vector_vector(binary, lhs, rhs, grid.steps(), pos).map(QueryValue::Vector)
            }
            _ => Err(EvalError::BadData("binary operators need scalars or instant vectors".to_owned())),
        }
    }

    /// Applies an operator to each series and a scalar. `swapped` is `true` if the scalar is the left
    /// operand.
    fn vector_scalar(
        &mut self,
        binary: &Binary,
        mut columns: Vec<Column>,
        scalar: &[f64],
        swapped: bool,
        pos: Pos,
    ) -> Result<QueryValue> {
        for column in &mut columns {
            self.check_cancelled()?;
            self.column_scalar(binary, column, scalar, swapped, pos);
        }
        columns.retain(|column| !column.is_empty());
        let columns = if self.options.delayed_name_removal { columns } else { merge_same_labels(columns)? };
        Ok(QueryValue::Vector(columns))
    }

    fn column_scalar(
        &mut self,
        binary: &Binary,
        column: &mut Column,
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
                self.notes.incompatible_types(pos, "float", op.as_str(), "float");
            }
            column.floats.fill(ABSENT);
        }
        let histograms = std::mem::take(&mut column.histograms);
        for (step, histogram) in histograms {
            let at = step as usize;
            let (own, other) = (Cell::Histogram(histogram), Cell::Float(scalar[at]));
            let result = match swapped {
                true => operate(op, &other, &own, pos, &mut self.notes),
                false => operate(op, &own, &other, pos, &mut self.notes),
            };
            match result {
                Some((_, keep)) if binary.return_bool => column.floats[at] = f64::from(u8::from(keep)),
                Some((cell, true)) => cell.put(column, at),
                _ => {}
            }
        }
        if changes_schema(op) || binary.return_bool {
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
                match self.options.delayed_name_removal {
                    true => QueryValue::Vector(columns),
                    false => QueryValue::Vector(merge_same_labels(columns)?),
                }
            }
            other => other,
        })
    }
}
