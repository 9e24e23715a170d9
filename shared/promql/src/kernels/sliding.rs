//! Incremental kernels that carry state from one window to the next, so that the cost of a step depends on
//! its new samples and not on the window size. The results are bit-identical to those of the per-window
//! kernels.

use std::collections::VecDeque;

use super::rate::{extrapolated_floats, is_reset, starts};
use super::{KernelContext, Out, Window};
use crate::ast::RangeMode;
use crate::functions::Function;

/// The state of one pass over the floats of a series. Windows only move forward.
pub(crate) enum Sliding {
    /// The counter resets, for `rate` and `increase`.
    Resets {
        /// The index of the first sample after each reset, in ascending order.
        places: Vec<u32>,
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

impl Sliding {
    /// Creates the state for the function in `context`. `series` holds all samples of the series. Returns
    /// `None` if no incremental kernel applies.
    pub(crate) fn new(context: &KernelContext<'_>, series: &Window<'_>) -> Option<Self> {
        if context.mode != RangeMode::Default || !series.histograms.is_empty() {
            return None;
        }
        match context.function {
            Function::Rate | Function::Increase => {
                let starts = starts(context, series.start_ms);
                let places =
                    (1..series.floats.len()).filter(|at| is_reset(series.t_ms, series.floats, starts, *at));
                let places = places.map(|at| at as u32).collect();
                Some(Self::Resets { places, from: 0, to: 0, is_rate: context.function == Function::Rate })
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
    pub(crate) fn value(
        &mut self,
        context: &mut KernelContext<'_>,
        window: &Window<'_>,
        begin: usize,
        floats: &[f64],
    ) -> Option<Out> {
        let end = begin + window.floats.len();
        match self {
            Self::Resets { places, from, to, is_rate } => {
                while places.get(*to).is_some_and(|at| (*at as usize) < end) {
                    *to += 1;
                }
                // A reset applies only if the samples on both sides of it are in the window.
                while *from < *to && places[*from] as usize <= begin {
                    *from += 1;
                }
                let within = places[*from..*to].iter().map(|at| *at as usize - begin);
                extrapolated_floats(context, window, true, *is_rate, within)
            }
            Self::Extreme { queue, next, is_max } => {
                for at in (*next).max(begin)..end {
                    let value = floats[at];
                    if value.is_nan() {
                        continue;
                    }
                    // On a tie, keep the earliest value. This matters for signed zeros.
                    let beats = |old: f64| if *is_max { value > old } else { value < old };
                    while queue.back().is_some_and(|old| beats(floats[*old as usize])) {
                        queue.pop_back();
                    }
                    queue.push_back(at as u32);
                }
                *next = (*next).max(end);
                while queue.front().is_some_and(|at| (*at as usize) < begin) {
                    queue.pop_front();
                }
                let best = queue.front().map_or(end - 1, |at| *at as usize);
                Some(Out::Float(floats[best]))
            }
        }
    }
}
