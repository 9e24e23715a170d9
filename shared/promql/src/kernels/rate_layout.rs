//! Caches the sample indexes and extrapolation factors of all windows, which depend only on a series'
//! timestamps. The series of a scrape target usually have identical timestamps, so they share one layout.

use std::collections::VecDeque;

use super::rate::ExtrapolationSpan;
use super::rate_columns::RateKind;

/// The cache capacity. This is roughly the number of targets whose series can be interleaved without
/// thrashing.
const MAX_CACHED_LAYOUTS: usize = 16;

/// The index range of a window that only moves forward.
#[derive(Clone, Copy, Default)]
struct WindowCursor {
    from: usize,
    to: usize,
    /// The number of samples that entered the window the last time that it was advanced by scanning.
    stride: usize,
}

impl WindowCursor {
    #[inline]
    fn advance(&mut self, t_ms: &[i64], after: i64, until: i64) {
        // Samples are usually evenly spaced, so first try to advance by as many samples as in the previous
        // step.
        let guess = self.to + self.stride;
        if guess < t_ms.len() && guess > 0 && t_ms[guess - 1] <= until && t_ms[guess] > until {
            self.to = guess;
        } else {
            let previous_to = self.to;
            while self.to < t_ms.len() && t_ms[self.to] <= until {
                self.to += 1;
            }
            self.stride = self.to - previous_to;
        }
        let guess = self.from + self.stride;
        if guess < self.to && guess > 0 && t_ms[guess - 1] <= after && t_ms[guess] > after {
            self.from = guess;
        } else {
            while self.from < self.to && t_ms[self.from] <= after {
                self.from += 1;
            }
        }
    }
}

/// The windows of all steps for one sequence of timestamps, in columnar form.
#[derive(Default)]
pub(super) struct WindowLayout {
    t_ms: Vec<i64>,
    /// The indexes of each window's first and last sample. Both are 0 if the window has fewer than two
    /// samples.
    first: Vec<u32>,
    last: Vec<u32>,
    /// The steps that have no result, because their windows have fewer than two samples.
    pub(super) absent_steps: Vec<u32>,
    /// The fields of each window's [`ExtrapolationSpan`]. All are 0 if the window has fewer than two samples.
    pub(super) sampled_s: Vec<f64>,
    pub(super) to_start_s: Vec<f64>,
    pub(super) to_end_s: Vec<f64>,
    /// The extrapolation factor of each window. It does not apply if a counter would be extrapolated below
    /// zero.
    pub(super) factor: Vec<f64>,
}

impl WindowLayout {
    /// Recomputes the layout for `t_ms`, reusing its buffers.
    fn fill(&mut self, t_ms: &[i64], windows: &[(i64, i64)], kind: RateKind) {
        t_ms.clone_into(&mut self.t_ms);
        self.absent_steps.clear();
        let steps = windows.len();
        let (first, last) = (zeroed_slice(&mut self.first, steps), zeroed_slice(&mut self.last, steps));
        let (sampled_s, to_start_s) =
            (zeroed_slice(&mut self.sampled_s, steps), zeroed_slice(&mut self.to_start_s, steps));
        let (to_end_s, factor) =
            (zeroed_slice(&mut self.to_end_s, steps), zeroed_slice(&mut self.factor, steps));
        let mut cursor = WindowCursor::default();
        for (step, (after, until)) in windows.iter().enumerate() {
            cursor.advance(t_ms, *after, *until);
            let WindowCursor { from, to, .. } = cursor;
            if to - from < 2 {
                self.absent_steps.push(step as u32);
                continue;
            }
            let span = ExtrapolationSpan::new(&t_ms[from..to], *after, *until);
            (first[step], last[step]) = (from as u32, to as u32 - 1);
            (sampled_s[step], to_start_s[step], to_end_s[step]) =
                (span.sampled_s, span.to_start_s, span.to_end_s);
        }
        for index in 0..steps {
            let span = ExtrapolationSpan {
                sampled_s: sampled_s[index],
                to_start_s: to_start_s[index],
                to_end_s: to_end_s[index],
            };
            factor[index] = kind.factor(span, None);
        }
    }

    /// Returns the indexes of each window's first and last sample.
    #[inline]
    pub(super) fn sample_indexes(&self) -> impl Iterator<Item = (usize, usize)> {
        self.first.iter().zip(&self.last).map(|(first, last)| (*first as usize, *last as usize))
    }

    fn has_timestamps(&self, t_ms: &[i64]) -> bool {
        self.t_ms.last() == t_ms.last() && self.t_ms == t_ms
    }
}

/// Resets `buffer` to `count` zeros. Returning a slice of exactly that length lets the compiler remove bounds
/// checks.
#[inline]
fn zeroed_slice<T: Clone + Default>(buffer: &mut Vec<T>, count: usize) -> &mut [T] {
    buffer.clear();
    buffer.resize(count, T::default());
    &mut buffer[..count]
}

/// A cache of recently used layouts. The series of a target are usually adjacent, so a single layout is
/// enough and stays in the CPU cache. The cache grows only when an evicted layout is needed again.
pub(super) struct LayoutCache {
    kind: RateKind,
    windows: Vec<(i64, i64)>,
    layouts: Vec<WindowLayout>,
    /// The index of the next layout to evict.
    next_eviction: usize,
    /// The last timestamp of each recently evicted layout.
    evicted: VecDeque<Option<i64>>,
}

impl LayoutCache {
    pub(super) fn new(kind: RateKind, windows: Vec<(i64, i64)>) -> Self {
        Self { kind, windows, layouts: Vec::new(), next_eviction: 0, evicted: VecDeque::new() }
    }

    /// Returns the layout for `t_ms`, which must be in ascending order.
    pub(super) fn get_or_compute(&mut self, t_ms: &[i64]) -> &WindowLayout {
        let index = self
            .layouts
            .iter()
            .position(|layout| layout.has_timestamps(t_ms))
            .unwrap_or_else(|| self.insert(t_ms));
        &self.layouts[index]
    }

    fn insert(&mut self, t_ms: &[i64]) -> usize {
        let was_evicted = self.evicted.contains(&t_ms.last().copied());
        let index = if self.layouts.is_empty() || was_evicted && self.layouts.len() < MAX_CACHED_LAYOUTS {
            self.layouts.push(WindowLayout::default());
            self.layouts.len() - 1
        } else {
            let index = self.next_eviction;
            self.next_eviction = (index + 1) % self.layouts.len();
            self.evicted.truncate(MAX_CACHED_LAYOUTS - 1);
            self.evicted.push_front(self.layouts[index].t_ms.last().copied());
            index
        };
        self.layouts[index].fill(t_ms, &self.windows, self.kind);
        index
    }
}
