//! The functions that SQL queries may call.
//!
//! The proxy and the data nodes register the same lists, because an encoded plan refers to functions by name.
//! DataFusion's functions are selected by name, so an upgrade never adds one unreviewed. The lists leave out
//! functions that reveal the environment (`version`), allocate by type (`arrow_cast`), or return results that
//! depend on the order of rows (`any_value`).
//!
//! - `aggregate` replaces the aggregates whose results would depend on how rows are spread over data nodes.
//! - `capped` and `cost` limit the functions that amplify their input, and charge their results to the query
//!   before they are allocated.
//! - `json` reads the JSON columns, and `planner` applies the caps to operators.

mod adapted_aggregate;
mod aggregate;
mod capped;
mod cost;
mod json;
mod planner;
mod series;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use datafusion::catalog::TableFunction;
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::planner::ExprPlanner;
use datafusion::logical_expr::{AggregateUDF, ScalarUDF, WindowUDF};

use crate::postgres;
pub use cost::{SIZE_CHECK, logical_size};

/// The name of the function behind `json ->> key`. It returns `Utf8View`.
pub const JSON_AS_TEXT: &str = "json_as_text";
/// The name of the function behind `json -> key`.
pub const JSON_GET: &str = "json_get";

/// The aggregates whose result is deterministic only with an `ORDER BY` clause.
pub const ORDER_DEPENDENT_AGGREGATES: &[&str] =
    &["array_agg", "first_value", "last_value", "nth_value", "string_agg"];

/// The allowed scalar functions of DataFusion. Review [`cost::function_cost`] when adding one.
const SCALAR_FUNCTIONS: &str = "
    arrow_typeof coalesce get_field greatest least named_struct nullif nvl nvl2 struct

    current_date current_time date_bin date_part date_trunc from_unixtime make_date make_time now timezone
    to_char to_date to_local_time to_time to_timestamp to_timestamp_micros to_timestamp_millis
    to_timestamp_nanos to_timestamp_seconds to_unixtime

    abs acos acosh asin asinh atan atan2 atanh cbrt ceil cos cosh cot degrees exp factorial floor gcd isnan
    iszero lcm ln log log10 log2 nanvl pi power radians random round signum sin sinh sqrt tan tanh trunc

    ascii bit_length btrim character_length chr concat concat_ws contains ends_with find_in_set initcap left
    levenshtein lower lpad ltrim octet_length overlay regexp_count regexp_instr regexp_like regexp_match
    regexp_replace repeat replace reverse right rpad rtrim split_part starts_with strpos substr substr_index
    to_hex translate upper

    array_any_value array_append array_compact array_concat array_dims array_distinct array_element
    array_except array_has array_has_all array_has_any array_intersect array_length array_max array_min
    array_ndims array_pop_back array_pop_front array_position array_positions array_prepend array_remove
    array_remove_all array_remove_n array_repeat array_replace array_replace_all array_replace_n array_resize
    array_reverse array_slice array_sort array_to_string array_union cardinality empty flatten generate_series
    make_array range string_to_array

    map map_entries map_extract map_keys map_values";

/// The allowed aggregates of DataFusion, in addition to [`ORDER_DEPENDENT_AGGREGATES`].
const AGGREGATE_FUNCTIONS: &str =
    "approx_distinct bit_and bit_or bit_xor bool_and bool_or count grouping max median min";

const WINDOW_FUNCTIONS: &str =
    "cume_dist dense_rank first_value lag last_value lead nth_value ntile percent_rank rank row_number";

fn is_listed(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|listed| listed == name)
}

/// Returns the allowed scalar functions.
pub fn scalar_functions() -> Vec<Arc<ScalarUDF>> {
    SCALAR_FUNCTIONS_BY_NAME.values().cloned().collect()
}

/// Returns the allowed scalar function with this name.
///
/// # Errors
/// Fails if there is none.
pub fn scalar_function(name: &str) -> Result<Arc<ScalarUDF>> {
    let function = SCALAR_FUNCTIONS_BY_NAME.get(name).cloned();
    function.ok_or_else(|| internal_datafusion_err!("the function {name} is not registered"))
}

static SCALAR_FUNCTIONS_BY_NAME: LazyLock<BTreeMap<String, Arc<ScalarUDF>>> = LazyLock::new(|| {
    let mut functions = SessionStateDefaults::default_scalar_functions();
    functions.retain(|function| is_listed(SCALAR_FUNCTIONS, function.name()));
    functions.extend(json::JsonOperation::ALL.map(json::JsonOperation::function));
    functions.push(planner::size_check());
    postgres::add_functions(&mut functions);
    functions.into_iter().map(|function| (function.name().to_owned(), capped::with_cap(function))).collect()
});

/// Returns the allowed aggregate functions.
pub fn aggregate_functions() -> Vec<Arc<AggregateUDF>> {
    static FUNCTIONS: LazyLock<Vec<Arc<AggregateUDF>>> = LazyLock::new(|| {
        let mut functions = SessionStateDefaults::default_aggregate_functions();
        functions.retain(|function| {
            is_listed(AGGREGATE_FUNCTIONS, function.name())
                || ORDER_DEPENDENT_AGGREGATES.contains(&function.name())
        });
        functions = functions.into_iter().map(adapted_aggregate::adapt).collect();
        functions.extend(aggregate::exact_aggregates());
        functions.push(sum_row_counts());
        functions
    });
    FUNCTIONS.clone()
}

/// Returns the aggregate `sum_row_counts`. It sums `Int64` values but, like `count`, returns 0 for no rows and
/// is never NULL.
pub fn sum_row_counts() -> Arc<AggregateUDF> {
    static FUNCTION: LazyLock<Arc<AggregateUDF>> = LazyLock::new(aggregate::sum_row_counts);
    Arc::clone(&FUNCTION)
}

/// Returns the allowed window functions.
pub fn window_functions() -> Vec<Arc<WindowUDF>> {
    static FUNCTIONS: LazyLock<Vec<Arc<WindowUDF>>> = LazyLock::new(|| {
        let mut functions = SessionStateDefaults::default_window_functions();
        functions.retain(|function| is_listed(WINDOW_FUNCTIONS, function.name()));
        functions
    });
    FUNCTIONS.clone()
}

/// Returns the table functions `generate_series` and `range`, with a row limit.
pub fn table_functions() -> Vec<Arc<TableFunction>> {
    static FUNCTIONS: LazyLock<Vec<Arc<TableFunction>>> = LazyLock::new(|| {
        let mut functions = SessionStateDefaults::default_table_functions();
        functions.retain(|function| matches!(function.name(), "generate_series" | "range"));
        functions.into_iter().map(series::with_row_limit).collect()
    });
    FUNCTIONS.clone()
}

/// Returns all expression planners, in the order in which they must be tried.
pub fn expr_planners() -> Vec<Arc<dyn ExprPlanner>> {
    static PLANNERS: LazyLock<Vec<Arc<dyn ExprPlanner>>> = LazyLock::new(|| {
        let mut planners = SessionStateDefaults::default_expr_planners();
        planners.insert(0, Arc::new(planner::OperatorPlanner));
        planners
    });
    PLANNERS.clone()
}
