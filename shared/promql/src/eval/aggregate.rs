//! Evaluates aggregations by folding series into groups. This runs either in the proxy or on the data node
//! that stores the series.

use std::collections::HashMap;

use tricord_model::Labels;

use super::count_values::is_sparse;
use super::{EvalError, Evaluator, Result, string_arg};
use crate::aggregate::{
    AggregateParam, GroupState, PartialSpec, StepStates, finish_groups, group_labels, retain_selected_series,
};
use crate::ast::{Aggregate, AggregateOp, Expr, ExprKind, Pos};
use crate::value::{EvalGrid, QueryValue, SeriesColumn};

type GroupMap = HashMap<Labels, GroupState, foldhash::fast::RandomState>;

impl Evaluator<'_> {
    pub(super) fn eval_aggregate(
        &mut self,
        aggregate: &Aggregate,
        pos: Pos,
        grid: EvalGrid,
    ) -> Result<QueryValue> {
        let param = match &aggregate.param {
            None => AggregateParam::None,
            Some(param) if aggregate.op == AggregateOp::CountValues => {
                AggregateParam::Label(string_arg(Some(param))?.to_owned())
            }
            Some(param) => AggregateParam::Steps(self.eval_scalar(param, grid)?),
        };
        let spec = PartialSpec::with_param(aggregate, pos, param);
        if let AggregateParam::Label(label) = &spec.param {
            return self.eval_count_values(&spec, label, &aggregate.expr, grid);
        }
        let groups = self.fold_groups(&spec, &aggregate.expr, grid)?;
        Ok(QueryValue::Vector(finish_groups(&spec, groups, grid.steps(), &mut self.annotations)))
    }

    fn eval_count_values(
        &mut self,
        spec: &PartialSpec,
        label: &str,
        expr: &Expr,
        grid: EvalGrid,
    ) -> Result<QueryValue> {
        let steps = grid.steps();
        // Take the flag before evaluating the operand, so that a nested `count_values` does not see it.
        let is_root = std::mem::take(&mut self.is_root_count_values) && steps > 1;
        let columns = self.eval_operand(spec, expr, grid)?;
        let groups = self.count_values(spec, label, columns)?;
        if is_root && is_sparse(&groups, steps) {
            let series = groups.into_iter().map(|group| group.into_points(grid));
            return Ok(QueryValue::Matrix(series.collect()));
        }
        self.charge_cells(groups.len(), steps)?;
        Ok(QueryValue::Vector(groups.into_iter().map(|group| group.into_column(steps)).collect()))
    }

    /// Evaluates the operand of an aggregation. Returns no series if the parameter implies an empty result,
    /// as in `topk(0, …)`.
    fn eval_operand(&mut self, spec: &PartialSpec, expr: &Expr, grid: EvalGrid) -> Result<Vec<SeriesColumn>> {
        let steps = grid.steps();
        self.annotations.enter_node(spec.pos);
        // Evaluate the operand even if the result will be empty, because it may fail. The label of
        // `count_values` is validated before the operand, and numeric parameters after it.
        let has_label_param = matches!(spec.param, AggregateParam::Label(_));
        let may_have_output = !has_label_param || self.check_param(spec, steps)?;
        self.any_order = is_order_independent(spec.op) && is_single_read(expr);
        let columns = self.eval_columns(expr, grid);
        self.any_order = false;
        let columns = columns?;
        let has_output = may_have_output && (has_label_param || self.check_param(spec, steps)?);
        Ok(if has_output { columns } else { vec![] })
    }

    /// Evaluates the operand and folds its series into one state per group, sorted by labels.
    pub(super) fn fold_groups(
        &mut self,
        spec: &PartialSpec,
        expr: &Expr,
        grid: EvalGrid,
    ) -> Result<Vec<GroupState>> {
        let steps = grid.steps();
        let columns = self.eval_operand(spec, expr, grid)?;
        if let AggregateParam::Label(label) = &spec.param {
            let groups = self.count_values(spec, label, columns)?;
            self.charge_cells(groups.len(), steps)?;
            return Ok(groups.into_iter().map(|group| group.into_state(spec, steps)).collect());
        }
        let mut groups = GroupMap::default();
        for column in columns {
            self.check_cancelled()?;
            self.fold_column(spec, column, steps, &mut groups);
            self.check_cells(groups.len(), steps)?;
        }
        let mut groups: Vec<GroupState> = groups.into_values().collect();
        groups.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
        retain_selected_series(spec, &mut groups, steps);
        Ok(groups)
    }

    fn fold_column(&mut self, spec: &PartialSpec, column: SeriesColumn, steps: usize, groups: &mut GroupMap) {
        let labels = group_labels(&column.labels, &spec.grouping);
        let group =
            groups.entry(labels).or_insert_with_key(|labels| GroupState::new(labels.clone(), spec.op, steps));
        if let StepStates::Series(series) = &mut group.steps {
            let is_ranking = matches!(spec.op, AggregateOp::Topk | AggregateOp::Bottomk);
            if is_ranking && !column.histograms.is_empty() {
                self.annotations.info_histogram_ignored(spec.pos, spec.op.as_str());
            }
            let histograms = if is_ranking { vec![] } else { column.histograms };
            series.push(SeriesColumn { histograms, ..column });
            return;
        }
        group.drop_name |= column.drop_name;
        group.steps.fold_floats(spec.op, &column.floats);
        for (step, histogram) in &column.histograms {
            if group.steps.fold_histogram(spec.op, *step as usize, histogram) {
                group.record_histogram_name(column.labels.name());
            } else {
                self.annotations.info_histogram_ignored(spec.expr_pos, spec.op.as_str());
            }
        }
    }

    /// Validates the parameter as Prometheus does. Returns `false` if the result is empty for any input.
    fn check_param(&mut self, spec: &PartialSpec, steps: usize) -> Result<bool> {
        let values = match &spec.param {
            AggregateParam::None => return Ok(true),
            AggregateParam::Label(label) if label.is_empty() => {
                return Err(EvalError::Execution(format!(
                    "invalid label name {}",
                    tricord_model::text::quote_string(label)
                )));
            }
            AggregateParam::Label(_) => return Ok(true),
            other => other.values(steps),
        };
        let has_nan = values.iter().any(|value| value.is_nan());
        let max = values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        let min = values.iter().copied().fold(f64::INFINITY, f64::min);
        let fail = |text: String| Err(EvalError::Execution(text));
        match spec.op {
            AggregateOp::Topk | AggregateOp::Bottomk | AggregateOp::Limitk => {
                if has_nan {
                    return fail("Parameter value is NaN".to_owned());
                }
                if max < 1.0 {
                    return Ok(false);
                }
                if min <= i64::MIN as f64 {
                    return fail(format!(
                        "Scalar value {} underflows int64",
                        tricord_model::text::float_g(min)
                    ));
                }
                if max >= i64::MAX as f64 {
                    return fail(format!(
                        "Scalar value {} overflows int64",
                        tricord_model::text::float_g(max)
                    ));
                }
            }
            AggregateOp::LimitRatio => {
                if has_nan {
                    return fail("Ratio value is NaN".to_owned());
                }
                if max == 0.0 && min == 0.0 {
                    return Ok(false);
                }
                if max > 1.0 {
                    self.annotations.warn_invalid_ratio(spec.param_pos, max, 1.0);
                }
                if min < -1.0 {
                    self.annotations.warn_invalid_ratio(spec.param_pos, min, -1.0);
                }
            }
            AggregateOp::Quantile => {
                if has_nan {
                    self.annotations.warn_invalid_quantile(spec.param_pos, f64::NAN);
                }
                if max > 1.0 {
                    self.annotations.warn_invalid_quantile(spec.param_pos, max);
                }
                if min < 0.0 {
                    self.annotations.warn_invalid_quantile(spec.param_pos, min);
                }
            }
            _ => {}
        }
        Ok(true)
    }
}

/// Returns whether the operator can fold series in any order without affecting the result.
fn is_order_independent(op: AggregateOp) -> bool {
    use AggregateOp as Op;
    matches!(op, Op::Sum | Op::Avg | Op::Count | Op::Min | Op::Max | Op::Group | Op::Stddev | Op::Stdvar)
}

/// Returns whether `expr` is an instant selector or a function over one range selector, possibly combined with a number.
fn is_single_read(expr: &Expr) -> bool {
    match &expr.without_parens().kind {
        ExprKind::VectorSelector(_) => true,
        ExprKind::Binary(binary) => {
            matches!(binary.rhs.kind, ExprKind::Number(_)) && is_single_read(&binary.lhs)
        }
        ExprKind::Call(call) => {
            let is_range = |arg: &Expr| matches!(arg.without_parens().kind, ExprKind::MatrixSelector(_));
            call.args.iter().any(is_range) && expr.selectors().len() == 1
        }
        _ => false,
    }
}
