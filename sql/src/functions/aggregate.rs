//! Aggregates whose results do not depend on the order or the partitioning of rows.
//!
//! Each aggregate keeps an [`AggregateState`] in which adding a value loses no information that the result
//! needs, and rounds only at the end. Partial states travel as one binary column.

mod accumulator;
mod distinct;
mod histogram;
mod interval;
mod percentile;
mod regression;
mod selection;
mod state;
mod sum;
mod variance;

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema, TimeUnit};
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::function::{AccumulatorArgs, AggregateFunctionSimplification, StateFieldsArgs};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, ColumnarValue, Expr, GroupsAccumulator, ReversedUDAF,
    Signature, Volatility, lit,
};

use self::accumulator::{GroupedAccumulator, SingleAccumulator};
use self::distinct::DistinctValues;
use self::histogram::ExponentialHistogram;
use self::interval::IntervalSum;
use self::percentile::AllValues;
use self::regression::{PairMoments, REGRESSIONS, Regression};
use self::state::{AggregateState, ResultSpec, Statistic};
use self::sum::{DecimalSum, FloatSum, IntegerSum};
use self::variance::{FloatMoments, IntegerMoments};

/// Returns the aggregates that replace DataFusion's functions of the same names.
pub(super) fn exact_aggregates() -> Vec<Arc<AggregateUDF>> {
    let approximate = Statistic::Percentile { is_exact: false };
    let mut functions = vec![
        function("sum", &[], Statistic::Sum),
        function("avg", &["mean"], Statistic::Mean),
        function("numeric_sum", &[], Statistic::NumericSum),
        function("numeric_avg", &[], Statistic::NumericMean),
        function("var_samp", &["var", "var_sample", "variance"], Statistic::Variance { is_sample: true }),
        function("var_pop", &["var_population"], Statistic::Variance { is_sample: false }),
        function("stddev", &["stddev_samp"], Statistic::Deviation { is_sample: true }),
        function("stddev_pop", &[], Statistic::Deviation { is_sample: false }),
        function("approx_percentile", &["approx_percentile_cont", "approx_quantile"], approximate),
        function("approx_median", &[], Statistic::Median),
        function("percentile_cont", &["quantile_cont"], Statistic::Percentile { is_exact: true }),
    ];
    functions
        .extend(REGRESSIONS.map(|(name, regression)| function(name, &[], Statistic::Regression(regression))));
    functions.extend(selection::selections());
    functions
}

pub(super) fn sum_row_counts() -> Arc<AggregateUDF> {
    function("sum_row_counts", &[], Statistic::RowCount)
}

fn function(name: &'static str, aliases: &[&str], statistic: Statistic) -> Arc<AggregateUDF> {
    Arc::new(AggregateUDF::new_from_impl(ExactAggregate {
        name,
        aliases: aliases.iter().map(|alias| (*alias).to_owned()).collect(),
        statistic,
        signature: Signature::user_defined(Volatility::Immutable),
    }))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ExactAggregate {
    name: &'static str,
    aliases: Vec<String>,
    statistic: Statistic,
    signature: Signature,
}

/// The constructors of the accumulators for one state type.
struct AccumulatorFactory {
    single: fn(ResultSpec) -> Box<dyn Accumulator>,
    grouped: fn(ResultSpec) -> Box<dyn GroupsAccumulator>,
}

impl AccumulatorFactory {
    fn new<S: AggregateState>() -> Self {
        Self { single: SingleAccumulator::<S>::boxed, grouped: GroupedAccumulator::<S>::boxed }
    }

    fn for_call<S: AggregateState>(args: &AccumulatorArgs<'_>) -> Self {
        if args.is_distinct { Self::new::<DistinctValues<S>>() } else { Self::new::<S>() }
    }
}

impl ExactAggregate {
    fn factory(&self, args: &AccumulatorArgs<'_>) -> AccumulatorFactory {
        use Statistic::{Deviation, Median, Percentile, Variance};
        let factory = match (self.statistic, args.expr_fields[0].data_type()) {
            (Statistic::Regression(_), _) => AccumulatorFactory::for_call::<PairMoments>,
            (Percentile { is_exact: true }, _) => AccumulatorFactory::for_call::<AllValues>,
            (Percentile { .. } | Median, _) => AccumulatorFactory::for_call::<ExponentialHistogram>,
            (Variance { .. } | Deviation { .. }, DataType::Float64) => {
                AccumulatorFactory::for_call::<FloatMoments>
            }
            (Variance { .. } | Deviation { .. }, _) => AccumulatorFactory::for_call::<IntegerMoments>,
            (_, DataType::Float64) => AccumulatorFactory::for_call::<FloatSum>,
            (_, DataType::Decimal128(..)) => AccumulatorFactory::for_call::<DecimalSum>,
            (_, DataType::Interval(_)) => AccumulatorFactory::for_call::<IntervalSum>,
            _ => AccumulatorFactory::for_call::<IntegerSum>,
        };
        factory(args)
    }

    fn result_spec(&self, args: &AccumulatorArgs<'_>) -> Result<ResultSpec> {
        let quantile = match self.statistic {
            Statistic::Percentile { .. } => constant_quantile(self.name, args)?.unwrap_or(0.5),
            _ => 0.5,
        };
        Ok(ResultSpec { statistic: self.statistic, quantile, data_type: args.return_type().clone() })
    }
}

/// Returns the second argument of a percentile, if there is one.
fn constant_quantile(name: &str, args: &AccumulatorArgs<'_>) -> Result<Option<f64>> {
    let no_columns = RecordBatch::new_empty(Arc::new(Schema::empty()));
    match args.exprs.get(1).map(|quantile| quantile.evaluate(&no_columns)) {
        None => Ok(None),
        Some(Ok(ColumnarValue::Scalar(ScalarValue::Float64(Some(quantile)))))
            if (0.0..=1.0).contains(&quantile) =>
        {
            Ok(Some(quantile))
        }
        Some(_) => plan_err!("the percentile of {name}() must be a constant from 0 to 1"),
    }
}

impl AggregateUDFImpl for ExactAggregate {
    fn name(&self) -> &str {
        self.name
    }

    fn aliases(&self) -> &[String] {
        &self.aliases
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, arg_types: &[DataType]) -> Result<Vec<DataType>> {
        let is_regression = matches!(self.statistic, Statistic::Regression(_));
        let argument_count = if is_regression || self.supports_within_group_clause() { 2 } else { 1 };
        if arg_types.len() != argument_count {
            return plan_err!(
                "{}() expects {argument_count} argument(s), got {}",
                self.name,
                arg_types.len()
            );
        }
        let allows_intervals =
            !is_regression && !matches!(self.statistic, Statistic::Variance { .. } | Statistic::RowCount);
        let value_type = match &arg_types[0] {
            other if other.is_integer() || other.is_null() => DataType::Int64,
            DataType::Decimal32(_, scale)
            | DataType::Decimal64(_, scale)
            | DataType::Decimal128(_, scale)
            | DataType::Decimal256(_, scale)
                if self.statistic == Statistic::Sum =>
            {
                DataType::Decimal128(38, *scale)
            }
            other if other.is_numeric() && self.statistic != Statistic::RowCount => DataType::Float64,
            DataType::Duration(unit) if allows_intervals => DataType::Duration(*unit),
            DataType::Interval(unit) if matches!(self.statistic, Statistic::Sum | Statistic::Mean) => {
                DataType::Interval(*unit)
            }
            DataType::Interval(_) if allows_intervals => DataType::Duration(TimeUnit::Nanosecond),
            other => return plan_err!("{}() expects a number, got {other}; add a cast", self.name),
        };
        Ok([value_type, DataType::Float64].into_iter().take(argument_count).collect())
    }

    fn return_type(&self, arg_types: &[DataType]) -> Result<DataType> {
        let value_type = self.coerce_types(arg_types)?.swap_remove(0);
        Ok(match (self.statistic, &value_type) {
            (Statistic::Regression(Regression::Count), _) => DataType::Int64,
            (Statistic::Sum | Statistic::RowCount, _)
            | (_, DataType::Duration(_) | DataType::Interval(_)) => value_type,
            _ => DataType::Float64,
        })
    }

    fn return_field(&self, arg_fields: &[FieldRef]) -> Result<FieldRef> {
        let arg_types: Vec<_> = arg_fields.iter().map(|field| field.data_type().clone()).collect();
        let is_nullable = self.statistic != Statistic::RowCount;
        Ok(Arc::new(Field::new(self.name, self.return_type(&arg_types)?, is_nullable)))
    }

    fn default_value(&self, data_type: &DataType) -> Result<ScalarValue> {
        match self.statistic {
            Statistic::RowCount | Statistic::Regression(Regression::Count) => Ok(ScalarValue::Int64(Some(0))),
            _ => ScalarValue::try_from(data_type),
        }
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        Ok(vec![Arc::new(Field::new(format_state_name(args.name, "state"), DataType::LargeBinary, true))])
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok((self.factory(&args).single)(self.result_spec(&args)?))
    }

    fn groups_accumulator_supported(&self, _args: AccumulatorArgs) -> bool {
        true
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        Ok((self.factory(&args).grouped)(self.result_spec(&args)?))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        ReversedUDAF::Identical
    }

    fn supports_within_group_clause(&self) -> bool {
        matches!(self.statistic, Statistic::Percentile { .. })
    }

    fn simplify(&self) -> Option<AggregateFunctionSimplification> {
        match self.statistic {
            Statistic::Sum => Some(Box::new(prevent_nested_sum)),
            Statistic::Percentile { .. } => Some(Box::new(remove_within_group)),
            _ => None,
        }
    }
}

/// Adds `FILTER (WHERE true)` to a float sum. Next to a `DISTINCT` aggregate, DataFusion rewrites an unfiltered
/// `sum(x)` to `sum(sum(x))`, which would round twice.
fn prevent_nested_sum(mut call: AggregateFunction, context: &SimplifyContext) -> Result<Expr> {
    let params = &mut call.params;
    if !params.distinct && params.filter.is_none() && context.get_data_type(&params.args[0])?.is_floating() {
        params.filter = Some(Box::new(lit(true)));
    }
    Ok(Expr::AggregateFunction(call))
}

/// Rewrites `WITHIN GROUP (ORDER BY x [DESC])` to the form with two arguments.
fn remove_within_group(mut call: AggregateFunction, _context: &SimplifyContext) -> Result<Expr> {
    let is_descending = std::mem::take(&mut call.params.order_by).first().is_some_and(|sort| !sort.asc);
    if is_descending && let Some(quantile) = call.params.args.pop() {
        call.params.args.push(lit(1.0_f64) - quantile);
    }
    Ok(Expr::AggregateFunction(call))
}
