//! Tests of logical plans, over empty tables.

use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::datasource::empty::EmptyTable;
use datafusion::prelude::SessionContext;
use datafusion::scalar::ScalarValue;
use tricord_runtime::MemoryBudget;
use tricord_sql::schema::{TEXT, timestamp_type};

use super::*;
use crate::{session, statement};

/// Returns a session with the tables `t(a, b)` and `events(time, body)`.
fn session_state() -> SessionState {
    let context = SessionContext::new_with_state(session::template(2, &MemoryBudget::new(1 << 30)));
    let tables = [
        ("t", [("a", DataType::Int64), ("b", DataType::Int64)]),
        ("events", [("time", timestamp_type()), ("body", TEXT)]),
    ];

    for (table, columns) in tables {
        let fields = columns.map(|(name, data_type)| Field::new(name, data_type, true));
        let schema = Arc::new(Schema::new(fields.to_vec()));
        context.register_table(table, Arc::new(EmptyTable::new(schema))).unwrap();
    }
    context.state()
}

/// Checks that the printed plan of `query`, or its error, contains `expected`.
async fn check(query: &SqlQuery, expected: Result<&str, &str>) {
    let statement = statement::parse(&query.text).unwrap();
    let result = plan(&session_state(), statement, query).await;

    let (found, expected) = match (result, expected) {
        (Ok(plan), Ok(expected)) => (plan.display_indent().to_string(), expected),
        (Err(error), Err(expected)) => (error.to_string(), expected),
        (result, _) => panic!("{}: expected {expected:?}, found {result:?}", query.text),
    };
    assert!(found.contains(expected), "{}: expected {expected:?} in\n{found}", query.text);
}

#[tokio::test]
async fn sorts_and_limits_get_a_total_order() {
    let cases = [
        ("SELECT a, b FROM t ORDER BY b DESC", "Sort: t.b DESC NULLS FIRST, t.a ASC NULLS LAST\n"),
        ("SELECT a FROM t ORDER BY a", "Sort: t.a ASC NULLS LAST\n"),
        ("SELECT a, b FROM t LIMIT 3", "Sort: t.a ASC NULLS LAST, t.b ASC NULLS LAST, fetch=3"),
        ("SELECT body FROM events LIMIT 3", "Sort: events.time DESC NULLS LAST, events.body ASC NULLS LAST"),
        ("SELECT array_agg(a ORDER BY b) FROM t", "ORDER BY [t.b ASC NULLS LAST, t.a ASC NULLS LAST]"),
    ];
    for (text, expected) in cases {
        check(&SqlQuery::new(text), Ok(expected)).await;
    }
}

#[tokio::test]
async fn windows_get_tie_breakers_only_if_they_distinguish_equal_rows() {
    let cases = [
        ("row_number() OVER (ORDER BY a)", true),
        ("lag(b) OVER (ORDER BY a)", true),
        ("first_value(b) OVER (ORDER BY a)", true),
        ("max(b) OVER (ORDER BY a ROWS 1 PRECEDING)", true),
        ("rank() OVER (ORDER BY a)", false),
        ("max(b) OVER (ORDER BY a)", false),
        ("max(b) OVER ()", false),
    ];
    for (call, expected) in cases {
        let query = SqlQuery::new(format!("SELECT b, {call} FROM t"));
        let statement = statement::parse(&query.text).unwrap();
        let plan = plan(&session_state(), statement, &query).await.unwrap();

        let printed = plan.display_indent().to_string();
        assert_eq!(printed.contains("t.b ASC"), expected, "{printed}");
    }
}

#[tokio::test]
async fn text_parameters_are_converted_to_the_type_of_their_placeholder() {
    let cases = [
        ("SELECT a FROM t WHERE a > $p", "7", Ok("t.a > Int64(7)")),
        ("SELECT a FROM t LIMIT $p", "7", Ok("fetch=7")),
        ("SELECT body FROM events WHERE time > $p", "1970-01-01T00:00:01Z", Ok("Nanosecond(1000000000,")),
        ("SELECT a FROM t WHERE a > $p", "seven", Err("parameter $p: ")),
        ("SELECT a FROM t WHERE a > $other", "7", Err("the parameter $other has no value")),
        ("SELECT * FROM generate_series($p, $other)", "7", Err("the parameter $other has no value")),
    ];
    for (text, value, expected) in cases {
        let mut query = SqlQuery::new(text);
        query.parameters.insert("p".to_owned(), ScalarValue::from(value));
        check(&query, expected).await;
    }
}

#[tokio::test]
async fn description_infers_the_types_of_unbound_parameters() {
    let cases = [
        ("SELECT a FROM t LIMIT $1", Some(DataType::Int64)),
        ("SELECT body FROM events WHERE time > $1", Some(timestamp_type())),
        ("SELECT $1 AS p", None),
    ];
    for (text, expected) in cases {
        let statement = statement::parse(text).unwrap();
        let description = describe(&session_state(), statement, &SqlQuery::new(text)).await.unwrap();
        assert_eq!(description.parameter_types["1"], expected, "{text}");
    }
}

#[tokio::test]
async fn large_constants_are_allowed_only_where_they_are_not_copied_to_each_row() {
    let cases = [
        ("SELECT body FROM events WHERE body = $p", Ok("Filter: ")),
        ("SELECT body FROM events WHERE body IN ($p, 'a', 'b', 'c')", Ok("Filter: ")),
        ("SELECT $p AS p FROM events", Err("the constants of the query")),
    ];
    for (text, expected) in cases {
        let mut query = SqlQuery::new(text);
        query.parameters.insert("p".to_owned(), ScalarValue::from("x".repeat(40_000)));
        check(&query, expected).await;
    }
}

#[tokio::test]
async fn repeatable_queries_reject_volatile_functions_in_subqueries() {
    let mut query = SqlQuery::new("SELECT a FROM t WHERE a IN (SELECT b FROM t WHERE random() < 0.5)");
    query.fixed_now_ns = Some(0);
    check(&query, Err("volatile function random()")).await;
}
