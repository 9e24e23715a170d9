//! Runs SQL in a session that has only the allowed functions.

use std::sync::atomic::{AtomicU32, Ordering};

use datafusion::arrow::util::display::array_value_to_string;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::SessionStateBuilder;
use datafusion::prelude::{SessionConfig, SessionContext};
use tricord_model::allocation::{self, MemoryAccount};
use tricord_runtime::MeteredFuture;

use super::*;

/// Returns the rows separated by `; ` and their values by `,`. NULL is empty.
async fn query(sql: &str, partitions: usize, batch_size: usize) -> Result<String> {
    let config = SessionConfig::new()
        .with_target_partitions(partitions)
        .with_batch_size(batch_size)
        .set_str("datafusion.sql_parser.dialect", "postgresql");
    let state = SessionStateBuilder::new()
        .with_config(config)
        .with_scalar_functions(scalar_functions())
        .with_aggregate_functions(aggregate_functions())
        .with_window_functions(window_functions())
        .with_table_function_list(table_functions())
        .with_expr_planners(expr_planners())
        .build();
    let mut rows = Vec::new();
    for batch in SessionContext::new_with_state(state).sql(sql).await?.collect().await? {
        for row in 0..batch.num_rows() {
            let values = batch.columns().iter().map(|column| array_value_to_string(column, row).unwrap());
            rows.push(values.collect::<Vec<_>>().join(","));
        }
    }
    Ok(rows.join("; "))
}

async fn check(sql: &str, expected: &str) {
    for (partitions, batch_size) in [(1, 8192), (3, 2)] {
        assert_eq!(query(sql, partitions, batch_size).await.unwrap(), expected, "{sql}");
    }
}

async fn check_error(sql: &str, expected: &str) -> DataFusionError {
    let error = query(sql, 1, 8192).await.unwrap_err();
    assert!(error.to_string().contains(expected), "{sql}: {error}");
    error
}

/// Returns a table `t(i, x)` with these values of `x`. `i` counts from 0.
fn table(data_type: &str, values: &str) -> String {
    let rows = values.split(' ').enumerate().map(|(i, value)| format!("({i}, '{value}'::{data_type})"));
    format!("(VALUES {}) t(i, x)", rows.collect::<Vec<_>>().join(", ").replace("'NULL'", "NULL"))
}

#[tokio::test]
async fn lists_contain_exactly_the_allowed_functions() {
    let (scalars, aggregates) = (scalar_functions(), aggregate_functions());
    for name in SCALAR_FUNCTIONS.split_whitespace() {
        assert!(scalars.iter().any(|function| function.name() == name), "{name}");
    }
    for name in AGGREGATE_FUNCTIONS.split_whitespace().chain(ORDER_DEPENDENT_AGGREGATES.iter().copied()) {
        assert!(aggregates.iter().any(|function| function.name() == name), "{name}");
    }
    assert_eq!(window_functions().len(), WINDOW_FUNCTIONS.split_whitespace().count());
    check_error("SELECT version()", "Invalid function").await;
}

#[tokio::test]
async fn sums_are_exact() {
    let floats = table("float8", "1e100 1 NULL -1e100 1");
    check(&format!("SELECT sum(x), avg(x), sum(DISTINCT x) FROM {floats}"), "2.0,0.5,1.0").await;
    check(&format!("SELECT sum(x), count(DISTINCT i / 2) FROM {floats}"), "2.0,3").await;
    let grouped = format!("SELECT sum(x) FILTER (WHERE i < 4) FROM {floats} GROUP BY i = 2 ORDER BY 1");
    check(&grouped, "1.0; ").await;

    let integers = table("bigint", "9223372036854775807 5 -9223372036854775807");
    check(&format!("SELECT sum(x) FROM {integers}"), "5").await;
    check(&format!("SELECT sum(x::numeric(30, 1)) FROM {integers}"), "5.0").await;
    check(&format!("SELECT sum(x), sum_row_counts(x) FROM {integers} WHERE i > 9"), ",0").await;
    check_error(&format!("SELECT sum(x) FROM {integers} WHERE i < 2"), "integer overflow").await;
    let durations = "SELECT to_timestamp(value) - to_timestamp(0) AS d FROM range(4)";
    check(&format!("SELECT sum(d)::bigint, avg(d)::bigint FROM ({durations})"), "6000000000,1500000000")
        .await;
}

#[tokio::test]
async fn variance_is_accurate_for_a_large_mean() {
    for values in [
        table("bigint", "1800000000000000001 1800000000000000003 1800000000000000005"),
        table("float8", "1000000000000001 1000000000000003 1000000000000005"),
    ] {
        check(&format!("SELECT variance(x), stddev(x), var_pop(x) * 3 FROM {values}"), "4.0,2.0,8.0").await;
        check(&format!("SELECT var_samp(x), stddev_pop(x) FROM {values} WHERE i = 0"), ",0.0").await;
    }
}

#[tokio::test]
async fn sliding_windows_forget_removed_values() {
    let values = table("float8", "NaN inf 1e100 2 2 4");
    for (call, expected) in [
        ("sum(x)", "NaN; NaN; inf; 1e100; 4.0; 6.0"),
        ("sum(DISTINCT x)", "NaN; NaN; inf; 1e100; 2.0; 6.0"),
        ("var_pop(x) < 2", "false; false; false; false; true; true"),
        ("approx_median(x) = 3", "false; false; false; false; false; true"),
    ] {
        let call = call.replacen(')', ") OVER (ORDER BY i ROWS 1 PRECEDING)", 1);
        check(&format!("SELECT {call} FROM {values} ORDER BY i"), expected).await;
    }
}

#[tokio::test]
async fn percentiles_are_within_one_percent() {
    for quantile in ["0", "0.1", "0.5", "0.99", "1"] {
        let ratio = format!("approx_percentile(x, {quantile}) / percentile_cont(x, {quantile}::float8)");
        let values = "SELECT value % 2 AS g, power(value - 100.5, 3) AS x FROM range(500)";
        check(&format!("SELECT abs({ratio} - 1) < 0.01 FROM ({values}) GROUP BY g"), "true; true").await;
    }
    check("SELECT approx_percentile_cont(0.25) WITHIN GROUP (ORDER BY value DESC) FROM range(101)", "75.0")
        .await;
    check_error("SELECT approx_percentile(value, 2) FROM range(3)", "constant from 0 to 1").await;
    check_error("SELECT approx_percentile(value, value) FROM range(3)", "constant from 0 to 1").await;
}

/// A query that ends after 100 checks.
#[derive(Default)]
struct EndingQuery(AtomicU32);

impl MemoryAccount for EndingQuery {
    fn add(&self, _: i64) -> bool {
        true
    }

    fn is_abandoned(&self) -> bool {
        self.0.fetch_add(1, Ordering::Relaxed) >= 100
    }
}

#[tokio::test]
async fn functions_stop_within_a_value_and_between_rows_when_the_query_ends() {
    for sql in [
        "SELECT regexp_count(repeat('a', 1000 + value), 'a*b|a') FROM range(1)",
        "SELECT md5(value::text) FROM range(1000)",
        "SELECT median(value) OVER (ORDER BY value) FROM range(1000)",
        "SELECT percentile_cont(value, 0.5) OVER (ORDER BY value) FROM range(1000)",
        r#"SELECT "~~ any"(value::text, make_array(repeat('_', 20))) FROM range(1000)"#,
    ] {
        let account = Arc::new(EndingQuery::default());
        allocation::with_account(Some(account), || MeteredFuture::new(check_error(sql, "was cancelled")))
            .await;
    }
}

#[tokio::test]
async fn amplifying_functions_are_capped() {
    for expression in [
        "repeat('x', 2000000000)",
        "repeat('x', 100000)",
        "repeat('x', 100000 + value)",
        "lpad('x', 2000000000 + value)",
        "replace(repeat('x', 5000), 'x', repeat('y', 5000))",
        "regexp_replace(repeat('x', 5000), 'x', repeat('y', 5000), 'g')",
        "concat(repeat('x', 10000), NULL, repeat('y', 10000), value)",
        "repeat('x', 10000) || value || repeat('y', 10000)",
        "ARRAY[repeat('x', 10000), repeat('y', 10000), value::text]",
        "array_repeat(value, 2000000000)",
        "array_resize(ARRAY[value], 2000000000)",
        "array_to_string(range(1000), repeat('x', 16000))",
        "range(value, 2000000000)",
        "levenshtein(repeat('x', 1000), repeat('y', 1000) || value)",
    ] {
        let error =
            check_error(&format!("SELECT {expression} FROM range(8192)"), "would exceed the limit").await;
        assert!(matches!(error.find_root(), DataFusionError::ResourcesExhausted(_)), "{expression}: {error}");
    }
    check_error("SELECT * FROM generate_series(0, 10000000)", "10000000 rows").await;
    let series = "range(TIMESTAMP '2026-01-01', TIMESTAMP '2027-01-01', INTERVAL '1 second')";
    check_error(&format!("SELECT * FROM {series}"), "10000000 rows").await;
    check("SELECT * FROM range(10000000) LIMIT 1", "0").await;
    check("SELECT repeat('x', 2) || 1, 'x' || NULL, ARRAY[1] || 2", "xx1,,[1, 2]").await;
}

#[tokio::test]
async fn pessimistic_bound_does_not_fail_a_batch_that_fits() {
    let replaced = "regexp_replace(lpad(value::text, 200), 'z', repeat('y', 200), 'g')";
    let sql = format!("SELECT sum(btrim({replaced})::bigint * value) FROM range(8192)");
    let expected: i64 = (0..8192_i64).map(|value| value * value).sum();
    assert_eq!(query(&sql, 1, 8192).await.unwrap(), expected.to_string());
}
