//! Parses the queries in the Prometheus scripts, and compares the results with the `promql-parser` crate.

use tricord_promql::ast::Expr;
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promqltest::{ScriptCommand, parse_script};

use crate::cases;

#[test]
#[ignore = "needs the upstream PromQL scripts"]
fn upstream_cases_parse_and_print_losslessly() {
    let options = ParserOptions::default();
    let (mut parsed, mut compared) = (0, 0);
    for (name, text) in cases::upstream_scripts() {
        for command in parse_script(&text).unwrap_or_else(|error| panic!("{name}: {error}")) {
            let ScriptCommand::Eval(eval) = command else { continue };
            let query = eval.query;
            let expr = match parse(&query, &options) {
                Ok(expr) => expr,
                Err(_) if !eval.fail.is_empty() => continue,
                Err(error) => panic!("{query}\n{error}"),
            };
            parsed += 1;
            let printed = expr.to_string();
            assert_eq!(parse(&printed, &options).as_ref(), Ok(&expr), "{query}\n{printed}");
            let pretty = tricord_promql::format::pretty(&expr);
            assert_eq!(parse(&pretty, &options).as_ref(), Ok(&expr), "{query}\n{pretty}");
            compared += usize::from(compare_with_reference(&query, &expr));
        }
    }
    println!("{parsed} upstream queries parsed, {compared} compared with promql-parser");
    assert!(parsed > 1000 && compared > 500, "{parsed} parsed, {compared} compared");
}

/// Asserts that both parsers produce the same tree. Returns `false` if `promql-parser` cannot parse the
/// query.
#[track_caller]
fn compare_with_reference(query: &str, expr: &Expr) -> bool {
    let Ok(reference) = promql_parser::parser::parse(query) else { return false };
    // `promql-parser` prints some floats and matchers differently, so let it print both sides of the
    // comparison.
    let Ok(printed) = promql_parser::parser::parse(&expr.to_string()) else { return false };
    assert_eq!(printed.to_string(), reference.to_string(), "{query}");
    true
}
