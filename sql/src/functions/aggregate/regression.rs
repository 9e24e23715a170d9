//! The state of the correlation, the covariances and the linear regression.

use datafusion::arrow::array::{ArrayRef, Decimal128Array};
use datafusion::arrow::compute::binary;
use datafusion::arrow::datatypes::{Decimal128Type, Float64Type};
use datafusion::common::{Result, ScalarValue};
use tricord_model::codec::{CodecError, Reader, Writer};

use super::state::{AggregateState, ResultSpec, Statistic, cast_values};
use super::sum::FloatSum;
use super::variance::{FloatMoments, comoment, exact_product};

/// The quantity that an aggregate of pairs `(y, x)` returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Regression {
    Count,
    MeanX,
    MeanY,
    SquaresX,
    SquaresY,
    Products,
    SampleCovariance,
    PopulationCovariance,
    Correlation,
    Slope,
    Intercept,
    Determination,
}

pub(super) const REGRESSIONS: [(&str, Regression); 12] = [
    ("regr_count", Regression::Count),
    ("regr_avgx", Regression::MeanX),
    ("regr_avgy", Regression::MeanY),
    ("regr_sxx", Regression::SquaresX),
    ("regr_syy", Regression::SquaresY),
    ("regr_sxy", Regression::Products),
    ("covar_samp", Regression::SampleCovariance),
    ("covar_pop", Regression::PopulationCovariance),
    ("corr", Regression::Correlation),
    ("regr_slope", Regression::Slope),
    ("regr_intercept", Regression::Intercept),
    ("regr_r2", Regression::Determination),
];

#[derive(Debug, Default)]
pub(super) struct PairMoments {
    x: FloatMoments,
    y: FloatMoments,
    products: FloatSum,
}

impl PairMoments {
    fn compute(&self, regression: Regression) -> Option<f64> {
        let count = (self.x.values.count > 0).then_some(self.x.values.count as f64)?;
        let xx = self.x.numerator().unwrap_or(f64::NAN);
        let yy = self.y.numerator().unwrap_or(f64::NAN);
        let xy = comoment(&self.x.values, &self.y.values, &self.products).unwrap_or(f64::NAN);
        let slope = (xx != 0.0).then_some(xy / xx);

        let value = match regression {
            Regression::Count => count,
            Regression::MeanX => self.x.values.mean(),
            Regression::MeanY => self.y.values.mean(),
            Regression::SquaresX => xx / count,
            Regression::SquaresY => yy / count,
            Regression::Products => xy / count,
            Regression::SampleCovariance => (count > 1.0).then_some(xy / (count * (count - 1.0)))?,
            Regression::PopulationCovariance => xy / (count * count),
            Regression::Correlation => (yy != 0.0).then_some((slope? * (xy / yy)).sqrt().copysign(xy))?,
            Regression::Slope => slope?,
            Regression::Intercept => self.y.values.mean() - slope? * self.x.values.mean(),
            Regression::Determination => {
                slope.map(|slope| if yy == 0.0 { 1.0 } else { slope * (xy / yy) })?
            }
        };
        // The sign of a computed NaN depends on the platform.
        Some(if value.is_nan() { f64::NAN } else { value + 0.0 })
    }
}

impl AggregateState for PairMoments {
    /// The bits of `y` and then those of `x`.
    type Input = Decimal128Type;

    fn read_arguments(arguments: &[ArrayRef]) -> Result<Decimal128Array> {
        let y = cast_values::<Float64Type>(&arguments[0])?;
        let x = cast_values::<Float64Type>(&arguments[1])?;
        Ok(binary(&y, &x, |y, x| (i128::from(y.to_bits()) << 64) | i128::from(x.to_bits()))?)
    }

    fn update(&mut self, pair: i128, sign: i64) {
        let y = f64::from_bits((pair >> 64) as u64);
        let x = f64::from_bits(pair as u64);
        self.x.update(x, sign);
        self.y.update(y, sign);
        for term in exact_product(x, y) {
            self.products.update(term, sign);
        }
    }

    fn encode(&self, out: &mut Writer<'_>) {
        self.x.encode(out);
        self.y.encode(out);
        self.products.encode(out);
    }

    fn merge(&mut self, input: &mut Reader<'_>) -> Result<(), CodecError> {
        self.x.merge(input)?;
        self.y.merge(input)?;
        self.products.merge(input)
    }

    fn finish(&self, spec: &ResultSpec) -> Result<ScalarValue> {
        Ok(match spec.statistic {
            Statistic::Regression(regression) if regression != Regression::Count => {
                ScalarValue::Float64(self.compute(regression))
            }
            _ => ScalarValue::Int64(Some(self.x.values.count)),
        })
    }

    fn heap_bytes(&self) -> usize {
        self.x.heap_bytes() + self.y.heap_bytes() + self.products.heap_bytes()
    }
}
