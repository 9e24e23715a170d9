//! The state of `percentile_cont`.

use datafusion::arrow::datatypes::Float64Type;
use datafusion::common::{Result, ScalarValue};
use tricord_model::codec::{CodecError, Reader, Writer};

use super::state::{AggregateState, ResultSpec};

/// All values, in no particular order.
#[derive(Debug, Default)]
pub(super) struct AllValues(Vec<f64>);

impl AggregateState for AllValues {
    type Input = Float64Type;

    #[inline]
    fn update(&mut self, value: f64, sign: i64) {
        if sign > 0 {
            self.0.push(value);
        } else if let Some(index) = self.0.iter().position(|other| other.total_cmp(&value).is_eq()) {
            self.0.swap_remove(index);
        }
    }

    fn encode(&self, out: &mut Writer<'_>) {
        out.u64(self.0.len() as u64);
        out.f64s(&self.0);
    }

    fn merge(&mut self, input: &mut Reader<'_>) -> Result<(), CodecError> {
        let count = input.count(size_of::<f64>())?;
        self.0.extend(input.f64s(count)?);
        Ok(())
    }

    fn finish(&self, spec: &ResultSpec) -> Result<ScalarValue> {
        let Some(last) = self.0.len().checked_sub(1) else { return Ok(ScalarValue::Float64(None)) };
        let rank = spec.quantile * last as f64;

        let mut values = self.0.clone();
        let (_, &mut lower, rest) = values.select_nth_unstable_by((rank as usize).min(last), f64::total_cmp);
        let upper = rest.iter().copied().min_by(f64::total_cmp).filter(|_| rank.fract() > 0.0);
        let value = upper.map_or(lower, |upper| lower + rank.fract() * (upper - lower));

        // The sign of a computed NaN depends on the platform.
        Ok(ScalarValue::Float64(Some(if value.is_nan() { f64::NAN } else { value })))
    }

    #[inline]
    fn heap_bytes(&self) -> usize {
        self.0.capacity() * size_of::<f64>()
    }
}
