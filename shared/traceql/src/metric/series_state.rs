//! The per-step aggregation state of one series.

use std::ops::Range;

use tricord_model::allocation::charged_vec;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_series::ExactSum;

use super::step_counts::StepCounts;

/// The aggregation state of a series, with one element per step. All series of a query have the same kind and
/// length.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum SeriesState {
    Counts(StepCounts),
    /// The number of values and their sum.
    Sums(Vec<(u64, ExactSum)>),
    /// The minimum, or NaN for a step without values.
    Min(Vec<f64>),
    Max(Vec<f64>),
}

/// The kind of state that a metrics function needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StateKind {
    Counts,
    Sums,
    Min,
    Max,
}

impl SeriesState {
    pub(super) fn new(kind: StateKind, points: usize) -> Self {
        match kind {
            StateKind::Counts => Self::Counts(StepCounts::new(points)),
            StateKind::Sums => Self::Sums(charged_vec(Default::default(), points)),
            StateKind::Min => Self::Min(charged_vec(f64::NAN, points)),
            StateKind::Max => Self::Max(charged_vec(f64::NAN, points)),
        }
    }

    /// Adds a value to a step, counted `weight` times.
    #[inline]
    pub(super) fn add(&mut self, step: usize, value: f64, weight: u64) {
        match self {
            Self::Counts(counts) => counts.add(step, weight),
            Self::Sums(sums) => {
                sums[step].0 = sums[step].0.saturating_add(weight);
                sums[step].1.add(value * weight as f64);
            }
            // `f64::min` and `f64::max` ignore the initial NaN.
            Self::Min(minimums) => minimums[step] = minimums[step].min(value),
            Self::Max(maximums) => maximums[step] = maximums[step].max(value),
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        match (self, other) {
            (Self::Counts(a), Self::Counts(b)) => a.merge(&b),
            (Self::Sums(a), Self::Sums(b)) => a.iter_mut().zip(b).for_each(|(a, b)| {
                a.0 = a.0.saturating_add(b.0);
                a.1.merge(&b.1);
            }),
            (Self::Min(a), Self::Min(b)) => a.iter_mut().zip(b).for_each(|(a, b)| *a = a.min(b)),
            (Self::Max(a), Self::Max(b)) => a.iter_mut().zip(b).for_each(|(a, b)| *a = a.max(b)),
            // Unreachable in practice: all partials of a query have the same kind.
            _ => {}
        }
    }

    /// Copies `steps` to a state with `points` steps, in which they start at index `first`.
    pub(super) fn copy_steps(&self, steps: Range<usize>, first: usize, points: usize) -> Self {
        match self {
            Self::Counts(counts) => {
                let mut copy = StepCounts::new(points);
                for (step, count) in counts.entries().filter(|(step, _)| steps.contains(step)) {
                    copy.add(step - steps.start + first, count);
                }
                Self::Counts(copy)
            }
            Self::Sums(sums) => Self::Sums(pad(&sums[steps], Default::default(), first, points)),
            Self::Min(values) => Self::Min(pad(&values[steps], f64::NAN, first, points)),
            Self::Max(values) => Self::Max(pad(&values[steps], f64::NAN, first, points)),
        }
    }

    pub(super) fn has_values(&self) -> bool {
        match self {
            Self::Counts(counts) => counts.total() > 0,
            Self::Sums(sums) => sums.iter().any(|(count, _)| *count > 0),
            Self::Min(values) | Self::Max(values) => values.iter().any(|value| !value.is_nan()),
        }
    }

    /// Returns the size that the state can grow to, which is the same for any number of batches.
    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            Self::Counts(counts) => counts.points() * size_of::<u64>(),
            Self::Sums(sums) => sums.len() * size_of::<(u64, ExactSum)>(),
            Self::Min(values) | Self::Max(values) => values.len() * size_of::<f64>(),
        }
    }

    pub(super) fn encode(&self, out: &mut Writer<'_>) {
        let (tag, points) = match self {
            Self::Counts(counts) => (0, counts.points()),
            Self::Sums(sums) => (1, sums.len()),
            Self::Min(values) => (2, values.len()),
            Self::Max(values) => (3, values.len()),
        };
        out.u8(tag);
        out.u64(points as u64);
        match self {
            Self::Counts(counts) => counts.encode(out),
            Self::Sums(sums) => sums.iter().for_each(|(count, sum)| {
                out.u64(*count);
                if *count > 0 {
                    sum.encode(out);
                }
            }),
            Self::Min(values) | Self::Max(values) => out.f64s(values),
        }
    }

    pub(super) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let tag = input.u8()?;
        let points = input.count(1)?;
        let decode_sum = |input: &mut Reader<'_>| {
            let count = input.u64()?;
            Ok((count, if count > 0 { ExactSum::decode(input)? } else { ExactSum::default() }))
        };
        Ok(match tag {
            0 => Self::Counts(StepCounts::decode(input, points)?),
            1 => Self::Sums((0..points).map(|_| decode_sum(input)).collect::<Result<_, CodecError>>()?),
            2 => Self::Min(input.f64s(points)?),
            3 => Self::Max(input.f64s(points)?),
            _ => return Err(CodecError::Invalid("unknown TraceQL series state kind")),
        })
    }
}

/// Returns `len` elements: `values` from index `first` on, and `empty` elsewhere.
fn pad<T: Clone>(values: &[T], empty: T, first: usize, len: usize) -> Vec<T> {
    let mut padded = charged_vec(empty, len);
    padded[first..first + values.len()].clone_from_slice(values);
    padded
}
