//! Where the windows of all steps lie in the samples of a series, and what follows from their times alone. The series of
//! a target mostly have the same times: then this is worked out once for all of them.

use std::collections::VecDeque;

use super::rate::Span;
use super::rate_columns::Shape;

/// Layouts that are kept at most: about as many targets as come by turns in the order of series.
const KEPT: usize = 16;

/// Where a window that only moves forward lies.
#[derive(Clone, Copy, Default)]
struct Sweep {
    from: usize,
    to: usize,
    /// How many samples came with the last step that was looked for.
    stride: usize,
}

impl Sweep {
    #[inline]
    fn advance(&mut self, t_ms: &[i64], after: i64, until: i64) {
        // Samples at a steady distance: as many come and go as at the step before.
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

/// The windows of all steps over samples at some times, in columns.
#[derive(Default)]
pub(super) struct Layout {
    t_ms: Vec<i64>,
    /// The places of each window's first and last sample; both 0 where it has less than two.
    first: Vec<u32>,
    last: Vec<u32>,
    /// The windows that have less than two samples.
    pub(super) empty: Vec<u32>,
    /// As in [`Span`]; all 0 where a window has less than two samples.
    pub(super) sampled_s: Vec<f64>,
    pub(super) to_start_s: Vec<f64>,
    pub(super) to_end_s: Vec<f64>,
    /// What differences are multiplied with, unless a counter would be taken to have been below zero.
    pub(super) factor: Vec<f64>,
}

impl Layout {
    /// Makes it that of other times, in the room that it has.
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

    /// The places of each window's first and last sample.
    #[inline]
    pub(super) fn places(&self) -> impl Iterator<Item = (usize, usize)> {
        self.first.iter().zip(&self.last).map(|(first, last)| (*first as usize, *last as usize))
    }

    fn is_of(&self, t_ms: &[i64]) -> bool {
        self.t_ms.last() == t_ms.last() && self.t_ms == t_ms
    }
}

/// So many zeros, as a slice of just that length: loops over several of them need no checks.
#[inline]
fn zeros<T: Clone + Default>(room: &mut Vec<T>, count: usize) -> &mut [T] {
    room.clear();
    room.resize(count, T::default());
    &mut room[..count]
}

/// The layouts of the series that came last. Mostly the series of a target come together and one is enough, which stays in the
/// processor's cache. There are more only when times come again whose layout has given way.
pub(super) struct Layouts {
    shape: Shape,
    windows: Vec<(i64, i64)>,
    kept: Vec<Layout>,
    /// The one that gives way next.
    oldest: usize,
    /// The last times of those that have given way.
    gone: VecDeque<Option<i64>>,
}

impl Layouts {
    pub(super) fn new(shape: Shape, windows: Vec<(i64, i64)>) -> Self {
        Self { shape, windows, kept: Vec::new(), oldest: 0, gone: VecDeque::new() }
    }

    /// The layout over samples at these times, which ascend.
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
