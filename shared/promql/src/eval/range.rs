//! Evaluates range functions. A window slides over the samples of each series, and a kernel computes one
//! value per step from it.

use std::sync::Arc;

use tricord_model::downsampling::DownsamplingInfo;
use tricord_model::{FloatHistogram, Labels, Sample, SampleValue, SeriesPoints};
use tricord_series::histogram::sample_weight;

use super::downsampled::{DownsampledCursor, is_inside_interval};
use super::metric_schema::drop_metric_schema;
use super::sample_stats::OuterSteps;
use super::selector::{TimeModifiers, remove_stale_markers};
use super::{EvalError, Evaluator, Result, merge_same_labels};
use crate::ast::{Call, Expr, ExprKind, MatrixSelector, Pos, RangeMode};
use crate::downsampling::is_counter_name;
use crate::eval::duration::{resolve_at_ms, resolve_duration_ms};
use crate::functions::Function;
use crate::kernels::rate_columns::{RateColumns, RateKind};
use crate::kernels::sliding::SlidingState;
use crate::kernels::{self, KernelContext, SampleWindow, WindowValue, extended};
use crate::seasonal::is_seasonal;
use crate::value::{ABSENT, EvalGrid, QueryValue, SeriesColumn, is_absent};

/// Samples of one type in columnar form, sorted by timestamp.
#[derive(Clone, Debug)]
pub(super) struct SampleColumns<T> {
    pub(super) t_ms: Vec<i64>,
    pub(super) values: Vec<T>,
    /// Either empty or one start timestamp per sample.
    pub(super) start_ms: Vec<i64>,
}

impl<T> Default for SampleColumns<T> {
    fn default() -> Self {
        Self { t_ms: vec![], values: vec![], start_ms: vec![] }
    }
}

/// The input series of a range function. Floats and histograms are stored separately, and stale markers are
/// removed.
#[derive(Clone, Debug)]
pub(super) struct RangeSeries {
    pub(super) labels: Labels,
    pub(super) drop_name: bool,
    pub(super) floats: SampleColumns<f64>,
    pub(super) histograms: SampleColumns<Arc<FloatHistogram>>,
    pub(super) downsampling: Option<Box<DownsamplingInfo>>,
}

impl RangeSeries {
    pub(super) fn new(labels: Labels, points: SeriesPoints) -> Self {
        let mut points = remove_stale_markers(points);
        let mut series = Self {
            labels,
            drop_name: false,
            floats: SampleColumns::default(),
            histograms: SampleColumns::default(),
            downsampling: points.downsampling.take(),
        };
        if points.histograms.is_empty() {
            series.floats =
                SampleColumns { t_ms: points.t_ms, values: points.floats, start_ms: points.start_ms };
            return series;
        }
        let has_start_times = !points.start_ms.is_empty();
        for sample in points.iter() {
            match sample.value {
                SampleValue::Float(value) => {
                    push_sample(&mut series.floats, sample.t_ms, value, sample.start_ms, has_start_times)
                }
                SampleValue::Histogram(h) => {
                    push_sample(&mut series.histograms, sample.t_ms, h, sample.start_ms, has_start_times)
                }
            }
        }
        series
    }

    /// Returns the number of samples that the series counts toward the limit.
    pub(super) fn sample_count(&self) -> u64 {
        let histograms = self.histograms.values.iter().map(|histogram| sample_weight(histogram));
        self.floats.t_ms.len() as u64 + histograms.sum::<u64>()
    }

    /// Returns all samples in timestamp order.
    pub(super) fn into_points(self) -> SeriesPoints {
        let mut samples: Vec<Sample> =
            Vec::with_capacity(self.floats.t_ms.len() + self.histograms.t_ms.len());
        for (t_ms, value) in self.floats.t_ms.iter().zip(self.floats.values) {
            samples.push(Sample::float(*t_ms, value));
        }
        for (t_ms, histogram) in self.histograms.t_ms.iter().zip(self.histograms.values) {
            samples.push(Sample { t_ms: *t_ms, start_ms: 0, value: SampleValue::Histogram(histogram) });
        }
        samples.sort_by_key(|sample| sample.t_ms);
        samples.into_iter().collect()
    }
}

fn push_sample<T>(columns: &mut SampleColumns<T>, t_ms: i64, value: T, start_ms: i64, has_start_times: bool) {
    columns.t_ms.push(t_ms);
    columns.values.push(value);
    if has_start_times {
        columns.start_ms.push(start_ms);
    }
}

/// The resolved range, time modifiers and mode of a range argument.
#[derive(Clone, Copy, Debug)]
pub(super) struct RangeSpec {
    time_modifiers: TimeModifiers,
    range_ms: i64,
    pub(super) mode: RangeMode,
    lookback_ms: i64,
}

impl RangeSpec {
    /// Returns the same range, moved `shift_ms` into the past.
    pub(super) fn shift_back(self, shift_ms: i64) -> Self {
        let offset_ms = self.time_modifiers.offset_ms.saturating_add(shift_ms);
        Self { time_modifiers: TimeModifiers { offset_ms, ..self.time_modifiers }, ..self }
    }

    /// Returns the time range of the window at `step`, with an exclusive start and an inclusive end. The
    /// `anchored` and `smoothed` modes extend it by the lookback delta.
    #[inline]
    pub(super) fn bounds(&self, grid: EvalGrid, step: usize) -> (i64, i64) {
        let end = self.time_modifiers.time(grid, step);
        let start = end.saturating_sub(self.range_ms);
        match self.mode {
            RangeMode::Default => (start, end),
            RangeMode::Anchored => (start.saturating_sub(self.lookback_ms), end),
            RangeMode::Smoothed => {
                (start.saturating_sub(self.lookback_ms), end.saturating_add(self.lookback_ms))
            }
        }
    }
}

/// Buffers that are reused across series.
#[derive(Default)]
struct ScratchBuffers {
    floats: Vec<f64>,
    rates: Option<RateColumns>,
}

/// The index range of the current window in a [`SampleColumns`]. It only moves forward.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WindowBounds {
    pub(super) from: usize,
    pub(super) to: usize,
}

impl WindowBounds {
    #[inline]
    pub(super) fn advance(&mut self, t_ms: &[i64], after: i64, until: i64) {
        while self.to < t_ms.len() && t_ms[self.to] <= until {
            self.to += 1;
        }
        while self.from < self.to && t_ms[self.from] <= after {
            self.from += 1;
        }
    }

    #[inline]
    pub(super) fn slice<'a, T>(&self, values: &'a [T]) -> &'a [T] {
        if values.is_empty() { values } else { &values[self.from..self.to] }
    }
}

#[inline]
pub(super) fn slice_window<'a>(
    series: &'a RangeSeries,
    floats: WindowBounds,
    histograms: WindowBounds,
) -> SampleWindow<'a> {
    SampleWindow {
        t_ms: floats.slice(&series.floats.t_ms),
        floats: floats.slice(&series.floats.values),
        start_ms: floats.slice(&series.floats.start_ms),
        histogram_t_ms: histograms.slice(&series.histograms.t_ms),
        histograms: histograms.slice(&series.histograms.values),
        histogram_start_ms: histograms.slice(&series.histograms.start_ms),
    }
}

fn full_window(series: &RangeSeries) -> SampleWindow<'_> {
    let full_bounds = |len| WindowBounds { from: 0, to: len };
    slice_window(series, full_bounds(series.floats.t_ms.len()), full_bounds(series.histograms.t_ms.len()))
}

impl Evaluator<'_> {
    pub(super) fn range_spec(&self, matrix: &MatrixSelector) -> Result<RangeSpec> {
        Ok(RangeSpec {
            time_modifiers: self.resolve_time_modifiers(&matrix.selector)?,
            range_ms: resolve_duration_ms(&matrix.range, false, self.options)?,
            mode: matrix.selector.mode,
            lookback_ms: self.options.lookback_ms,
        })
    }

    fn select_range_series(
        &mut self,
        matrix: &MatrixSelector,
        spec: RangeSpec,
        grid: EvalGrid,
    ) -> Result<Vec<RangeSeries>> {
        let (after, _) = spec.bounds(grid, 0);
        let (_, until) = spec.bounds(grid, grid.steps().saturating_sub(1));
        let series = self.select_with_tags(&matrix.selector.matchers, after, until)?;
        Ok(series.into_iter().map(|(labels, points)| RangeSeries::new(labels, points)).collect())
    }

    /// Evaluates a range selector at the root of an instant query.
    pub(super) fn eval_matrix_selector(
        &mut self,
        matrix: &MatrixSelector,
        grid: EvalGrid,
    ) -> Result<QueryValue> {
        let spec = self.range_spec(matrix)?;
        let mut out = Vec::new();
        let end = spec.time_modifiers.time(grid, 0);
        let (after, until) = spec.bounds(grid, 0);
        for (labels, mut points) in self.select_with_tags(&matrix.selector.matchers, after, until)? {
            if points.downsampling.is_some() {
                points.retain_range(after.saturating_add(1), until);
            }
            let mut series = RangeSeries::new(labels, points);
            let Some(labels) = self.tagged_labels(&series.labels, &matrix.selector, end) else { continue };
            if spec.mode != RangeMode::Default {
                let mode = if spec.mode == RangeMode::Anchored { "anchored" } else { "smoothed" };
                if !series.histograms.t_ms.is_empty() {
                    let text = format!("{mode} modifier is not supported with histograms");
                    return Err(EvalError::Execution(text));
                }
                let start = end.saturating_sub(spec.range_ms);
                let floats = &series.floats;
                let smoothed = spec.mode == RangeMode::Smoothed;
                let (t_ms, values) =
                    extended::extend_to_boundaries(&floats.t_ms, &floats.values, start, end, smoothed);
                series.floats = SampleColumns { t_ms, values, start_ms: vec![] };
            }
            let points = series.into_points();
            if !points.is_empty() {
                out.push((labels, points));
            }
        }
        if self.options.tags.is_some() {
            out.sort_by(|(a, _), (b, _)| a.cmp(b));
        }
        Ok(QueryValue::Matrix(out))
    }

    /// Evaluates a function whose argument at `range_index` is a range vector.
    pub(super) fn eval_range_call(
        &mut self,
        call: &Call,
        range_index: usize,
        pos: Pos,
        grid: EvalGrid,
    ) -> Result<QueryValue> {
        if is_seasonal(call.func) {
            return self.eval_seasonal_call(call, grid);
        }
        let mut scalars = Vec::new();
        for (i, arg) in call.args.iter().enumerate() {
            if i != range_index {
                scalars.push(self.eval_scalar(arg, grid)?);
            }
        }
        let arg = call.args[range_index].without_parens();
        let (spec, series) = self.read_range_arg(call, arg, grid)?;
        if self.sample_counter.is_enabled() {
            let is_selector = matches!(arg.kind, ExprKind::MatrixSelector(_));
            series.iter().for_each(|series| self.count_window_samples(series, spec, grid, is_selector));
        }
        if call.func == Function::AbsentOverTime {
            self.warn_if_downsampled(call.func, series.iter());
            let is_selected = |labels: &Labels, time_ms: i64| match &arg.kind {
                ExprKind::MatrixSelector(matrix) if self.options.tags.is_some() => {
                    self.tagged_labels(labels, &matrix.selector, time_ms).is_some()
                }
                _ => true,
            };
            return Ok(QueryValue::Vector(absent_over_time(arg, &series, spec, grid, is_selected)));
        }
        self.charge_cells(series.len(), grid.steps())?;
        let mut columns = Vec::with_capacity(series.len());
        let mut scratch = ScratchBuffers::default();
        // Input samples count toward the limit until their series has been evaluated.
        self.charge_samples(series.iter().map(RangeSeries::sample_count).sum())?;
        for series in series {
            self.check_cancelled()?;
            let column =
                self.eval_range_series(call, arg, pos, &series, spec, grid, &scalars, &mut scratch)?;
            self.live_samples -= series.sample_count();
            if !column.is_empty() {
                self.charge_samples(super::limits::column_sample_count(&column))?;
                columns.push(column);
            }
        }
        if !self.options.delayed_name_removal {
            columns = merge_same_labels(columns)?;
        }
        Ok(QueryValue::Vector(columns))
    }

    /// Resolves a range selector or subquery argument and returns its range and series.
    pub(super) fn read_range_arg(
        &mut self,
        call: &Call,
        arg: &Expr,
        grid: EvalGrid,
    ) -> Result<(RangeSpec, Vec<RangeSeries>)> {
        match &arg.kind {
            ExprKind::MatrixSelector(matrix) => {
                let spec = self.range_spec(matrix)?;
                check_mode(call.func, spec.mode)?;
                let series = self.select_range_series(matrix, spec, grid)?;
                Ok((spec, series))
            }
            ExprKind::Subquery(subquery) => {
                let offset_ms = resolve_duration_ms(&subquery.offset, true, self.options)?;
                let spec = RangeSpec {
                    time_modifiers: TimeModifiers {
                        at_ms: resolve_at_ms(subquery.at, self.options),
                        offset_ms,
                    },
                    range_ms: resolve_duration_ms(&subquery.range, false, self.options)?,
                    mode: RangeMode::Default,
                    lookback_ms: self.options.lookback_ms,
                };
                let outer = OuterSteps {
                    grid,
                    offset_ms,
                    range_ms: spec.range_ms,
                    has_fixed_time: spec.time_modifiers.at_ms.is_some(),
                };
                let series = self.eval_subquery_series(subquery, outer)?;
                Ok((spec, series))
            }
            _ => Err(EvalError::BadData("expected a range vector".to_owned())),
        }
    }

    /// Records each step's sample statistics: the samples in its window, and how many of them are newer than
    /// the previous window.
    pub(super) fn count_window_samples(
        &mut self,
        series: &RangeSeries,
        spec: RangeSpec,
        grid: EvalGrid,
        is_selector: bool,
    ) {
        let (mut floats, mut histograms) = (WindowBounds::default(), WindowBounds::default());
        for step in 0..grid.steps() {
            let (after, until) = spec.bounds(grid, step);
            floats.advance(&series.floats.t_ms, after, until);
            histograms.advance(&series.histograms.t_ms, after, until);
            let window = slice_window(series, floats, histograms);
            let histogram_weight =
                |from: usize| window.histograms[from..].iter().map(|h| sample_weight(h)).sum::<u64>();
            let total = window.floats.len() as u64 + histogram_weight(0);
            let newly_read = match (is_selector, step) {
                (false, _) => 0,
                (true, 0) => total,
                (true, _) if spec.time_modifiers.at_ms.is_some() => 0,
                (true, _) => {
                    let previous_end = until.saturating_sub(grid.step_ms);
                    let first_new = |t_ms: &[i64]| t_ms.partition_point(|t| *t <= previous_end);
                    let floats = window.t_ms.len() - first_new(window.t_ms);
                    floats as u64 + histogram_weight(first_new(window.histogram_t_ms))
                }
            };
            self.sample_counter.record(step, total, newly_read);
        }
    }

    #[allow(clippy::too_many_arguments, reason = "evaluating one series needs all of these borrowed inputs")]
    fn eval_range_series(
        &mut self,
        call: &Call,
        arg: &Expr,
        pos: Pos,
        series: &RangeSeries,
        spec: RangeSpec,
        grid: EvalGrid,
        scalars: &[Vec<f64>],
        scratch: &mut ScratchBuffers,
    ) -> Result<SeriesColumn> {
        let steps = grid.steps();
        let keeps_name = matches!(call.func, Function::LastOverTime | Function::FirstOverTime);
        let drop_name = !keeps_name || series.drop_name;
        let labels = if drop_name && !self.options.delayed_name_removal {
            drop_metric_schema(&series.labels)
        } else {
            series.labels.clone()
        };
        let name = series.labels.name();
        let rate_kind = RateKind::from_function(call.func, spec.range_ms).filter(|_| {
            let uses_start_times = self.options.start_timestamps && !series.floats.start_ms.is_empty();
            let has_raw_floats = series.histograms.t_ms.is_empty() && series.downsampling.is_none();
            spec.mode == RangeMode::Default && has_raw_floats && !uses_start_times
        });
        if let Some(rate_kind) = rate_kind {
            let windows = || (0..steps).map(|step| spec.bounds(grid, step)).collect();
            let rates = scratch.rates.get_or_insert_with(|| RateColumns::new(rate_kind, windows()));
            let floats = rates.compute(&series.floats.t_ms, &series.floats.values);
            let column = SeriesColumn { labels, drop_name, floats, histograms: vec![] };
            self.annotate_non_counter(call.func, name, arg.pos, &column);
            return Ok(column);
        }
        let mut column = SeriesColumn { labels, drop_name, floats: vec![ABSENT; steps], histograms: vec![] };
        let (mut floats, mut histograms) = (WindowBounds::default(), WindowBounds::default());
        let all_samples = full_window(series);
        let mut downsampled = series.downsampling.as_deref().map(|info| DownsampledCursor::new(series, info));
        // Sliding state has no benefit if there is only one window, and needs raw samples.
        let (mut sliding, mut sliding_initialized) = (None, steps == 1 || downsampled.is_some());
        for step in 0..steps {
            let (after, until) = spec.bounds(grid, step);
            floats.advance(&series.floats.t_ms, after, until);
            histograms.advance(&series.histograms.t_ms, after, until);
            let window = slice_window(series, floats, histograms);
            if window.is_empty() && downsampled.is_none() {
                continue;
            }
            let end_ms = spec.time_modifiers.time(grid, step);
            let mut context = KernelContext {
                function: call.func,
                start_ms: end_ms.saturating_sub(spec.range_ms),
                end_ms,
                range_ms: spec.range_ms,
                eval_ms: grid.time(step),
                mode: spec.mode,
                params: [scalar_param(scalars, 0, step), scalar_param(scalars, 1, step)],
                start_timestamps: self.options.start_timestamps,
                name,
                pos: arg.pos,
                first_arg_pos: call.args[0].pos,
                args_pos: args_pos(call, pos),
                annotations: &mut self.annotations,
                scratch: &mut scratch.floats,
            };
            if !sliding_initialized {
                sliding = SlidingState::new(&context, &all_samples);
                sliding_initialized = true;
            }
            let value = match (&mut sliding, &mut downsampled) {
                (Some(sliding), _) => sliding.advance(&mut context, &window, floats.from, all_samples.floats),
                (None, None) => kernels::apply(&mut context, &window)?,
                (None, Some(cursor)) => cursor.evaluate(&mut context, floats, histograms)?,
            };
            match value {
                Some(WindowValue::Float(value)) => column.floats[step] = value,
                Some(WindowValue::Histogram(histogram)) => {
                    column.histograms.push((step as u32, Arc::new(histogram)))
                }
                Some(WindowValue::Shared(histogram)) => column.histograms.push((step as u32, histogram)),
                None => {}
            }
        }
        if downsampled.is_some_and(|cursor| cursor.is_approximate) {
            self.annotations.warn_approximate(call.func.as_str());
        }
        self.annotate_non_counter(call.func, name, arg.pos, &column);
        Ok(column)
    }

    fn annotate_non_counter(&mut self, function: Function, name: &str, pos: Pos, column: &SeriesColumn) {
        let expects_counter = matches!(function, Function::Rate | Function::Increase);
        if !expects_counter || name.is_empty() || is_counter_name(name) {
            return;
        }
        if column.floats.iter().any(|value| !crate::value::is_absent(*value)) {
            self.annotations.info_possible_non_counter(pos, name);
        }
    }
}

fn scalar_param(scalars: &[Vec<f64>], index: usize, step: usize) -> f64 {
    scalars.get(index).and_then(|values| values.get(step)).copied().unwrap_or(f64::NAN)
}

fn args_pos(call: &Call, pos: Pos) -> Pos {
    match (call.args.first(), call.args.last()) {
        (Some(first), Some(last)) => Pos { start: first.pos.start, end: last.pos.end },
        _ => pos,
    }
}

pub(super) fn check_mode(function: Function, mode: RangeMode) -> Result<()> {
    let (modifier, allowed): (_, &[&str]) = match mode {
        RangeMode::Default => return Ok(()),
        RangeMode::Anchored => ("anchored", &["changes", "delta", "increase", "rate", "resets"]),
        RangeMode::Smoothed => ("smoothed", &["delta", "increase", "rate"]),
    };
    if allowed.contains(&function.as_str()) {
        return Ok(());
    }
    let (list, function) = (allowed.join(", "), function.as_str());
    Err(EvalError::Execution(format!(
        "{modifier} modifier can only be used with: {list} - not with {function}"
    )))
}

/// Returns a series with the value 1 at each step where no input series has a sample in the window.
/// `is_selected` returns whether a series satisfies the tag matchers at a time.
fn absent_over_time(
    arg: &Expr,
    series: &[RangeSeries],
    spec: RangeSpec,
    grid: EvalGrid,
    is_selected: impl Fn(&Labels, i64) -> bool,
) -> Vec<SeriesColumn> {
    let mut floats = vec![1.0; grid.steps()];
    for series in series {
        let (mut float_bounds, mut histogram_bounds) = (WindowBounds::default(), WindowBounds::default());
        for (step, value) in floats.iter_mut().enumerate() {
            let (after, until) = spec.bounds(grid, step);
            float_bounds.advance(&series.floats.t_ms, after, until);
            histogram_bounds.advance(&series.histograms.t_ms, after, until);
            if !is_absent(*value)
                && (!slice_window(series, float_bounds, histogram_bounds).is_empty()
                    || is_inside_interval(series, until))
                && is_selected(&series.labels, spec.time_modifiers.time(grid, step))
            {
                *value = ABSENT;
            }
        }
    }
    let column = SeriesColumn {
        labels: super::relabel::labels_for_absent(arg),
        drop_name: true,
        floats,
        histograms: vec![],
    };
    if column.is_empty() { vec![] } else { vec![column] }
}
