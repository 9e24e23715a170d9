//! The per-step aggregation state of one series.

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_promql::aggregate::ExactSum;

/// The aggregation state of a series, with one element per step. All series of a query have the same kind and
/// length.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Column {
    Counts(Vec<u64>),
    /// The number of values and their sum.
    Sums(Vec<(u64, ExactSum)>),
    /// The minimum, or NaN for a step without values.
    Least(Vec<f64>),
    Greatest(Vec<f64>),
}

/// The kind of state that a metrics function needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Counts,
    Sums,
    Least,
    Greatest,
}

impl Column {
    pub(super) fn new(kind: Kind, points: usize) -> Self {
        match kind {
            Kind::Counts => Self::Counts(vec![0; points]),
            Kind::Sums => Self::Sums(vec![Default::default(); points]),
            Kind::Least => Self::Least(vec![f64::NAN; points]),
            Kind::Greatest => Self::Greatest(vec![f64::NAN; points]),
        }
    }

    /// Adds a value to a step, counted `weight` times.
    #[inline]
    pub(super) fn add(&mut self, place: usize, value: f64, times: u64) {
        match self {
            Self::Counts(counts) => counts[place] = counts[place].saturating_add(times),
            Self::Sums(sums) => {
                sums[place].0 = sums[place].0.saturating_add(times);
                sums[place].1.add(value * times as f64);
            }
            // `f64::min` and `f64::max` ignore the initial NaN.
            Self::Least(least) => least[place] = least[place].min(value),
            Self::Greatest(greatest) => greatest[place] = greatest[place].max(value),
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        match (self, other) {
            (Self::Counts(a), Self::Counts(b)) => {
                a.iter_mut().zip(b).for_each(|(a, b)| *a = a.saturating_add(b));
            }
            (Self::Sums(a), Self::Sums(b)) => a.iter_mut().zip(b).for_each(|(a, b)| {
                a.0 = a.0.saturating_add(b.0);
                a.1.merge(&b.1);
            }),
            (Self::Least(a), Self::Least(b)) => a.iter_mut().zip(b).for_each(|(a, b)| *a = a.min(b)),
            (Self::Greatest(a), Self::Greatest(b)) => a.iter_mut().zip(b).for_each(|(a, b)| *a = a.max(b)),
            // Unreachable in practice: all partials of a query have the same kind.
            _ => {}
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Counts(counts) => counts.len() * size_of::<u64>(),
            Self::Sums(sums) => sums.len() * size_of::<(u64, ExactSum)>(),
            Self::Least(values) | Self::Greatest(values) => values.len() * size_of::<f64>(),
        }
    }

    pub(super) fn encode(&self, out: &mut Writer<'_>) {
        let (tag, points) = match self {
            Self::Counts(counts) => (0, counts.len()),
            Self::Sums(sums) => (1, sums.len()),
            Self::Least(values) => (2, values.len()),
            Self::Greatest(values) => (3, values.len()),
        };
        out.u8(tag);
        out.u64(points as u64);
        match self {
            Self::Counts(counts) => counts.iter().for_each(|count| out.u64(*count)),
            Self::Sums(sums) => sums.iter().for_each(|(count, sum)| {
                out.u64(*count);
                if *count > 0 {
                    sum.encode(out);
                }
            }),
            Self::Least(values) | Self::Greatest(values) => out.f64s(values),
        }
    }

    pub(super) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let tag = input.u8()?;
        let points = input.count(1)?;
        let sum = |input: &mut Reader<'_>| {
            let count = input.u64()?;
            Ok((count, if count > 0 { ExactSum::decode(input)? } else { ExactSum::default() }))
        };
        Ok(match tag {
            0 => Self::Counts((0..points).map(|_| input.u64()).collect::<Result<_, _>>()?),
            1 => Self::Sums((0..points).map(|_| sum(input)).collect::<Result<_, CodecError>>()?),
            2 => Self::Least(input.f64s(points)?),
            3 => Self::Greatest(input.f64s(points)?),
            _ => return Err(CodecError::Invalid("unknown states of series made of spans")),
        })
    }
}
