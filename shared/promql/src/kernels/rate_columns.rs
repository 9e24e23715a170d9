//! Columnar fast path for `rate`, `increase` and `delta` over float series.
//!
//! It first computes the difference between the last and first value of every window, and then multiplies
//! each by an extrapolation factor that depends only on timestamps. The results are bit-identical to those of
//! [`super::rate`].

use super::rate::{Span, is_reset};
use super::rate_layout::{Layout, Layouts};
use crate::functions::Function;
use crate::value::ABSENT;

/// The number of steps that are checked together for a counter near zero. Smaller in tests, which have fewer
/// steps.
const CHUNK: usize = if cfg!(test) { 8 } else { 64 };

/// The rate function to compute, and the length of its range.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    is_counter: bool,
    is_rate: bool,
    range_s: f64,
}

impl Shape {
    /// Returns `None` unless `function` is `rate`, `increase` or `delta`.
    pub(crate) fn of(function: Function, range_ms: i64) -> Option<Self> {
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
    shape: Shape,
    layouts: Layouts,
    /// The first value in each window of the current series. `difference` is the last value minus the first,
    /// corrected for resets.
    first: Vec<f64>,
    difference: Vec<f64>,
    /// The index of the first sample after each counter reset.
    resets: Vec<u32>,
}

impl RateColumns {
    /// `windows` holds the `(start, end]` range of each step in milliseconds. Both starts and ends must be
    /// nondecreasing.
    pub(crate) fn new(shape: Shape, windows: Vec<(i64, i64)>) -> Self {
        let (first, difference) = (vec![0.0; windows.len()], vec![0.0; windows.len()]);
        Self { shape, layouts: Layouts::new(shape, windows), first, difference, resets: Vec::new() }
    }

    /// Returns the result or [`ABSENT`] for each window. `t_ms` and `values` must have the same length.
    pub(crate) fn of(&mut self, t_ms: &[i64], values: &[f64]) -> Vec<f64> {
        let Self { shape, layouts, first, difference, resets } = self;
        let layout = layouts.of(t_ms);
        for ((first, difference), (from, last)) in first.iter_mut().zip(&mut *difference).zip(layout.places())
        {
            // A series without samples still has an entry for every window, so the indexes may be out of
            // bounds.
            *first = values.get(from).copied().unwrap_or_default();
            *difference = values.get(last).copied().unwrap_or_default() - *first;
        }
        if shape.is_counter {
            find_resets(t_ms, values, resets);
            add_resets(layout, values, resets, difference);
        }
        shape.extrapolate(layout, first, difference)
    }
}

fn find_resets(t_ms: &[i64], values: &[f64], resets: &mut Vec<u32>) {
    resets.clear();
    let falls = values.iter().zip(values.iter().skip(1)).fold(false, |any, (a, b)| any | (b < a));
    if falls {
        let places = (1..values.len()).filter(|at| is_reset(t_ms, values, &[], *at));
        resets.extend(places.map(|at| at as u32));
    }
}

/// Adds the value before each reset to the difference of every window that contains the samples on both sides
/// of the reset.
fn add_resets(layout: &Layout, values: &[f64], resets: &[u32], difference: &mut [f64]) {
    if resets.is_empty() {
        return;
    }
    let (mut first, mut end) = (0, 0);
    for (difference, (from, last)) in difference.iter_mut().zip(layout.places()) {
        while resets.get(end).is_some_and(|at| *at as usize <= last) {
            end += 1;
        }
        while first < end && resets[first] as usize <= from {
            first += 1;
        }
        for at in &resets[first..end] {
            *difference += values[*at as usize - 1];
        }
    }
}

impl Shape {
    #[inline(always)]
    pub(super) fn factor(self, span: Span, to_zero: Option<f64>) -> f64 {
        span.factor(self.range_s, self.is_rate, to_zero)
    }

    fn extrapolate(self, layout: &Layout, first: &[f64], difference: &[f64]) -> Vec<f64> {
        let mut out: Vec<f64> =
            difference.iter().zip(&layout.factor).map(|(by, factor)| by * factor).collect();
        if self.is_counter {
            for (from, out) in (0..).step_by(CHUNK).zip(out.chunks_mut(CHUNK)) {
                self.stop_at_zero(layout, from, first, difference, out);
            }
        }
        layout.empty.iter().for_each(|at| out[*at as usize] = ABSENT);
        out
    }

    /// Recomputes the steps of the chunk starting at `from` where the counter would be extrapolated below
    /// zero.
    fn stop_at_zero(self, layout: &Layout, from: usize, first: &[f64], difference: &[f64], out: &mut [f64]) {
        // Slices of equal length let the compiler remove the bounds checks.
        let len = out.len();
        let (first, difference) = (&first[from..][..len], &difference[from..][..len]);
        let (sampled_s, to_start_s) = (&layout.sampled_s[from..][..len], &layout.to_start_s[from..][..len]);
        // Most counters are far from zero, so run a cheap check first. The factor 4 is a safety margin for
        // rounding errors.
        let mut is_any_near = false;
        for at in 0..len {
            let is_near = first[at] * sampled_s[at] <= 4.0 * difference[at] * to_start_s[at];
            is_any_near |= is_near & (difference[at] > 0.0);
        }
        if !is_any_near {
            return;
        }
        let to_end_s = &layout.to_end_s[from..][..len];
        for at in 0..len {
            if difference[at] > 0.0 && first[at] >= 0.0 {
                let span =
                    Span { sampled_s: sampled_s[at], to_start_s: to_start_s[at], to_end_s: to_end_s[at] };
                out[at] = difference[at] * self.factor(span, Some(first[at] / difference[at]));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::annotations::Notes;
    use crate::ast::{Pos, RangeMode};
    use crate::kernels::{KernelContext, Out, Window, apply};

    /// Computes one window with the per-window kernel.
    fn plain(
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
            notes: &mut Notes::default(),
            scratch: &mut vec![],
        };
        let window = Window {
            t_ms: &t_ms[from..to],
            floats: &values[from..to],
            start_ms: &[],
            histogram_t_ms: &[],
            histograms: &[],
            histogram_start_ms: &[],
        };
        match apply(context, &window).unwrap() {
            Some(Out::Float(value)) => value,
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
        fn every_step_is_what_the_plain_kernel_says(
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
            let shape = Shape::of(function, range_ms).unwrap();
            let mut columns = RateColumns::new(shape, windows.clone());
            let twice: Vec<f64> = values.iter().map(|value| value * 2.0).collect();
            let bits = |value: f64| if value.is_nan() && value.to_bits() != ABSENT.to_bits() { 1 } else { value.to_bits() };
            // Reusing the buffers must not leak state between series, whether their timestamps are equal or
            // different.
            for (t_ms, values) in [(&*t_ms, &*values), (&*t_ms, &*twice), (&[], &[]), (&*t_ms, &*values)] {
                let out = columns.of(t_ms, values);
                prop_assert_eq!(out.len(), steps);
                for (window, value) in windows.iter().zip(&out) {
                    let expected = plain(function, range_ms, (t_ms, values), *window);
                    prop_assert_eq!(bits(*value), bits(expected), "{:?}: {} and {}", window, value, expected);
                }
            }
        }
    }
}
