//! `changes` and `resets`: count the value changes or counter resets in a window.

use std::sync::Arc;

use tricord_model::FloatHistogram;
use tricord_series::histogram;

use super::rate::is_start_time_reset;
use super::{KernelContext, SampleWindow, WindowValue};
use crate::ast::RangeMode;

enum SampleValue<'a> {
    Float(f64),
    Histogram(&'a Arc<FloatHistogram>),
}

struct WindowSample<'a> {
    t_ms: i64,
    start_ms: i64,
    value: SampleValue<'a>,
}

/// Iterates over the floats and histograms of a window in timestamp order.
struct MergedSamples<'a> {
    window: &'a SampleWindow<'a>,
    float_index: usize,
    histogram_index: usize,
}

impl<'a> Iterator for MergedSamples<'a> {
    type Item = WindowSample<'a>;

    fn next(&mut self) -> Option<WindowSample<'a>> {
        let w = self.window;
        let (float_t_ms, histogram_t_ms) =
            (w.t_ms.get(self.float_index), w.histogram_t_ms.get(self.histogram_index));
        if float_t_ms.is_some_and(|t| histogram_t_ms.is_none_or(|other| t <= other)) {
            let index = self.float_index;
            self.float_index += 1;
            let start_ms = w.start_ms.get(index).copied().unwrap_or(0);
            return Some(WindowSample {
                t_ms: w.t_ms[index],
                start_ms,
                value: SampleValue::Float(w.floats[index]),
            });
        }
        let index = self.histogram_index;
        let t_ms = *histogram_t_ms?;
        self.histogram_index += 1;
        let start_ms = w.histogram_start_ms.get(index).copied().unwrap_or(0);
        Some(WindowSample { t_ms, start_ms, value: SampleValue::Histogram(&w.histograms[index]) })
    }
}

/// Returns the samples to compare. With `anchored`, they begin with the last sample at or before the start of
/// the range, and the result is `None` if no sample follows it.
fn samples_in_range<'a>(
    context: &KernelContext<'_>,
    window: &'a SampleWindow<'a>,
) -> Option<MergedSamples<'a>> {
    if context.mode != RangeMode::Anchored {
        return Some(MergedSamples { window, float_index: 0, histogram_index: 0 });
    }
    let float_index = window.t_ms.partition_point(|t| *t <= context.start_ms);
    let histogram_index = window.histogram_t_ms.partition_point(|t| *t <= context.start_ms);
    if float_index >= window.t_ms.len() && histogram_index >= window.histogram_t_ms.len() {
        return None;
    }
    let previous_time = |times: &[i64], next: usize| next.checked_sub(1).map(|index| times[index]);
    let (last_float, last_histogram) =
        (previous_time(window.t_ms, float_index), previous_time(window.histogram_t_ms, histogram_index));
    Some(match (last_float, last_histogram) {
        (None, None) => MergedSamples { window, float_index: 0, histogram_index: 0 },
        (Some(f), h) if h.is_none_or(|h| f >= h) => {
            MergedSamples { window, float_index: float_index - 1, histogram_index }
        }
        (_, _) => MergedSamples { window, float_index, histogram_index: histogram_index - 1 },
    })
}

fn count_transitions(
    samples: MergedSamples<'_>,
    should_count: impl Fn(&WindowSample<'_>, &WindowSample<'_>) -> bool,
) -> Option<WindowValue> {
    let mut total = 0u64;
    let mut previous: Option<WindowSample<'_>> = None;
    for sample in samples {
        if previous.as_ref().is_some_and(|previous| should_count(previous, &sample)) {
            total += 1;
        }
        previous = Some(sample);
    }
    Some(WindowValue::Float(total as f64))
}

pub(crate) fn resets(context: &KernelContext<'_>, window: &SampleWindow<'_>) -> Option<WindowValue> {
    let use_start_times = context.start_timestamps;
    count_transitions(samples_in_range(context, window)?, |previous, current| {
        let reset_by_start = || {
            use_start_times
                && is_start_time_reset(previous.start_ms, previous.t_ms, current.start_ms, current.t_ms)
        };
        match (&previous.value, &current.value) {
            (SampleValue::Float(a), SampleValue::Float(b)) => b < a || reset_by_start(),
            (SampleValue::Histogram(a), SampleValue::Histogram(b)) => {
                reset_by_start() || histogram::detect_reset(b, a)
            }
            _ => true,
        }
    })
}

pub(crate) fn changes(context: &KernelContext<'_>, window: &SampleWindow<'_>) -> Option<WindowValue> {
    count_transitions(samples_in_range(context, window)?, |previous, current| {
        match (&previous.value, &current.value) {
            (SampleValue::Float(a), SampleValue::Float(b)) => a != b && !(a.is_nan() && b.is_nan()),
            (SampleValue::Histogram(a), SampleValue::Histogram(b)) => !histogram::equals(a, b),
            _ => true,
        }
    })
}
