//! `histogram_quantile`, `histogram_quantiles` and `histogram_fraction`, over classic and native histograms.

use std::cmp::Ordering;
use std::collections::HashMap;

use tricord_model::Labels;
use tricord_model::text::float_g;
use tricord_series::histogram::{self, NanWarning};

use super::metric_schema::drop_name;
use super::{Evaluator, Result, merge_same_labels, string_arg};
use crate::annotations::MonotonicityDetail;
use crate::ast::{Call, Pos};
use crate::functions::Function;
use crate::kernels::quantile::{ClassicBucket, bucket_fraction, bucket_quantile};
use crate::value::{ABSENT, EvalGrid, QueryValue, SeriesColumn, is_absent};

const BUCKET_LABEL: &str = "le";

/// The bucket series of one classic histogram. `buckets` holds each upper bound with the index of its column.
#[derive(Debug, Default)]
struct ClassicHistogram {
    labels: Labels,
    buckets: Vec<(f64, usize)>,
}

/// The input vector of a histogram function, grouped into classic and native histograms.
struct HistogramInput {
    columns: Vec<SeriesColumn>,
    classic: Vec<ClassicHistogram>,
    /// For each column with native histograms: its index in `columns`, and the index in `classic` of the
    /// classic histogram with the same labels, if there is one.
    native: Vec<(usize, Option<usize>)>,
}

impl HistogramInput {
    /// Replaces the contents of `buckets` with the buckets of `classic` at `step`.
    fn collect_buckets(&self, classic: &ClassicHistogram, step: usize, buckets: &mut Vec<ClassicBucket>) {
        let bucket = |(upper, index): &(f64, usize)| {
            let count = self.columns[*index].floats[step];
            (!is_absent(count)).then_some(ClassicBucket { upper: *upper, count })
        };
        buckets.clear();
        buckets.extend(classic.buckets.iter().filter_map(bucket));
    }
}

impl Evaluator<'_> {
    pub(super) fn eval_histogram_function(&mut self, call: &Call, grid: EvalGrid) -> Result<QueryValue> {
        let args = &call.args;
        let tasks: Vec<HistogramTask>;
        let vector_arg_index = match call.func {
            Function::HistogramQuantile => {
                let q = self.eval_scalar(&args[0], grid)?;
                tasks = vec![HistogramTask { pos: args[0].pos, kind: TaskKind::Quantile(q), label: None }];
                1
            }
            Function::HistogramQuantiles => {
                let label = string_arg(args.get(1))?.to_owned();
                let mut quantile_tasks = Vec::new();
                for arg in &args[2..] {
                    let q = self.eval_scalar(arg, grid)?;
                    quantile_tasks.push(HistogramTask {
                        pos: arg.pos,
                        kind: TaskKind::Quantile(q),
                        label: Some(label.clone()),
                    });
                }
                tasks = quantile_tasks;
                0
            }
            _ => {
                let (lower, upper) = (self.eval_scalar(&args[0], grid)?, self.eval_scalar(&args[1], grid)?);
                tasks = vec![HistogramTask {
                    pos: args[0].pos,
                    kind: TaskKind::Fraction(lower, upper),
                    label: None,
                }];
                2
            }
        };
        let columns = self.eval_columns(&args[vector_arg_index], grid)?;
        let histograms = self.collect_histograms(columns, args[vector_arg_index].pos, grid.steps());
        let mut out = Vec::new();
        for task in &tasks {
            if let TaskKind::Quantile(values) = &task.kind {
                for q in values.iter().filter(|q| q.is_nan() || !(0.0..=1.0).contains(*q)) {
                    self.annotations.warn_invalid_quantile(task.pos, *q);
                }
            }
            self.check_cancelled()?;
            self.eval_native_histograms(task, args[0].pos, &histograms, grid.steps(), &mut out);
            self.eval_classic_histograms(task, args[vector_arg_index].pos, &histograms, grid, &mut out);
        }
        out.retain(|column| !column.is_empty());
        let out = if self.options.delayed_name_removal { out } else { merge_same_labels(out)? };
        Ok(QueryValue::Vector(out))
    }

    fn collect_histograms(
        &mut self,
        mut columns: Vec<SeriesColumn>,
        pos: Pos,
        steps: usize,
    ) -> HistogramInput {
        let mut classic: Vec<ClassicHistogram> = Vec::new();
        let mut index_by_labels: HashMap<Labels, usize, foldhash::fast::RandomState> = HashMap::default();
        for (index, column) in columns.iter().enumerate() {
            if column.floats.iter().all(|value| is_absent(*value)) {
                continue;
            }
            let le = column.labels.get(BUCKET_LABEL).unwrap_or("");
            let Ok(upper) = le.parse::<f64>() else {
                let name = if self.options.delayed_name_removal { column.labels.name() } else { "" };
                self.annotations.warn_bad_bucket_label(pos, name, le);
                continue;
            };
            let labels = column.labels.filtered(|name| name != BUCKET_LABEL);
            let classic_index = *index_by_labels.entry(labels.clone()).or_insert(classic.len());
            if classic_index == classic.len() {
                classic.push(ClassicHistogram { labels, buckets: vec![] });
            }
            classic[classic_index].buckets.push((upper, index));
        }
        // The buckets are sorted again at each step, which is fast if they are already in order.
        for classic in
            classic.iter_mut().filter(|histogram| !histogram.buckets.iter().any(|(upper, _)| upper.is_nan()))
        {
            classic.buckets.sort_by(|a, b| a.0.partial_cmp(&b.0).unwrap_or(Ordering::Equal));
        }
        let native: Vec<(usize, Option<usize>)> = columns
            .iter()
            .enumerate()
            .filter(|(_, column)| !column.histograms.is_empty())
            .map(|(index, column)| (index, index_by_labels.get(&column.labels).copied()))
            .collect();
        for (native_index, classic_index) in &native {
            if let Some(classic_index) = classic_index {
                self.remove_conflicts(&mut columns, *native_index, &classic[*classic_index], pos, steps);
            }
        }
        HistogramInput { columns, classic, native }
    }

    /// Drops both histograms, with a warning, at each step where a native and a classic histogram have the
    /// same labels.
    fn remove_conflicts(
        &mut self,
        columns: &mut [SeriesColumn],
        native: usize,
        classic: &ClassicHistogram,
        pos: Pos,
        steps: usize,
    ) {
        for step in 0..steps {
            let has_buckets =
                classic.buckets.iter().any(|(_, index)| !is_absent(columns[*index].floats[step]));
            if !has_buckets || columns[native].histogram_at(step).is_none() {
                continue;
            }
            let name = if self.options.delayed_name_removal { columns[native].labels.name() } else { "" };
            self.annotations.warn_mixed_classic_native(pos, name);
            columns[native].histograms.retain(|(histogram_step, _)| *histogram_step as usize != step);
            classic.buckets.iter().for_each(|(_, index)| columns[*index].floats[step] = ABSENT);
        }
    }

    fn eval_native_histograms(
        &mut self,
        task: &HistogramTask,
        pos: Pos,
        input: &HistogramInput,
        steps: usize,
        out: &mut Vec<SeriesColumn>,
    ) {
        for (index, _) in &input.native {
            let source = &input.columns[*index];
            let mut column = self.new_result_column(&source.labels, steps);
            // As in Prometheus, annotations omit the metric name unless name removal is delayed.
            let name = if self.options.delayed_name_removal { source.labels.name() } else { "" };
            for (step, histogram) in &source.histograms {
                let step = *step as usize;
                let value = match &task.kind {
                    TaskKind::Quantile(q) => {
                        let (value, warning) = histogram::quantile(q[step], histogram);
                        match warning {
                            NanWarning::None => {}
                            NanWarning::NanResult => self.annotations.info_quantile_nan_result(pos, name),
                            NanWarning::Skew => self.annotations.info_quantile_nan_skew(pos, name),
                        }
                        value
                    }
                    TaskKind::Fraction(lower, upper) => {
                        let (value, has_nans) = histogram::fraction(lower[step], upper[step], histogram);
                        if has_nans {
                            self.annotations.info_fraction_nans(pos, name);
                        }
                        value
                    }
                };
                self.store_result(task, &mut column, step, value, out);
            }
            out.push(column);
        }
    }

    fn eval_classic_histograms(
        &mut self,
        task: &HistogramTask,
        pos: Pos,
        input: &HistogramInput,
        grid: EvalGrid,
        out: &mut Vec<SeriesColumn>,
    ) {
        let mut buckets = Vec::new();
        for classic in &input.classic {
            let mut column = self.new_result_column(&classic.labels, grid.steps());
            for step in 0..grid.steps() {
                input.collect_buckets(classic, step, &mut buckets);
                if buckets.is_empty() {
                    continue;
                }
                let value = match &task.kind {
                    TaskKind::Fraction(lower, upper) => {
                        bucket_fraction(lower[step], upper[step], &mut buckets)
                    }
                    TaskKind::Quantile(q) => {
                        let (value, fix) = bucket_quantile(q[step], &mut buckets);
                        if let Some(fix) = fix {
                            let name =
                                if self.options.delayed_name_removal { classic.labels.name() } else { "" };
                            let t_ms = grid.time(step);
                            let detail = MonotonicityDetail {
                                min_t_ms: t_ms,
                                max_t_ms: t_ms,
                                min_bucket: fix.min_bucket,
                                max_bucket: fix.max_bucket,
                                max_diff: fix.max_diff,
                                count: 1,
                            };
                            self.annotations.info_forced_monotonicity(pos, name, detail);
                        }
                        value
                    }
                };
                self.store_result(task, &mut column, step, value, out);
            }
            out.push(column);
        }
    }

    fn new_result_column(&self, labels: &Labels, steps: usize) -> SeriesColumn {
        let mut column = SeriesColumn {
            labels: labels.clone(),
            drop_name: true,
            floats: vec![ABSENT; steps],
            histograms: vec![],
        };
        drop_name(&mut column, self.options.delayed_name_removal);
        column
    }

    /// Stores a result in `column`. For `histogram_quantiles`, stores it instead in the column of `out` that
    /// has the quantile's label, because the quantile may differ between steps.
    fn store_result(
        &self,
        task: &HistogramTask,
        column: &mut SeriesColumn,
        step: usize,
        value: f64,
        out: &mut Vec<SeriesColumn>,
    ) {
        let (Some(label), TaskKind::Quantile(q)) = (&task.label, &task.kind) else {
            column.floats[step] = value;
            return;
        };
        let mut builder = column.labels.to_builder();
        builder.set(label, &quantile_label(q[step]));
        let labels = builder.finish();
        let mut target = SeriesColumn { labels, floats: vec![ABSENT; column.floats.len()], ..column.clone() };
        target.floats[step] = value;
        match out
            .iter_mut()
            .find(|existing| existing.labels == target.labels && is_absent(existing.floats[step]))
        {
            Some(existing) => existing.floats[step] = value,
            None => out.push(target),
        }
    }
}

/// A quantile or fraction to compute for each histogram.
struct HistogramTask {
    pos: Pos,
    kind: TaskKind,
    /// The label that holds the quantile in the results of `histogram_quantiles`.
    label: Option<String>,
}

enum TaskKind {
    Quantile(Vec<f64>),
    Fraction(Vec<f64>, Vec<f64>),
}

/// Formats a quantile as an OpenMetrics float, which always has a decimal point or an exponent.
fn quantile_label(q: f64) -> String {
    let text = float_g(q);
    if text.contains(['.', 'e', 'N', 'I']) { text } else { format!("{text}.0") }
}
