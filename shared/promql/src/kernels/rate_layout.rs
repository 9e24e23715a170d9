//! Caches the sample indexes and extrapolation factors of all windows, which depend only on a series'
//! timestamps. The series of a scrape target usually have identical timestamps, so they share one layout.

use std::collections::VecDeque;

use super::rate::Span;
use super::rate_columns::Shape;

/// The cache capacity. This is roughly the number of targets whose series can be interleaved without
/// thrashing.
const KEPT: usize = 16;

/// The index range of a window that only moves forward.
#[derive(Clone, Copy, Default)]
struct Sweep {
    from: usize,
    to: usize,
    /// The number of samples that entered the window the last time that it was advanced by scanning.
    stride: usize,
}

impl Sweep {
    #[inline]
    fn advance(&mut self, t_ms: &[i64], after: i64, until: i64) {
        // Samples are usually evenly spaced, so first try to advance by as many samples as in the previous
        // step.
        let leapt = self.to + self.stride;
        if leapt < t_ms.len() && leapt > 0 && t_ms[leapt - 1] <= until && t_ms[leapt] > until {
            self.to = leapt;
        } else {
            let before = self.to;
            while self.to < t_ms.len() && t_ms[self.to] <= until {
                self.to += 1;
            }
            self.stride = self.to - before;
        }
        let leapt = self.from + self.stride;
        if leapt < self.to && leapt > 0 && t_ms[leapt - 1] <= after && t_ms[leapt] > after {
            self.from = leapt;
        } else {
            while self.from < self.to && t_ms[self.from] <= after {
                self.from += 1;
            }
        }
    }
}

/// The windows of all steps for one sequence of timestamps, in columnar form.
#[derive(Default)]
pub(super) struct Layout {
    t_ms: Vec<i64>,
    /// The indexes of each window's first and last sample. Both are 0 if the window has fewer than two
    /// samples.
    first: Vec<u32>,
    last: Vec<u32>,
    /// The steps whose windows have fewer than two samples.
    pub(super) empty: Vec<u32>,
    /// The fields of each window's [`ExtrapolationSpan`]. All are 0 if the window has fewer than two samples.
    pub(super) sampled_s: Vec<f64>,
    pub(super) to_start_s: Vec<f64>,
    pub(super) to_end_s: Vec<f64>,
    /// The extrapolation factor of each window. It does not apply if a counter would be extrapolated below
    /// zero.
    pub(super) factor: Vec<f64>,
}

impl Layout {
    /// Recomputes the layout for `t_ms`, reusing its buffers.
    fn fill(&mut self, t_ms: &[i64], windows: &[(i64, i64)], shape: Shape) {
        t_ms.clone_into(&mut self.t_ms);
        self.empty.clear();
        let steps = windows.len();
        let (first, last) = (zeros(&mut self.first, steps), zeros(&mut self.last, steps));
        let (sampled_s, to_start_s) = (zeros(&mut self.sampled_s, steps), zeros(&mut self.to_start_s, steps));
        let (to_end_s, factor) = (zeros(&mut self.to_end_s, steps), zeros(&mut self.factor, steps));
        let mut sweep = Sweep::default();
        for (step, (after, until)) in windows.iter().enumerate() {
            sweep.advance(t_ms, *after, *until);
            let Sweep { from, to, .. } = sweep;
            if to - from < 2 {
                self.empty.push(step as u32);
                continue;
            }
            let span = Span::new(&t_ms[from..to], *after, *until);
            (first[step], last[step]) = (from as u32, to as u32 - 1);
            (sampled_s[step], to_start_s[step], to_end_s[step]) =
                (span.sampled_s, span.to_start_s, span.to_end_s);
        }
        for at in 0..steps {
            let span = Span { sampled_s: sampled_s[at], to_start_s: to_start_s[at], to_end_s: to_end_s[at] };
            factor[at] = shape.factor(span, None);
        }
    }

    /// Returns the indexes of each window's first and last sample.
    #[inline]
    pub(super) fn places(&self) -> impl Iterator<Item = (usize, usize)> {
        self.first.iter().zip(&self.last).map(|(first, last)| (*first as usize, *last as usize))
    }

    fn is_of(&self, t_ms: &[i64]) -> bool {
        self.t_ms.last() == t_ms.last() && self.t_ms == t_ms
    }
}

/// Resets `buffer` to `count` zeros. Returning a slice of exactly that length lets the compiler remove bounds
/// checks.
#[inline]
fn zeros<T: Clone + Default>(room: &mut Vec<T>, count: usize) -> &mut [T] {
    room.clear();
    room.resize(count, T::default());
    &mut room[..count]
}

/// A cache of recently used layouts. The series of a target are usually adjacent, so a single layout is
/// enough and stays in the CPU cache. The cache grows only when an evicted layout is needed again.
pub(super) struct Layouts {
    shape: Shape,
    windows: Vec<(i64, i64)>,
    kept: Vec<Layout>,
    /// The index of the next layout to evict.
    oldest: usize,
    /// The last timestamp of each recently evicted layout.
    gone: VecDeque<Option<i64>>,
}

impl Layouts {
    pub(super) fn new(shape: Shape, windows: Vec<(i64, i64)>) -> Self {
        Self { shape, windows, kept: Vec::new(), oldest: 0, gone: VecDeque::new() }
    }

    /// Returns the layout for `t_ms`, which must be in ascending order.
    pub(super) fn of(&mut self, t_ms: &[i64]) -> &Layout {
        let at = self.kept.iter().position(|layout| layout.is_of(t_ms)).unwrap_or_else(|| self.add(t_ms));
        &self.kept[at]
    }

    fn add(&mut self, t_ms: &[i64]) -> usize {
        let came_again = self.gone.contains(&t_ms.last().copied());
        let at = if self.kept.is_empty() || came_again && self.kept.len() < KEPT {
            self.kept.push(Layout::default());
            self.kept.len() - 1
        } else {
            let at = self.oldest;
            self.oldest = (at + 1) % self.kept.len();
            self.gone.truncate(KEPT - 1);
            self.gone.push_front(self.kept[at].t_ms.last().copied());
            at
        };
        self.kept[at].fill(t_ms, &self.windows, self.shape);
        at
    }
}
