//! Incremental kernels that carry state from one window to the next, so that the cost of a step depends on
//! its new samples and not on the window size. The results are bit-identical to those of the per-window
//! kernels.

use std::collections::VecDeque;

use super::rate::{enabled_start_times, extrapolated_float_rate, is_reset};
use super::{KernelContext, SampleWindow, WindowValue};
use crate::ast::RangeMode;
use crate::functions::Function;

/// The state of one pass over the floats of a series. Windows only move forward.
pub(crate) enum SlidingState {
    /// The counter resets, for `rate` and `increase`.
    Resets {
        /// The index of the first sample after each reset, in ascending order.
        indexes: Vec<u32>,
        /// `indexes[from..to]` are the resets in the current window.
        from: usize,
        to: usize,
        is_rate: bool,
    },
    /// A monotonic queue of candidate indexes, best first, for `min_over_time` and `max_over_time`.
    Extreme {
        queue: VecDeque<u32>,
        /// The index of the first sample that has not been processed.
        next: usize,
        is_max: bool,
    },
}

impl SlidingState {
    /// Creates the state for the function in `context`. `series` holds all samples of the series. Returns
    /// `None` if no incremental kernel applies.
    pub(crate) fn new(context: &KernelContext<'_>, series: &SampleWindow<'_>) -> Option<Self> {
        if context.mode != RangeMode::Default || !series.histograms.is_empty() {
            return None;
        }
        match context.function {
            Function::Rate | Function::Increase => {
                let start_times = enabled_start_times(context, series.start_ms);
                let indexes = (1..series.floats.len())
                    .filter(|index| is_reset(series.t_ms, series.floats, start_times, *index));
                let indexes = indexes.map(|index| index as u32).collect();
                Some(Self::Resets { indexes, from: 0, to: 0, is_rate: context.function == Function::Rate })
            }
            Function::MinOverTime | Function::MaxOverTime => {
                let is_max = context.function == Function::MaxOverTime;
                Some(Self::Extreme { queue: VecDeque::new(), next: 0, is_max })
            }
            _ => None,
        }
    }

    /// Advances to a non-empty window that starts at index `window_start` of `floats`, and returns its
    /// result.
    #[inline]
    pub(crate) fn advance(
        &mut self,
        context: &mut KernelContext<'_>,
        window: &SampleWindow<'_>,
        window_start: usize,
        floats: &[f64],
    ) -> Option<WindowValue> {
        let end = window_start + window.floats.len();
        match self {
            Self::Resets { indexes, from, to, is_rate } => {
                while indexes.get(*to).is_some_and(|index| (*index as usize) < end) {
                    *to += 1;
                }
                // A reset applies only if the samples on both sides of it are in the window.
                while *from < *to && indexes[*from] as usize <= window_start {
                    *from += 1;
                }
                let window_resets = indexes[*from..*to].iter().map(|index| *index as usize - window_start);
                extrapolated_float_rate(context, window, true, *is_rate, window_resets)
            }
            Self::Extreme { queue, next, is_max } => {
                for index in (*next).max(window_start)..end {
                    let value = floats[index];
                    if value.is_nan() {
                        continue;
                    }
                    // On a tie, keep the earliest value. This matters for signed zeros.
                    let beats = |old: f64| if *is_max { value > old } else { value < old };
                    while queue.back().is_some_and(|old| beats(floats[*old as usize])) {
                        queue.pop_back();
                    }
                    queue.push_back(index as u32);
                }
                *next = (*next).max(end);
                while queue.front().is_some_and(|index| (*index as usize) < window_start) {
                    queue.pop_front();
                }
                let best = queue.front().map_or(end - 1, |index| *index as usize);
                Some(WindowValue::Float(floats[best]))
            }
        }
    }
}
