//! Dispatches function calls, and implements the functions that are too small for a module of their own.

use super::duration::{go_max, go_min, step_seconds};
use super::metric_schema::drop_name;
use super::relabel::labels_for_absent;
use super::selector::SampleField;
use super::{EvalError, Evaluator, Result, merge_same_labels};
use crate::ast::{Call, Expr, ExprKind, Pos};
use crate::functions::Function;
use crate::kernels::math::elementwise_kernel;
use crate::value::{ABSENT, EvalGrid, QueryValue, SeriesColumn, is_absent};
use tricord_model::{FloatHistogram, Labels, METRIC_NAME};
use tricord_series::{RankOrder, histogram};

impl Evaluator<'_> {
    pub(super) fn eval_call(&mut self, call: &Call, pos: Pos, grid: EvalGrid) -> Result<QueryValue> {
        use Function as F;
        let is_range = |arg: &Expr| {
            matches!(arg.without_parens().kind, ExprKind::MatrixSelector(_) | ExprKind::Subquery(_))
        };
        if let Some(range_index) = call.args.iter().position(is_range) {
            let value = self.eval_range_call(call, range_index, pos, grid)?;
            return self.join_tags_to_range_call(value, call, range_index, grid);
        }
        let is_sort = matches!(call.func, F::Sort | F::SortDesc | F::SortByLabel | F::SortByLabelDesc);
        if is_sort && self.options.query.start_ms != self.options.query.end_ms {
            self.annotations.warn_sort_in_range_query(pos);
        }
        match call.func {
            F::LabelReplace => self.eval_label_replace(call, grid),
            F::LabelJoin => self.eval_label_join(call, grid),
            F::Info => self.eval_info(call, grid),
            F::SortByLabel | F::SortByLabelDesc => self.eval_sort_by_label(call, grid),
            F::Sort | F::SortDesc => self.eval_sort(call, grid),
            F::HistogramQuantile | F::HistogramQuantiles | F::HistogramFraction => {
                self.eval_histogram_function(call, grid)
            }
            F::HistogramCount
            | F::HistogramSum
            | F::HistogramAvg
            | F::HistogramStddev
            | F::HistogramStdvar => self.eval_histogram_stat(call, grid),
            F::Timestamp | F::StartTimestamp => self.eval_timestamp(call, grid),
            F::Absent => self.eval_absent(call, grid),
            F::Clamp | F::ClampMin | F::ClampMax => self.eval_clamp(call, grid),
            F::Round => self.eval_round(call, grid),
            F::Vector => {
                let floats = self.eval_scalar(&call.args[0], grid)?;
                let column =
                    SeriesColumn { labels: Labels::empty(), drop_name: false, floats, histograms: vec![] };
                Ok(QueryValue::Vector(if column.is_empty() { vec![] } else { vec![column] }))
            }
            _ => match elementwise_kernel(call.func) {
                Some(function) => self.eval_elementwise(call, grid, function),
                None => self.eval_scalar_call(call, grid),
            },
        }
    }

    fn eval_scalar_call(&mut self, call: &Call, grid: EvalGrid) -> Result<QueryValue> {
        use Function as F;
        let query = self.options.query;
        let constant = |value: f64| Ok(QueryValue::Scalar(vec![value; grid.steps()]));
        match call.func {
            F::Time => {
                let seconds = (0..grid.steps()).map(|step| grid.time(step) as f64 / 1000.0);
                Ok(QueryValue::Scalar(seconds.collect()))
            }
            F::Pi => constant(std::f64::consts::PI),
            F::Start => constant(query.start_ms as f64 / 1000.0),
            F::End => constant(query.end_ms as f64 / 1000.0),
            F::Range => constant((query.end_ms - query.start_ms) as f64 / 1000.0),
            F::Step => constant(step_seconds(query)),
            F::MaxOf | F::MinOf => {
                let (mut a, b) =
                    (self.eval_scalar(&call.args[0], grid)?, self.eval_scalar(&call.args[1], grid)?);
                let pick = if call.func == F::MaxOf { go_max } else { go_min };
                a.iter_mut().zip(b).for_each(|(a, b)| *a = pick(*a, b));
                Ok(QueryValue::Scalar(a))
            }
            F::Scalar => {
                let columns = self.eval_columns(&call.args[0], grid)?;
                let single_value = |step: usize| {
                    let mut values =
                        columns.iter().map(|column| column.floats[step]).filter(|value| !is_absent(*value));
                    values.next().filter(|_| values.next().is_none()).unwrap_or(f64::NAN)
                };
                Ok(QueryValue::Scalar((0..grid.steps()).map(single_value).collect()))
            }
            other => Err(EvalError::BadData(format!("unknown function with name {:?}", other.as_str()))),
        }
    }

    /// Evaluates `arg` and applies `function` to every float. Histograms are dropped.
    fn map_floats(
        &mut self,
        arg: &Expr,
        grid: EvalGrid,
        function: impl Fn(usize, f64) -> f64,
    ) -> Result<QueryValue> {
        let mut columns = self.eval_columns(arg, grid)?;
        for column in &mut columns {
            for (step, value) in column.floats.iter_mut().enumerate().filter(|(_, value)| !is_absent(**value))
            {
                *value = function(step, *value);
            }
            column.histograms.clear();
            drop_name(column, self.options.delayed_name_removal);
        }
        columns.retain(|column| !column.is_empty());
        self.merge_duplicates(columns)
    }

    /// Merges series whose label sets became identical when their metric names were removed. Does nothing if
    /// name removal is delayed.
    fn merge_duplicates(&self, columns: Vec<SeriesColumn>) -> Result<QueryValue> {
        let columns = if self.options.delayed_name_removal { columns } else { merge_same_labels(columns)? };
        Ok(QueryValue::Vector(columns))
    }

    fn eval_elementwise(
        &mut self,
        call: &Call,
        grid: EvalGrid,
        function: fn(f64) -> f64,
    ) -> Result<QueryValue> {
        match call.args.first() {
            Some(arg) => self.map_floats(arg, grid, |_, value| function(value)),
            // Date functions without an argument use the evaluation time.
            None => {
                let floats =
                    (0..grid.steps()).map(|step| function((grid.time(step) / 1000) as f64)).collect();
                let column =
                    SeriesColumn { labels: Labels::empty(), drop_name: false, floats, histograms: vec![] };
                Ok(QueryValue::Vector(vec![column]))
            }
        }
    }

    fn eval_clamp(&mut self, call: &Call, grid: EvalGrid) -> Result<QueryValue> {
        let mut bounds = Vec::new();
        for arg in &call.args[1..] {
            bounds.push(self.eval_scalar(arg, grid)?);
        }
        let bound = |index: usize, step: usize| bounds[index][step];
        let limits = |step: usize| match call.func {
            Function::Clamp => (bound(0, step), bound(1, step)),
            Function::ClampMin => (bound(0, step), f64::INFINITY),
            _ => (f64::NEG_INFINITY, bound(0, step)),
        };
        let value = self.map_floats(&call.args[0], grid, |step, value| {
            let (min, max) = limits(step);
            if max < min { ABSENT } else { go_max(min, go_min(max, value)) }
        })?;
        Ok(match value {
            QueryValue::Vector(mut columns) => {
                columns.retain(|column| !column.is_empty());
                QueryValue::Vector(columns)
            }
            other => other,
        })
    }

    fn eval_round(&mut self, call: &Call, grid: EvalGrid) -> Result<QueryValue> {
        let nearest = match call.args.get(1) {
            Some(arg) => self.eval_scalar(arg, grid)?,
            None => vec![1.0; grid.steps()],
        };
        self.map_floats(&call.args[0], grid, |step, value| {
            // Compute with the inverse of `nearest`. A value such as 0.1 has no exact float representation,
            // but its inverse, 10, does.
            let inverse = 1.0 / nearest[step];
            (value * inverse + 0.5).floor() / inverse
        })
    }

    fn eval_sort(&mut self, call: &Call, grid: EvalGrid) -> Result<QueryValue> {
        let mut columns = self.eval_columns(&call.args[0], grid)?;
        columns.iter_mut().for_each(|column| column.histograms.clear());
        columns.retain(|column| !column.is_empty());
        if grid.steps() == 1 {
            let ranking = RankOrder { descending: call.func == Function::SortDesc, signed_zeros: true };
            columns.sort_by(|a, b| {
                ranking.compare(a.floats[0], b.floats[0]).then_with(|| a.labels.cmp(&b.labels))
            });
        }
        Ok(QueryValue::Vector(columns))
    }

    fn eval_absent(&mut self, call: &Call, grid: EvalGrid) -> Result<QueryValue> {
        let columns = self.eval_columns(&call.args[0], grid)?;
        let mut floats = vec![1.0; grid.steps()];
        for column in &columns {
            for (step, value) in floats.iter_mut().enumerate() {
                if !is_absent(column.floats[step]) {
                    *value = ABSENT;
                }
            }
            column.histograms.iter().for_each(|(step, _)| floats[*step as usize] = ABSENT);
        }
        let labels = labels_for_absent(&call.args[0]);
        let column = SeriesColumn { labels, drop_name: false, floats, histograms: vec![] };
        Ok(QueryValue::Vector(if column.is_empty() { vec![] } else { vec![column] }))
    }

    fn eval_timestamp(&mut self, call: &Call, grid: EvalGrid) -> Result<QueryValue> {
        let is_start_timestamp = call.func == Function::StartTimestamp;
        let arg = call.args[0].without_parens();
        let mut columns = match &arg.kind {
            // Only a selector has access to the timestamps of the stored samples.
            ExprKind::VectorSelector(selector) => {
                let field =
                    if is_start_timestamp { SampleField::StartTimestamp } else { SampleField::Timestamp };
                self.select_instant(selector, grid, field)?
            }
            _ => self.eval_columns(arg, grid)?,
        };
        let is_selector = matches!(arg.kind, ExprKind::VectorSelector(_));
        if is_start_timestamp && !(is_selector && self.options.start_timestamps) {
            return Ok(QueryValue::Vector(vec![]));
        }
        for column in &mut columns {
            if !is_selector {
                let histogram_steps: Vec<usize> =
                    column.histograms.iter().map(|(step, _)| *step as usize).collect();
                column.histograms.clear();
                for (step, value) in column.floats.iter_mut().enumerate() {
                    if !is_absent(*value) || histogram_steps.binary_search(&step).is_ok() {
                        *value = grid.time(step) as f64 / 1000.0;
                    }
                }
            }
            drop_name(column, self.options.delayed_name_removal);
        }
        self.merge_duplicates(columns)
    }

    fn eval_histogram_stat(&mut self, call: &Call, grid: EvalGrid) -> Result<QueryValue> {
        let statistic: fn(&FloatHistogram) -> f64 = match call.func {
            Function::HistogramCount => |h| h.count,
            Function::HistogramSum => |h| h.sum,
            Function::HistogramAvg => |h| h.sum / h.count,
            Function::HistogramStddev => |h| histogram::variance(h).sqrt(),
            _ => histogram::variance,
        };
        let mut columns = self.eval_columns(&call.args[0], grid)?;
        columns.retain(|column| !column.histograms.is_empty());
        for column in &mut columns {
            column.floats.fill(ABSENT);
            for (step, histogram) in std::mem::take(&mut column.histograms) {
                column.floats[step as usize] = statistic(&histogram);
            }
            // Like Prometheus, keep the type and unit labels here if the name is removed immediately.
            if self.options.delayed_name_removal {
                drop_name(column, true)
            } else {
                column.labels = column.labels.filtered(|name| name != METRIC_NAME);
                column.drop_name = true;
            }
        }
        self.merge_duplicates(columns)
    }
}
