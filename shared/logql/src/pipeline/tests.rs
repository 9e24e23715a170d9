//! Tests that run complete pipelines on manually built syntax trees.

use tricord_model::{Labels, Matcher};

use super::*;
use crate::ast::{
    Comparison, Conversion, LabelFilter, LabelSelector, LineFilter, LineNeedle, LineOp, Parser, Stage,
};

fn log(stages: Vec<Stage>) -> LogExpr {
    LogExpr { matchers: Vec::new(), stages }
}

fn json() -> Stage {
    Stage::Parser(Parser::Json(Vec::new()))
}

fn contains(text: &str) -> Stage {
    Stage::Line(LineFilter { op: LineOp::Contains, any: vec![LineNeedle::Text(text.into())] })
}

fn equals(name: &str, value: &str) -> Stage {
    Stage::Label(LabelFilter::Text(Matcher::equal(name, value)))
}

fn greater_than(name: &str, value: f64) -> Stage {
    Stage::Label(LabelFilter::Number(name.into(), Comparison::Greater, value))
}

fn run_one(pipeline: &mut Pipeline, line: &str) -> Option<String> {
    let output = pipeline.run(&PipelineInput { time_ns: 0, line, metadata: &[("id", "7")] })?;
    let labels: Vec<_> = output.labels.iter().map(|(name, value, _)| format!("{name}={value}")).collect();
    Some(format!("{} {}", output.line, labels.join(" ")))
}

#[track_caller]
fn check(stages: Vec<Stage>, required_labels: &RequiredLabels, line: &str, expected: Option<&str>) {
    let mut pipeline = Pipeline::new(&log(stages), None, required_labels, 0).unwrap();
    pipeline.set_stream(&Labels::from_pairs([("app", "shop")]));
    // Run twice to check that buffers are reused correctly.
    for _ in 0..2 {
        assert_eq!(run_one(&mut pipeline, line).as_deref(), expected);
    }
}

#[test]
fn line_filters_see_output_of_last_rewrite() {
    check(
        vec![Stage::Decolorize, contains("\u{1b}[1mx")],
        &RequiredLabels::All,
        "\u{1b}[1mx",
        Some("x app=shop id=7"),
    );
    check(vec![json(), contains("a")], &RequiredLabels::All, "b", None);
    let unpacked = r#"{"_entry":"x","a":"b"}"#;
    check(vec![Stage::Parser(Parser::Unpack), contains("_entry")], &RequiredLabels::All, unpacked, None);
    check(
        vec![Stage::Parser(Parser::Unpack), contains("x")],
        &RequiredLabels::All,
        unpacked,
        Some("x a=b app=shop id=7"),
    );
}

#[test]
fn skipped_parsing_reports_no_errors() {
    let line_with_error = "x __error__=JSONParserErr __error_details__=Value looks like object, but can't find closing '}' symbol";
    check(vec![json()], &RequiredLabels::All, "x", Some(&format!("{line_with_error} app=shop id=7")));
    check(vec![json()], &RequiredLabels::Only(Vec::new()), "x", Some("x app=shop id=7"));
    check(
        vec![json()],
        &RequiredLabels::Only(vec!["a".into()]),
        "x",
        Some(&format!("{line_with_error} app=shop id=7")),
    );
    check(
        vec![json()],
        &RequiredLabels::Only(vec!["a".into()]),
        r#"{"b":1,"a":2,"#,
        Some(r#"{"b":1,"a":2, a=2 app=shop id=7"#),
    );
    let dropped = Stage::Drop(vec![
        LabelSelector::Name("__error__".into()),
        LabelSelector::Name("__error_details__".into()),
    ]);
    check(vec![json(), dropped], &RequiredLabels::All, "x", Some("x app=shop id=7"));
}

#[test]
fn error_filter_sees_later_number_conversion_error() {
    let stages = || vec![json(), equals("__error__", ""), greater_than("a", 1.0)];
    check(stages(), &RequiredLabels::Only(Vec::new()), r#"{"a":"x"}"#, None);
    check(stages(), &RequiredLabels::Only(Vec::new()), r#"{"a":2}"#, Some(r#"{"a":2} a=2 app=shop id=7"#));
}

#[test]
fn filters_after_parser_match_stream_and_metadata_labels() {
    for (name, value) in [("app", "shop"), ("id", "7"), ("a", "é")] {
        let line = r#"{"a":"\u00e9"}"#;
        let expected = format!("{line} a=é app=shop id=7");
        check(vec![json(), equals(name, value)], &RequiredLabels::All, line, Some(&expected));
        check(vec![json(), equals(name, "other")], &RequiredLabels::All, line, None);
    }
}

#[test]
fn results_do_not_depend_on_prefilter_selectivity() {
    let mut pipeline =
        Pipeline::new(&log(vec![json(), greater_than("a", 1.0)]), None, &RequiredLabels::All, 0).unwrap();
    for iteration in 0..10_000 {
        // Alternate long runs of passing and failing lines, so that the label prefilter turns off and on.
        let passes = iteration / 3000 % 2 == 0;
        let line = if passes { r#"{"a":2,"b":3}"# } else { r#"{"a":1,"b":3}"# };
        assert_eq!(run_one(&mut pipeline, line), passes.then(|| format!("{line} a=2 b=3 id=7")));
    }
}

#[test]
fn unwrap_converts_label_values() {
    let unwrap = |label: &str, conversion, filters| Unwrap { label: label.into(), conversion, filters };
    let no_error = || vec![LabelFilter::Text(Matcher::equal("__error__", ""))];
    let cases = [
        (unwrap("a", Conversion::Duration, Vec::new()), Some(1.5)),
        (unwrap("b", Conversion::Bytes, Vec::new()), Some(2000.0)),
        (unwrap("a", Conversion::None, Vec::new()), Some(0.0)),
        (unwrap("a", Conversion::None, no_error()), None),
        (unwrap("c", Conversion::None, Vec::new()), None),
        (unwrap("id", Conversion::None, no_error()), Some(7.0)),
    ];
    for (unwrap, expected) in cases {
        let mut pipeline = Pipeline::new(&log(vec![json()]), Some(&unwrap), &RequiredLabels::All, 0).unwrap();
        let input = PipelineInput { time_ns: 0, line: r#"{"a":"1.5s","b":"2KB"}"#, metadata: &[("id", "7")] };
        assert_eq!(pipeline.run(&input).and_then(|output| output.value), expected, "{unwrap:?}");
    }
}
