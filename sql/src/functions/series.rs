//! Limits the length of the series that `generate_series` and `range` produce.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::DataType;
use datafusion::catalog::{MemTable, TableFunction, TableFunctionArgs, TableFunctionImpl, TableProvider};
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::Expr;

use crate::postgres::time::{calendar_series, series_arguments};
use crate::postgres::zone::session_zone;

const MAX_SERIES_ROWS: u64 = 10_000_000;
const DAY_NS: i128 = 86_400_000_000_000;

/// Returns an upper bound for the length of the series with the arguments `[start,] end [, step]`, or 0 if
/// an argument is NULL or the step is zero.
pub(super) fn series_length(args: &[ScalarValue], includes_end: bool) -> f64 {
    let mut numbers = Vec::with_capacity(args.len());
    for arg in args {
        numbers.push(match arg {
            ScalarValue::Int64(Some(value)) | ScalarValue::TimestampNanosecond(Some(value), _) => {
                i128::from(*value)
            }
            ScalarValue::TimestampMicrosecond(Some(value), _) => i128::from(*value) * 1_000,
            ScalarValue::TimestampMillisecond(Some(value), _) | ScalarValue::Date64(Some(value)) => {
                i128::from(*value) * 1_000_000
            }
            ScalarValue::TimestampSecond(Some(value), _) => i128::from(*value) * 1_000_000_000,
            ScalarValue::Date32(Some(days)) => i128::from(*days) * DAY_NS,
            ScalarValue::IntervalMonthDayNano(Some(step)) => {
                let parts = [i64::from(step.months), i64::from(step.days), step.nanoseconds];
                if parts.iter().any(|part| *part < 0) && parts.iter().any(|part| *part > 0) {
                    // A step such as "1 month -30 days" may never reach the end.
                    return f64::INFINITY;
                }
                // A series of dates ignores the nanoseconds of a step that has days.
                let days = i128::from(step.months) * 28 + i128::from(step.days);
                if days == 0 { i128::from(step.nanoseconds) } else { days * DAY_NS }
            }
            _ if arg.is_null() => return 0.0,
            _ => return f64::INFINITY,
        });
    }
    let (distance, step) = match numbers[..] {
        [end] => (end, 1),
        [start, end] => (end - start, 1),
        [start, end, step] if step != 0 => ((end - start) * step.signum(), step.abs()),
        _ => return 0.0,
    };
    ((distance + step - i128::from(!includes_end)) / step).max(0) as f64
}

/// Adds the row limit to DataFusion's table function `generate_series` or `range`.
pub(super) fn with_row_limit(function: Arc<TableFunction>) -> Arc<TableFunction> {
    Arc::new(TableFunction::new(function.name().to_owned(), Arc::new(LimitedSeries(function))))
}

#[derive(Debug)]
struct LimitedSeries(Arc<TableFunction>);

impl TableFunctionImpl for LimitedSeries {
    fn call_with_args(&self, args: TableFunctionArgs) -> Result<Arc<dyn TableProvider>> {
        let zone = session_zone(args.session().config_options())?;
        let widen = |expr: &Expr| match expr.as_literal().filter(|value| value.data_type().is_integer()) {
            Some(value) => value.cast_to(&DataType::Int64).map(|value| Expr::Literal(value, None)),
            None => Ok(expr.clone()),
        };
        let mut exprs = args.exprs().iter().map(widen).collect::<Result<Vec<_>>>()?;
        let mut literals: Vec<_> = exprs.iter().filter_map(Expr::as_literal).cloned().collect();
        if exprs.len() == literals.len()
            && let Some(times) = series_arguments(&literals, &zone)?
        {
            literals = times.to_vec();
            exprs = times.map(|time| Expr::Literal(time, None)).to_vec();
        }

        // This validates the arguments. Rows are generated only during the scan.
        let table = self.0.create_table_provider_with_args(TableFunctionArgs::new(&exprs, args.session()))?;
        let name = self.0.name();
        if series_length(&literals, name == "generate_series") > MAX_SERIES_ROWS as f64 {
            return Err(DataFusionError::ResourcesExhausted(format!(
                "{name}() would exceed the limit of {MAX_SERIES_ROWS} rows; use a shorter range or a larger step"
            )));
        }

        let Some(times) = calendar_series(&literals, name == "generate_series", &zone) else {
            return Ok(table);
        };
        let batch = RecordBatch::try_new(table.schema(), vec![Arc::new(times)])?;
        Ok(Arc::new(MemTable::try_new(table.schema(), vec![vec![batch]])?))
    }
}
