//! Runs Tricord's scripts and the upstream Prometheus scripts against the in-memory evaluator.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use tricord_promql::ast::{Expr, ExprKind};
use tricord_promql::functions::Function;
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promqltest::{EvalOutcome, LocalTarget, run_script};

use crate::cases;

/// The number of `eval` commands in each Prometheus 3.14 script. All of them pass.
const UPSTREAM_EVAL_COUNTS: [(&str, usize); 21] = [
    ("aggregators", 160),
    ("at_modifier", 71),
    ("collision", 2),
    ("duration_expression", 59),
    ("extended_vectors", 169),
    ("fill-modifier", 46),
    ("functions", 431),
    ("histograms", 185),
    ("info", 42),
    ("limit", 37),
    ("literals", 25),
    ("name_label_dropping", 30),
    ("native_histograms", 522),
    ("operators", 213),
    ("range_queries", 18),
    ("selectors", 31),
    ("staleness", 17),
    ("start_timestamps", 26),
    ("subquery", 34),
    ("trig_functions", 19),
    ("type_and_unit", 58),
];

/// Runs the scripts, and returns their outcomes and a printable report.
fn run_scripts(files: Vec<(String, String)>) -> (Vec<(String, Vec<EvalOutcome>)>, String) {
    let mut report = String::new();
    let mut results = Vec::new();
    for (name, text) in files {
        let outcomes =
            run_script(&text, &mut LocalTarget::default()).unwrap_or_else(|error| panic!("{name}: {error}"));
        for outcome in &outcomes {
            if let Err(error) = &outcome.result {
                let EvalOutcome { line, query, features, .. } = outcome;
                writeln!(report, "{name}:{line} {query} {features:?}\n    {error}").unwrap();
            }
        }
        writeln!(report, "{name}: {}", format_summary(&outcomes)).unwrap();
        results.push((name, outcomes));
    }
    let outcomes: Vec<EvalOutcome> = results.iter().flat_map(|(_, outcomes)| outcomes).cloned().collect();
    writeln!(report, "all: {}", format_summary(&outcomes)).unwrap();
    (results, report)
}

#[test]
#[ignore = "needs the upstream PromQL scripts"]
fn upstream_cases_pass() {
    let (results, report) = run_scripts(cases::upstream_scripts());
    assert!(!results.is_empty(), "no upstream scripts found");
    println!("{report}");
    let mut regressions = Vec::new();
    for (name, outcomes) in results {
        let passed = outcomes.iter().filter(|outcome| outcome.result.is_ok()).count();
        let min_passed =
            UPSTREAM_EVAL_COUNTS.iter().find(|(script, _)| *script == name).map_or(0, |(_, evals)| *evals);
        if passed < min_passed {
            regressions.push(format!("{name}: {passed} of {min_passed}"));
        }
    }
    assert!(regressions.is_empty(), "fewer evals pass than before: {regressions:?}\n{report}");
}

#[test]
fn tricord_cases_pass() {
    let (results, report) = run_scripts(cases::tricord_scripts());
    println!("{report}");
    let failed = results.iter().flat_map(|(_, outcomes)| outcomes).filter(|outcome| outcome.result.is_err());
    assert_eq!(failed.count(), 0, "Tricord's test cases failed\n{report}");
}

/// Adds the names of the functions, aggregations and binary operators in `expr` to `found`.
fn collect_operations(expr: &Expr, found: &mut BTreeSet<String>) {
    expr.walk(&mut |node| {
        match &node.kind {
            ExprKind::Call(call) => found.insert(call.func.as_str().to_owned()),
            ExprKind::Aggregate(aggregate) => found.insert(aggregate.op.as_str().to_owned()),
            ExprKind::Binary(binary) => found.insert(binary.op.as_str().to_owned()),
            _ => false,
        };
    });
}

#[test]
fn tricord_cases_cover_every_operation() {
    let mut found = BTreeSet::new();
    let mut text = String::new();
    for (_, script) in cases::tricord_scripts() {
        let (outcomes, _) = run_scripts(vec![(String::new(), script)]);
        for outcome in outcomes.into_iter().flat_map(|(_, outcomes)| outcomes) {
            let options = ParserOptions { experimental_functions: true, ..ParserOptions::default() };
            if let Ok(expr) = parse(&outcome.query, &options) {
                collect_operations(&expr, &mut found);
                writeln!(text, "{expr}").unwrap();
            }
        }
    }
    let functions = Function::ALL.iter().map(|function| function.as_str());
    let aggregations =
        "sum avg count min max group stddev stdvar topk bottomk count_values quantile limitk limit_ratio";
    let operators = "+ - * / % ^ atan2 == != < <= > >= and or unless </ >/";
    let required = functions.chain(aggregations.split(' ')).chain(operators.split(' '));
    let missing: Vec<&str> = required.filter(|word| !found.contains(*word)).collect();
    assert!(missing.is_empty(), "no Tricord test case uses {missing:?}");
    let modifiers = "by without on ignoring group_left group_right offset @ start() end() bool anchored smoothed fill \
                     fill_left fill_right";
    let missing: Vec<&str> = modifiers.split_whitespace().filter(|word| !text.contains(word)).collect();
    assert!(missing.is_empty(), "no Tricord test case uses {missing:?}");
}

fn format_summary(outcomes: &[EvalOutcome]) -> String {
    let passed = |predicate: &dyn Fn(&&EvalOutcome) -> bool| {
        let selected: Vec<&EvalOutcome> = outcomes.iter().filter(predicate).collect();
        format!("{} of {}", selected.iter().filter(|outcome| outcome.result.is_ok()).count(), selected.len())
    };
    format!(
        "passed {} evals; plain {}, native histograms {}, experimental {}",
        passed(&|_| true),
        passed(&|outcome| outcome.features.is_plain()),
        passed(&|outcome| outcome.features.native_histograms),
        passed(&|outcome| outcome.features.experimental && !outcome.features.native_histograms),
    )
}
