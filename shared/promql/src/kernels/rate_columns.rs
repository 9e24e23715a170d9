//! Columnar fast path for `rate`, `increase` and `delta` over float series.
//!
//! It first computes the difference between the last and first value of every window, and then multiplies
//! each by an extrapolation factor that depends only on timestamps. The results are bit-identical to those of
//! [`super::rate`].

use super::rate::{ExtrapolationSpan, is_reset};
use super::rate_layout::{LayoutCache, WindowLayout};
use crate::functions::Function;
use crate::value::ABSENT;

/// The number of steps that are checked together for a counter near zero. Smaller in tests, which have fewer
/// steps.
const CHUNK_STEPS: usize = if cfg!(test) { 8 } else { 64 };

/// The rate function to compute, and the length of its range.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RateKind {
    is_counter: bool,
    is_rate: bool,
    range_s: f64,
}

impl RateKind {
    /// Returns `None` unless `function` is `rate`, `increase` or `delta`.
    pub(crate) fn from_function(function: Function, range_ms: i64) -> Option<Self> {
        let (is_counter, is_rate) = match function {
            Function::Rate => (true, true),
            Function::Increase => (true, false),
            Function::Delta => (false, false),
            _ => return None,
        };
        Some(Self { is_counter, is_rate, range_s: range_ms as f64 / 1000.0 })
    }
}

/// Computes rates for many series over the same windows, reusing its buffers.
pub(crate) struct RateColumns {
    kind: RateKind,
    layouts: LayoutCache,
    /// The first value in each window of the current series.
    first: Vec<f64>,
    /// The last value minus the first value in each window, corrected for resets.
    difference: Vec<f64>,
    /// The index of the first sample after each counter reset.
    resets: Vec<u32>,
}

impl RateColumns {
    /// `windows` holds the `(start, end]` range of each step in milliseconds. Both starts and ends must be
    /// nondecreasing.
    pub(crate) fn new(kind: RateKind, windows: Vec<(i64, i64)>) -> Self {
        let (first, difference) = (vec![0.0; windows.len()], vec![0.0; windows.len()]);
        Self { kind, layouts: LayoutCache::new(kind, windows), first, difference, resets: Vec::new() }
    }

    /// Returns the result or [`ABSENT`] for each window. `t_ms` and `values` must have the same length.
    pub(crate) fn compute(&mut self, t_ms: &[i64], values: &[f64]) -> Vec<f64> {
        let Self { kind, layouts, first, difference, resets } = self;
        let layout = layouts.get_or_compute(t_ms);
        for ((first, difference), (from, last)) in
            first.iter_mut().zip(&mut *difference).zip(layout.sample_indexes())
        {
            // A series without samples still has an entry for every window, so the indexes may be out of
            // bounds.
            *first = values.get(from).copied().unwrap_or_default();
            *difference = values.get(last).copied().unwrap_or_default() - *first;
        }
        if kind.is_counter {
            find_resets(t_ms, values, resets);
            correct_for_resets(layout, values, resets, difference);
        }
        kind.extrapolate(layout, first, difference)
    }
}

fn find_resets(t_ms: &[i64], values: &[f64], resets: &mut Vec<u32>) {
    resets.clear();
    let has_decrease = values.iter().zip(values.iter().skip(1)).fold(false, |any, (a, b)| any | (b < a));
    if has_decrease {
        let indexes = (1..values.len()).filter(|i| is_reset(t_ms, values, &[], *i));
        resets.extend(indexes.map(|i| i as u32));
    }
}

/// Adds the value before each reset to the difference of every window that contains the samples on both sides
/// of the reset.
fn correct_for_resets(layout: &WindowLayout, values: &[f64], resets: &[u32], difference: &mut [f64]) {
    if resets.is_empty() {
        return;
    }
    let (mut first, mut end) = (0, 0);
    for (difference, (from, last)) in difference.iter_mut().zip(layout.sample_indexes()) {
        while resets.get(end).is_some_and(|i| *i as usize <= last) {
            end += 1;
        }
        while first < end && resets[first] as usize <= from {
            first += 1;
        }
        for i in &resets[first..end] {
            *difference += values[*i as usize - 1];
        }
    }
}

impl RateKind {
    #[inline(always)]
    pub(super) fn factor(self, span: ExtrapolationSpan, zero_ratio: Option<f64>) -> f64 {
        span.factor(self.range_s, self.is_rate, zero_ratio)
    }

    fn extrapolate(self, layout: &WindowLayout, first: &[f64], difference: &[f64]) -> Vec<f64> {
        let mut out: Vec<f64> =
            difference.iter().zip(&layout.factor).map(|(delta, factor)| delta * factor).collect();
        if self.is_counter {
            for (from, out) in (0..).step_by(CHUNK_STEPS).zip(out.chunks_mut(CHUNK_STEPS)) {
                self.clamp_extrapolation_at_zero(layout, from, first, difference, out);
            }
        }
        layout.absent_steps.iter().for_each(|i| out[*i as usize] = ABSENT);
        out
    }

    /// Recomputes the steps of the chunk starting at `from` where the counter would be extrapolated below
    /// zero.
    fn clamp_extrapolation_at_zero(
        self,
        layout: &WindowLayout,
        from: usize,
        first: &[f64],
        difference: &[f64],
        out: &mut [f64],
    ) {
        // Slices of equal length let the compiler remove the bounds checks.
        let len = out.len();
        let (first, difference) = (&first[from..][..len], &difference[from..][..len]);
        let (sampled_s, to_start_s) = (&layout.sampled_s[from..][..len], &layout.to_start_s[from..][..len]);
        // Most counters are far from zero, so run a cheap check first. The factor 4 is a safety margin for
        // rounding errors.
        let mut is_any_near = false;
        for i in 0..len {
            let is_near = first[i] * sampled_s[i] <= 4.0 * difference[i] * to_start_s[i];
            is_any_near |= is_near & (difference[i] > 0.0);
        }
        if !is_any_near {
            return;
        }
        let to_end_s = &layout.to_end_s[from..][..len];
        for i in 0..len {
            if difference[i] > 0.0 && first[i] >= 0.0 {
                let span = ExtrapolationSpan {
                    sampled_s: sampled_s[i],
                    to_start_s: to_start_s[i],
                    to_end_s: to_end_s[i],
                };
                out[i] = difference[i] * self.factor(span, Some(first[i] / difference[i]));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::annotations::AnnotationCollector;
    use crate::ast::{Pos, RangeMode};
    use crate::kernels::{KernelContext, SampleWindow, WindowValue, apply};

    /// Computes one window with the per-window kernel.
    fn reference_value(
        function: Function,
        range_ms: i64,
        (t_ms, values): (&[i64], &[f64]),
        (after, until): (i64, i64),
    ) -> f64 {
        let from = t_ms.partition_point(|t| *t <= after);
        let to = t_ms.partition_point(|t| *t <= until).max(from);
        if from == to {
            return ABSENT;
        }
        let context = &mut KernelContext {
            function,
            start_ms: after,
            end_ms: until,
            range_ms,
            eval_ms: until,
            mode: RangeMode::Default,
            params: [f64::NAN; 2],
            start_timestamps: false,
            name: "x",
            pos: Pos::default(),
            first_arg_pos: Pos::default(),
            args_pos: Pos::default(),
            annotations: &mut AnnotationCollector::default(),
            scratch: &mut vec![],
        };
        let window = SampleWindow {
            t_ms: &t_ms[from..to],
            floats: &values[from..to],
            start_ms: &[],
            histogram_t_ms: &[],
            histograms: &[],
            histogram_start_ms: &[],
        };
        match apply(context, &window).unwrap() {
            Some(WindowValue::Float(value)) => value,
            _ => ABSENT,
        }
    }

    fn any_value() -> impl Strategy<Value = f64> {
        prop_oneof![
            8 => (0u32..1000).prop_map(f64::from),
            2 => -1e9..1e9,
            1 => prop::num::f64::POSITIVE | prop::num::f64::NORMAL | prop::num::f64::SUBNORMAL,
            1 => Just(f64::NAN),
            1 => Just(f64::INFINITY),
            1 => Just(-0.0),
        ]
    }

    proptest! {
        #[test]
        fn matches_per_window_kernel_at_every_step(
            samples in prop::collection::vec((prop_oneof![4 => Just(15_000i64), 1 => 1i64..90_000], any_value()), 0..60),
            step_ms in 1i64..120_000,
            range_ms in 1i64..300_000,
            steps in 1usize..40,
            function in prop::sample::select(vec![Function::Rate, Function::Increase, Function::Delta]),
        ) {
            let mut now = 0;
            let (t_ms, values): (Vec<i64>, Vec<f64>) = samples
                .into_iter()
                .map(|(gap, value)| {
                    now += gap;
                    (now, value)
                })
                .unzip();
            let windows: Vec<_> = (0..steps as i64).map(|step| (step * step_ms - range_ms, step * step_ms)).collect();
            let kind = RateKind::from_function(function, range_ms).unwrap();
            let mut columns = RateColumns::new(kind, windows.clone());
            let doubled: Vec<f64> = values.iter().map(|value| value * 2.0).collect();
            let bits = |value: f64| if value.is_nan() && value.to_bits() != ABSENT.to_bits() { 1 } else { value.to_bits() };
            // Reusing the buffers must not leak state between series, whether their timestamps are equal or
            // different.
            for (t_ms, values) in [(&*t_ms, &*values), (&*t_ms, &*doubled), (&[], &[]), (&*t_ms, &*values)] {
                let out = columns.compute(t_ms, values);
                prop_assert_eq!(out.len(), steps);
                for (window, value) in windows.iter().zip(&out) {
                    let expected = reference_value(function, range_ms, (t_ms, values), *window);
                    prop_assert_eq!(bits(*value), bits(expected), "{:?}: {} and {}", window, value, expected);
                }
            }
        }
    }
}
