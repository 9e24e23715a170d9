//! The aggregation state of the lines in one bucket. Merging states in any order gives a bit-identical
//! result.

use std::mem::size_of;

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_series::{ExactSum, Moments};

use crate::ast::{RangeAggregation, RangeOp};

/// The value of one line. Samples are ordered by timestamp, and then by `order`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct LineSample {
    pub(super) time_ns: i64,
    pub(super) order: u64,
    pub(super) value: f64,
}

/// The type of state that a range function needs. The discriminant is the tag in the binary encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StateKind {
    Count,
    Min,
    Max,
    First,
    Last,
    Sum,
    Mean,
    Variance,
    Values,
    Samples,
}

/// The aggregation state of a bucket. Large variants are boxed, because counts are by far the most common.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum BucketState {
    /// The number of lines or bytes.
    Count(u64),
    Min(f64),
    Max(f64),
    First(Box<LineSample>),
    Last(Box<LineSample>),
    Sum(Box<ExactSum>),
    /// The count and the sum of the values.
    Mean(Box<(u64, ExactSum)>),
    Variance(Box<Moments>),
    /// All values, unordered.
    #[expect(clippy::box_collection, reason = "keeps the other states at 16 bytes")]
    Values(Box<Vec<f64>>),
    /// All values with their timestamps, unordered.
    #[expect(clippy::box_collection, reason = "keeps the other states at 16 bytes")]
    Samples(Box<Vec<LineSample>>),
}

impl StateKind {
    const ALL: [Self; 10] = [
        Self::Count,
        Self::Min,
        Self::Max,
        Self::First,
        Self::Last,
        Self::Sum,
        Self::Mean,
        Self::Variance,
        Self::Values,
        Self::Samples,
    ];

    /// Returns the type of state that `range` needs.
    pub(super) fn for_aggregation(range: &RangeAggregation) -> Self {
        match range.op {
            RangeOp::Rate if range.unwrap.is_some() => Self::Sum,
            RangeOp::Count | RangeOp::Rate | RangeOp::Bytes | RangeOp::BytesRate | RangeOp::Absent => {
                Self::Count
            }
            RangeOp::RateCounter => Self::Samples,
            RangeOp::Sum => Self::Sum,
            RangeOp::Avg => Self::Mean,
            RangeOp::Min => Self::Min,
            RangeOp::Max => Self::Max,
            RangeOp::Stddev | RangeOp::Stdvar => Self::Variance,
            RangeOp::Quantile => Self::Values,
            RangeOp::First => Self::First,
            RangeOp::Last => Self::Last,
        }
    }

    fn tag(self) -> u8 {
        self as u8
    }

    pub(super) fn from_tag(tag: u8) -> Result<Self, CodecError> {
        Self::ALL
            .get(usize::from(tag))
            .copied()
            .ok_or(CodecError::Invalid("unknown range aggregation state tag"))
    }
}

/// Returns the smaller value, or NaN if both are NaN. Negative zero is smaller than positive zero, so that
/// the result does not depend on the merge order.
fn min_ignoring_nan(a: f64, b: f64) -> f64 {
    if a.is_nan() || (!b.is_nan() && b.total_cmp(&a).is_lt()) { b } else { a }
}

fn max_ignoring_nan(a: f64, b: f64) -> f64 {
    if a.is_nan() || (!b.is_nan() && b.total_cmp(&a).is_gt()) { b } else { a }
}

impl LineSample {
    /// Compares by timestamp and then by `order`. The value only breaks the remaining ties.
    pub(super) fn compare(&self, other: &Self) -> std::cmp::Ordering {
        (self.time_ns, self.order)
            .cmp(&(other.time_ns, other.order))
            .then_with(|| self.value.total_cmp(&other.value))
    }

    fn encode(&self, out: &mut Writer<'_>) {
        out.i64(self.time_ns);
        out.u64(self.order);
        out.f64(self.value);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self { time_ns: input.i64()?, order: input.u64()?, value: input.f64()? })
    }
}

impl BucketState {
    /// Creates the state for one line. `amount` is what the line adds to a line or byte count.
    pub(super) fn new(kind: StateKind, sample: LineSample, amount: u64) -> Self {
        let mut state = match kind {
            StateKind::Count => return Self::Count(amount),
            StateKind::Min => return Self::Min(sample.value),
            StateKind::Max => return Self::Max(sample.value),
            StateKind::First => return Self::First(Box::new(sample)),
            StateKind::Last => return Self::Last(Box::new(sample)),
            StateKind::Sum => Self::Sum(Box::default()),
            StateKind::Mean => Self::Mean(Box::default()),
            StateKind::Variance => Self::Variance(Box::default()),
            StateKind::Values => Self::Values(Box::default()),
            StateKind::Samples => Self::Samples(Box::default()),
        };
        state.add(sample, amount);
        state
    }

    /// Adds a line.
    pub(super) fn add(&mut self, sample: LineSample, amount: u64) {
        match self {
            Self::Count(count) => *count = count.saturating_add(amount),
            Self::Min(min) => *min = min_ignoring_nan(*min, sample.value),
            Self::Max(max) => *max = max_ignoring_nan(*max, sample.value),
            Self::First(first) if sample.compare(first).is_lt() => **first = sample,
            Self::Last(last) if sample.compare(last).is_gt() => **last = sample,
            Self::First(_) | Self::Last(_) => {}
            Self::Sum(sum) => sum.add(sample.value),
            Self::Mean(mean) => {
                mean.0 += 1;
                mean.1.add(sample.value);
            }
            Self::Variance(moments) => moments.add(sample.value),
            Self::Values(values) => values.push(sample.value),
            Self::Samples(samples) => samples.push(sample),
        }
    }

    /// Merges `other` into this state. Both must be of the same kind; otherwise, this state is unchanged.
    pub(super) fn merge(&mut self, other: &Self) {
        match (self, other) {
            (Self::Count(count), Self::Count(other_count)) => *count = count.saturating_add(*other_count),
            (Self::Min(min), Self::Min(other)) => *min = min_ignoring_nan(*min, *other),
            (Self::Max(max), Self::Max(other)) => *max = max_ignoring_nan(*max, *other),
            (Self::First(first), Self::First(other)) if other.compare(first).is_lt() => {
                first.clone_from(other)
            }
            (Self::Last(last), Self::Last(other)) if other.compare(last).is_gt() => last.clone_from(other),
            (Self::Sum(sum), Self::Sum(other)) => sum.merge(other),
            (Self::Mean(mean), Self::Mean(other)) => {
                mean.0 += other.0;
                mean.1.merge(&other.1);
            }
            (Self::Variance(moments), Self::Variance(other)) => moments.merge(other),
            (Self::Values(values), Self::Values(other)) => values.extend_from_slice(other),
            (Self::Samples(samples), Self::Samples(other)) => samples.extend_from_slice(other),
            _ => {}
        }
    }

    pub(super) fn kind(&self) -> StateKind {
        match self {
            Self::Count(_) => StateKind::Count,
            Self::Min(_) => StateKind::Min,
            Self::Max(_) => StateKind::Max,
            Self::First(_) => StateKind::First,
            Self::Last(_) => StateKind::Last,
            Self::Sum(_) => StateKind::Sum,
            Self::Mean(_) => StateKind::Mean,
            Self::Variance(_) => StateKind::Variance,
            Self::Values(_) => StateKind::Values,
            Self::Samples(_) => StateKind::Samples,
        }
    }

    /// Returns the approximate size of the state's heap allocations.
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Self::Count(_) | Self::Min(_) | Self::Max(_) => 0,
            Self::First(_) | Self::Last(_) => size_of::<LineSample>(),
            Self::Sum(_) => size_of::<ExactSum>(),
            Self::Mean(_) => size_of::<(u64, ExactSum)>(),
            Self::Variance(_) => size_of::<Moments>(),
            Self::Values(values) => size_of::<Vec<f64>>() + values.capacity() * size_of::<f64>(),
            Self::Samples(samples) => {
                size_of::<Vec<LineSample>>() + samples.capacity() * size_of::<LineSample>()
            }
        }
    }

    /// Writes the tag of the state's kind. A partial result has one tag for all its states.
    pub(super) fn encode_kind(&self, out: &mut Writer<'_>) {
        out.u8(self.kind().tag());
    }

    pub(super) fn encode(&self, out: &mut Writer<'_>) {
        match self {
            Self::Count(count) => out.u64(*count),
            Self::Min(value) | Self::Max(value) => out.f64(*value),
            Self::First(sample) | Self::Last(sample) => sample.encode(out),
            Self::Sum(sum) => sum.encode(out),
            Self::Mean(mean) => {
                out.u64(mean.0);
                mean.1.encode(out);
            }
            Self::Variance(moments) => moments.encode(out),
            Self::Values(values) => {
                out.u64(values.len() as u64);
                out.f64s(values);
            }
            Self::Samples(samples) => {
                out.u64(samples.len() as u64);
                samples.iter().for_each(|sample| sample.encode(out));
            }
        }
    }

    pub(super) fn decode(kind: StateKind, input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match kind {
            StateKind::Count => Self::Count(input.u64()?),
            StateKind::Min => Self::Min(input.f64()?),
            StateKind::Max => Self::Max(input.f64()?),
            StateKind::First => Self::First(Box::new(LineSample::decode(input)?)),
            StateKind::Last => Self::Last(Box::new(LineSample::decode(input)?)),
            StateKind::Sum => Self::Sum(Box::new(ExactSum::decode(input)?)),
            StateKind::Mean => Self::Mean(Box::new((input.u64()?, ExactSum::decode(input)?))),
            StateKind::Variance => Self::Variance(Box::new(Moments::decode(input)?)),
            StateKind::Values => {
                let count = input.count(size_of::<f64>())?;
                Self::Values(Box::new(input.f64s(count)?))
            }
            StateKind::Samples => {
                // A sample takes at least 10 bytes: one each for the time and the order, and eight for the
                // value.
                let count = input.count(10)?;
                let samples: Result<_, _> = (0..count).map(|_| LineSample::decode(input)).collect();
                Self::Samples(Box::new(samples?))
            }
        })
    }
}
