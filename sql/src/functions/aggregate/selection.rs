//! `percentile_disc` and `mode`, which select one of their values. The values can have any ordered type.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, UInt64Array, new_empty_array};
use datafusion::arrow::compute::{SortColumn, SortOptions, concat, lexsort, partition, take};
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Field, FieldRef, IntervalMonthDayNanoType};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::function::{AccumulatorArgs, AggregateFunctionSimplification, StateFieldsArgs};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::utils::format_state_name;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Expr, Signature, Volatility};

use super::constant_quantile;
use crate::postgres::time::length;

/// The suffix of the function that replaces a call with `ORDER BY … DESC`.
const DESCENDING_SUFFIX: &str = "_descending";

pub(super) fn selections() -> [Arc<AggregateUDF>; 4] {
    let function = |name: &str, suffix: &str| selection(format!("{name}{suffix}"));
    [
        function("percentile_disc", ""),
        function("percentile_disc", DESCENDING_SUFFIX),
        function("mode", ""),
        function("mode", DESCENDING_SUFFIX),
    ]
}

fn selection(name: String) -> Arc<AggregateUDF> {
    let signature = Signature::user_defined(Volatility::Immutable);
    Arc::new(AggregateUDF::new_from_impl(Selection { name, signature }))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Selection {
    name: String,
    signature: Signature,
}

impl AggregateUDFImpl for Selection {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, arg_types: &[DataType]) -> Result<Vec<DataType>> {
        // A view would keep the text of its whole batch in memory.
        let owned = |value: &DataType| if value.is_string() { DataType::LargeUtf8 } else { value.clone() };
        match (arg_types, self.name.starts_with("mode")) {
            ([value], true) => Ok(vec![owned(value)]),
            ([value, _], false) => Ok(vec![owned(value), DataType::Float64]),
            _ => plan_err!("{}() has the wrong number of arguments, or no WITHIN GROUP", self.name),
        }
    }

    fn return_type(&self, arg_types: &[DataType]) -> Result<DataType> {
        Ok(self.coerce_types(arg_types)?.swap_remove(0))
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let values = DataType::new_list(args.return_field.data_type().clone(), true);
        Ok(vec![Arc::new(Field::new(format_state_name(args.name, "values"), values, true))])
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        if args.is_distinct {
            return plan_err!("{}() does not support DISTINCT", self.name);
        }
        Ok(Box::new(SelectionAccumulator {
            chunks: vec![new_empty_array(args.return_type())],
            bytes: 0,
            quantile: constant_quantile(&self.name, &args)?,
            descending: self.name.ends_with(DESCENDING_SUFFIX),
        }))
    }

    fn supports_within_group_clause(&self) -> bool {
        true
    }

    fn simplify(&self) -> Option<AggregateFunctionSimplification> {
        Some(Box::new(remove_within_group))
    }
}

/// Removes `WITHIN GROUP`, so that DataFusion does not sort the rows. The value is also the first argument.
fn remove_within_group(mut call: AggregateFunction, _context: &SimplifyContext) -> Result<Expr> {
    if std::mem::take(&mut call.params.order_by).first().is_some_and(|sort| !sort.asc) {
        call.func = selection(format!("{}{DESCENDING_SUFFIX}", call.func.name()));
    }
    Ok(Expr::AggregateFunction(call))
}

#[derive(Debug)]
struct SelectionAccumulator {
    /// The values that are not NULL. There is at least one array.
    chunks: Vec<ArrayRef>,
    bytes: usize,
    /// `None` selects the most frequent value.
    quantile: Option<f64>,
    descending: bool,
}

impl SelectionAccumulator {
    /// Stores a copy of the values, which can be a small slice of a large array.
    fn add(&mut self, values: &ArrayRef) -> Result<()> {
        let nulls = values.logical_nulls();
        let rows = (0..values.len()).filter(|row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(*row)));
        let chunk = take(values.as_ref(), &UInt64Array::from_iter_values(rows.map(|row| row as u64)), None)?;

        self.bytes += chunk.get_array_memory_size();
        self.chunks.push(chunk);
        Ok(())
    }

    fn values(&self) -> Result<ArrayRef> {
        Ok(concat(&self.chunks.iter().map(|chunk| chunk.as_ref()).collect::<Vec<&dyn Array>>())?)
    }
}

impl Accumulator for SelectionAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        states[0].as_list::<i32>().iter().flatten().try_for_each(|values| self.add(&values))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![SingleRowListArrayBuilder::new(self.values()?).build_list_scalar()])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let values = self.values()?;
        if values.is_empty() {
            return ScalarValue::try_from(values.data_type());
        }

        // Intervals are ordered by their length.
        let intervals = values.as_primitive_opt::<IntervalMonthDayNanoType>();
        let lengths =
            intervals.map(|intervals| Arc::new(intervals.unary::<_, Decimal128Type>(length)) as ArrayRef);
        let options = Some(SortOptions { descending: self.descending, nulls_first: false });
        let keys: Vec<SortColumn> =
            lengths.into_iter().chain([values]).map(|values| SortColumn { values, options }).collect();
        let sorted = lexsort(&keys, None)?;

        let row = match self.quantile {
            Some(quantile) => ((quantile * sorted[0].len() as f64).ceil() as usize).saturating_sub(1),
            None => {
                let runs = partition(&sorted[..1])?.ranges();
                runs.into_iter().rev().max_by_key(|run| run.len()).map_or(0, |run| run.start)
            }
        };
        ScalarValue::try_from_array(&sorted[keys.len() - 1], row)
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.chunks.capacity() * size_of::<ArrayRef>() + self.bytes
    }
}
