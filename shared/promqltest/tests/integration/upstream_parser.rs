//! Parses the queries in the Prometheus scripts, and their printed forms.

use tricord_promql::parser::{ParserOptions, parse};
use tricord_promqltest::{ScriptCommand, parse_script};

use crate::cases;

#[test]
#[ignore = "needs the upstream PromQL scripts"]
fn upstream_cases_parse_and_print_losslessly() {
    let options = ParserOptions::default();
    let mut parsed = 0;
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
        }
    }
    assert!(parsed > 1000, "{parsed} parsed");
}
