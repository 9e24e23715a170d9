//! The aggregation state of the lines in one bucket. Merging states in any order gives a bit-identical
//! result.

use std::mem::size_of;

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_promql::aggregate::{ExactSum, Moments};

use crate::ast::{RangeAggregation, RangeOp};

/// The value of one line. Samples are ordered by timestamp, and then by `order`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Sample {
    pub(super) time_ns: i64,
    pub(super) order: u64,
    pub(super) value: f64,
}

/// The type of state that a range function needs. The discriminant is the tag in the binary encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Count,
    Min,
    Max,
    First,
    Last,
    Sum,
    Mean,
    Spread,
    Values,
    Samples,
}

/// The aggregation state of a bucket. Large variants are boxed, because counts are by far the most common.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum State {
    /// The number of lines or bytes.
    Count(u64),
    Min(f64),
    Max(f64),
    First(Box<Sample>),
    Last(Box<Sample>),
    Sum(Box<ExactSum>),
    /// The count and the sum of the values.
    Mean(Box<(u64, ExactSum)>),
    Spread(Box<Moments>),
    /// All values, unordered.
    #[expect(clippy::box_collection, reason = "keeps the other states at 16 bytes")]
    Values(Box<Vec<f64>>),
    /// All values with their timestamps, unordered.
    #[expect(clippy::box_collection, reason = "keeps the other states at 16 bytes")]
    Samples(Box<Vec<Sample>>),
}

impl Kind {
    const ALL: [Self; 10] = [
        Self::Count,
        Self::Min,
        Self::Max,
        Self::First,
        Self::Last,
        Self::Sum,
        Self::Mean,
        Self::Spread,
        Self::Values,
        Self::Samples,
    ];

    /// Returns the type of state that `range` needs.
    pub(super) fn of(range: &RangeAggregation) -> Self {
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
            RangeOp::Stddev | RangeOp::Stdvar => Self::Spread,
            RangeOp::Quantile => Self::Values,
            RangeOp::First => Self::First,
            RangeOp::Last => Self::Last,
        }
    }

    fn tag(self) -> u8 {
        self as u8
    }

    pub(super) fn of_tag(tag: u8) -> Result<Self, CodecError> {
        Self::ALL.get(usize::from(tag)).copied().ok_or(CodecError::Invalid("unknown state of lines"))
    }
}

/// Returns the smaller value, or NaN if both are NaN. Negative zero is smaller than positive zero, so that
/// the result does not depend on the merge order.
fn lesser(a: f64, b: f64) -> f64 {
    if a.is_nan() || (!b.is_nan() && b.total_cmp(&a).is_lt()) { b } else { a }
}

fn greater(a: f64, b: f64) -> f64 {
    if a.is_nan() || (!b.is_nan() && b.total_cmp(&a).is_gt()) { b } else { a }
}

impl Sample {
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

impl State {
    /// Creates the state for one line. `amount` is what the line adds to a line or byte count.
    pub(super) fn new(kind: Kind, sample: Sample, amount: u64) -> Self {
        let mut state = match kind {
            Kind::Count => return Self::Count(amount),
            Kind::Min => return Self::Min(sample.value),
            Kind::Max => return Self::Max(sample.value),
            Kind::First => return Self::First(Box::new(sample)),
            Kind::Last => return Self::Last(Box::new(sample)),
            Kind::Sum => Self::Sum(Box::default()),
            Kind::Mean => Self::Mean(Box::default()),
            Kind::Spread => Self::Spread(Box::default()),
            Kind::Values => Self::Values(Box::default()),
            Kind::Samples => Self::Samples(Box::default()),
        };
        state.add(sample, amount);
        state
    }

    /// Adds a line.
    pub(super) fn add(&mut self, sample: Sample, amount: u64) {
        match self {
            Self::Count(count) => *count = count.saturating_add(amount),
            Self::Min(least) => *least = lesser(*least, sample.value),
            Self::Max(most) => *most = greater(*most, sample.value),
            Self::First(first) if sample.compare(first).is_lt() => **first = sample,
            Self::Last(last) if sample.compare(last).is_gt() => **last = sample,
            Self::First(_) | Self::Last(_) => {}
            Self::Sum(sum) => sum.add(sample.value),
            Self::Mean(mean) => {
                mean.0 += 1;
                mean.1.add(sample.value);
            }
            Self::Spread(moments) => moments.add(sample.value),
            Self::Values(values) => values.push(sample.value),
            Self::Samples(samples) => samples.push(sample),
        }
    }

    /// Merges `other` into this state. Both must be of the same kind; otherwise, this state is unchanged.
    pub(super) fn merge(&mut self, other: &Self) {
        match (self, other) {
            (Self::Count(count), Self::Count(more)) => *count = count.saturating_add(*more),
            (Self::Min(least), Self::Min(other)) => *least = lesser(*least, *other),
            (Self::Max(most), Self::Max(other)) => *most = greater(*most, *other),
            (Self::First(first), Self::First(other)) if other.compare(first).is_lt() => {
                first.clone_from(other)
            }
            (Self::Last(last), Self::Last(other)) if other.compare(last).is_gt() => last.clone_from(other),
            (Self::Sum(sum), Self::Sum(other)) => sum.merge(other),
            (Self::Mean(mean), Self::Mean(other)) => {
                mean.0 += other.0;
                mean.1.merge(&other.1);
            }
            (Self::Spread(moments), Self::Spread(other)) => moments.merge(other),
            (Self::Values(values), Self::Values(other)) => values.extend_from_slice(other),
            (Self::Samples(samples), Self::Samples(other)) => samples.extend_from_slice(other),
            _ => {}
        }
    }

    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::Count(_) => Kind::Count,
            Self::Min(_) => Kind::Min,
            Self::Max(_) => Kind::Max,
            Self::First(_) => Kind::First,
            Self::Last(_) => Kind::Last,
            Self::Sum(_) => Kind::Sum,
            Self::Mean(_) => Kind::Mean,
            Self::Spread(_) => Kind::Spread,
            Self::Values(_) => Kind::Values,
            Self::Samples(_) => Kind::Samples,
        }
    }

    /// Returns the approximate size of the state's heap allocations.
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Self::Count(_) | Self::Min(_) | Self::Max(_) => 0,
            Self::First(_) | Self::Last(_) => size_of::<Sample>(),
            Self::Sum(_) => size_of::<ExactSum>(),
            Self::Mean(_) => size_of::<(u64, ExactSum)>(),
            Self::Spread(_) => size_of::<Moments>(),
            Self::Values(values) => size_of::<Vec<f64>>() + values.capacity() * size_of::<f64>(),
            Self::Samples(samples) => size_of::<Vec<Sample>>() + samples.capacity() * size_of::<Sample>(),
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
            Self::Spread(moments) => moments.encode(out),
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

    pub(super) fn decode(kind: Kind, input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match kind {
            Kind::Count => Self::Count(input.u64()?),
            Kind::Min => Self::Min(input.f64()?),
            Kind::Max => Self::Max(input.f64()?),
            Kind::First => Self::First(Box::new(Sample::decode(input)?)),
            Kind::Last => Self::Last(Box::new(Sample::decode(input)?)),
            Kind::Sum => Self::Sum(Box::new(ExactSum::decode(input)?)),
            Kind::Mean => Self::Mean(Box::new((input.u64()?, ExactSum::decode(input)?))),
            Kind::Spread => Self::Spread(Box::new(Moments::decode(input)?)),
            Kind::Values => {
                let count = input.count(size_of::<f64>())?;
                Self::Values(Box::new(input.f64s(count)?))
            }
            Kind::Samples => {
                // A sample takes at least 10 bytes: one each for the time and the order, and eight for the
                // value.
                let count = input.count(10)?;
                let samples: Result<_, _> = (0..count).map(|_| Sample::decode(input)).collect();
                Self::Samples(Box::new(samples?))
            }
        })
    }
}
