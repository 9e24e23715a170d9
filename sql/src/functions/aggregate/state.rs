//! The interface between the states of the exact aggregates and their accumulators.

use std::fmt::Debug;

use datafusion::arrow::array::{ArrayRef, AsArray, PrimitiveArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{ArrowPrimitiveType, DataType};
use datafusion::common::{Result, ScalarValue};
use tricord_model::codec::{CodecError, Reader, Writer};

use super::regression::Regression;

/// The quantity that an aggregate returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Statistic {
    Sum,
    /// A sum that is 0 for no rows.
    RowCount,
    Mean,
    /// A sum of floats that represent decimal numbers.
    NumericSum,
    NumericMean,
    Variance {
        is_sample: bool,
    },
    Deviation {
        is_sample: bool,
    },
    Percentile {
        is_exact: bool,
    },
    Median,
    Regression(Regression),
}

/// Describes the result of one aggregate call.
#[derive(Debug)]
pub(super) struct ResultSpec {
    pub(super) statistic: Statistic,
    /// From 0 to 1. Used only by percentiles and the median.
    pub(super) quantile: f64,
    pub(super) data_type: DataType,
}

/// The Rust type of the values that the state `S` aggregates.
pub(super) type InputValue<S> = <<S as AggregateState>::Input as ArrowPrimitiveType>::Native;

/// The summary of a multiset of values. The result must be the same for every sequence of calls that
/// produces the same multiset.
///
/// Counters wrap instead of panicking, because a corrupt encoded state can hold any number.
pub(super) trait AggregateState: Debug + Default + Send + Sync + 'static {
    /// The type to which the argument is cast.
    type Input: ArrowPrimitiveType<Native: HashableNumber>;

    /// Returns the value of each row.
    fn read_arguments(arguments: &[ArrayRef]) -> Result<PrimitiveArray<Self::Input>> {
        cast_values(&arguments[0])
    }

    /// Adds a value if `sign` is 1. Removes a value that was added earlier if `sign` is -1.
    fn update(&mut self, value: InputValue<Self>, sign: i64);

    fn encode(&self, out: &mut Writer<'_>);

    /// Adds the values of a state that [`Self::encode`] wrote.
    fn merge(&mut self, input: &mut Reader<'_>) -> Result<(), CodecError>;

    /// Returns the result. The caller casts it to the type in `spec`.
    fn finish(&self, spec: &ResultSpec) -> Result<ScalarValue>;

    fn heap_bytes(&self) -> usize {
        0
    }
}

pub(super) fn cast_values<T: ArrowPrimitiveType>(values: &ArrayRef) -> Result<PrimitiveArray<T>> {
    Ok(match values.as_primitive_opt::<T>() {
        Some(values) => values.clone(),
        None => cast(values.as_ref(), &T::DATA_TYPE)?.as_primitive::<T>().clone(),
    })
}

/// A number that converts to and from a hash key. Numbers that SQL considers equal have the same key.
pub(super) trait HashableNumber {
    fn into_key(self) -> u128;
    fn from_key(key: u128) -> Self;
}

impl HashableNumber for i64 {
    fn into_key(self) -> u128 {
        self as u128
    }

    fn from_key(key: u128) -> Self {
        key as Self
    }
}

impl HashableNumber for i128 {
    fn into_key(self) -> u128 {
        self as u128
    }

    fn from_key(key: u128) -> Self {
        key as Self
    }
}

impl HashableNumber for f64 {
    fn into_key(self) -> u128 {
        // Adding zero turns negative zero into zero.
        let canonical = if self.is_nan() { Self::NAN } else { self + 0.0 };
        u128::from(canonical.to_bits())
    }

    fn from_key(key: u128) -> Self {
        Self::from_bits(key as u64)
    }
}
