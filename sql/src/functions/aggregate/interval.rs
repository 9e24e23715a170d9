//! The state of `sum` and `avg` of intervals.

use datafusion::arrow::datatypes::{IntervalMonthDayNano, IntervalMonthDayNanoType};
use datafusion::common::{Result, ScalarValue};
use tricord_model::codec::{CodecError, Reader, Writer};

use super::state::{AggregateState, HashableNumber, ResultSpec, Statistic};
use super::sum::IntegerSum;
use crate::postgres::time::{divide, from_length, length, new_interval};

/// The sums of the months, the days and the nanoseconds.
#[derive(Debug, Default)]
pub(super) struct IntervalSum([IntegerSum; 3]);

impl AggregateState for IntervalSum {
    type Input = IntervalMonthDayNanoType;

    fn update(&mut self, value: IntervalMonthDayNano, sign: i64) {
        let fields = [value.months.into(), value.days.into(), value.nanoseconds];
        self.0.iter_mut().zip(fields).for_each(|(sum, field)| sum.update(field, sign));
    }

    fn encode(&self, out: &mut Writer<'_>) {
        self.0.iter().for_each(|sum| sum.encode(out));
    }

    fn merge(&mut self, input: &mut Reader<'_>) -> Result<(), CodecError> {
        self.0.iter_mut().try_for_each(|sum| sum.merge(input))
    }

    fn finish(&self, spec: &ResultSpec) -> Result<ScalarValue> {
        let [months, days, nanos] = &self.0;
        if nanos.count <= 0 {
            return Ok(ScalarValue::IntervalMonthDayNano(None));
        }
        if spec.statistic == Statistic::Sum {
            return Ok(ScalarValue::IntervalMonthDayNano(Some(new_interval(
                months.sum, days.sum, nanos.sum,
            )?)));
        }

        // The sum of the nanoseconds need not fit in an interval, so whole milliseconds are divided separately.
        let rest = nanos.sum % (i128::from(nanos.count) * 1_000_000);
        let quotient = (nanos.sum - rest) / i128::from(nanos.count);
        let part = divide(new_interval(months.sum, days.sum, rest)?, nanos.count as f64)?;
        let mean = new_interval(
            part.months.into(),
            part.days.into(),
            quotient.saturating_add(part.nanoseconds.into()),
        )?;
        Ok(ScalarValue::IntervalMonthDayNano(Some(mean)))
    }
}

impl HashableNumber for IntervalMonthDayNano {
    fn into_key(self) -> u128 {
        length(self) as u128
    }

    fn from_key(key: u128) -> Self {
        from_length(key as i128).unwrap_or_default()
    }
}
