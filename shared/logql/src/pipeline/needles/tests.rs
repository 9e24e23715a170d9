//! Tests for needle extraction.

use super::*;

fn matcher(name: &str, op: MatchOp, value: &str) -> LabelFilter {
    LabelFilter::Text(Matcher::new(name, op, value).unwrap())
}

fn equals(name: &str, value: &str) -> LabelFilter {
    matcher(name, MatchOp::Equal, value)
}

fn line_filter(op: LineOp, any: &[&str]) -> Stage {
    Stage::Line(LineFilter { op, any: any.iter().map(|text| LineNeedle::Text((*text).to_owned())).collect() })
}

fn label_template(label: &str, text: &str) -> Stage {
    Stage::LabelFormat(vec![LabelFormat { label: label.into(), value: LabelValue::Template(text.into()) }])
}

#[track_caller]
fn check(stages: Vec<Stage>, expected: &[&str]) {
    let found = needles(&LogExpr { matchers: Vec::new(), stages });
    let text = |needle: &SearchNeedle| {
        format!("{}{}", needle.any.join("|"), if needle.ignore_case { " i" } else { "" })
    };
    let found: Vec<_> = found.iter().map(text).collect();
    assert_eq!(found, expected);
}

fn json() -> Stage {
    Stage::Parser(Parser::Json(Vec::new()))
}

#[test]
fn line_filters_yield_needles() {
    check(vec![line_filter(LineOp::Contains, &["a/b"]), line_filter(LineOp::NotContains, &["x"])], &["a/b"]);
    check(vec![line_filter(LineOp::Contains, &["a", "b"])], &["a|b"]);
    check(vec![line_filter(LineOp::Contains, &["a", ""])], &[]);
    check(vec![line_filter(LineOp::Matches, &["(?i)Grüße.*x"])], &["gr i", "x i"]);
    check(vec![line_filter(LineOp::Matches, &["(?i)Ab", "c"])], &["ab|c i"]);
    check(vec![line_filter(LineOp::Pattern, &["<_>one<_>two"])], &["one", "two"]);
    check(vec![Stage::LineFormat("x".into()), line_filter(LineOp::Contains, &["a"])], &[]);
    check(vec![Stage::Decolorize, line_filter(LineOp::Contains, &["a"])], &["a"]);
    check(vec![Stage::Parser(Parser::Unpack), line_filter(LineOp::Contains, &["a\"bc"])], &["bc|\\u"]);
}

#[test]
fn label_filters_yield_needles_except_for_computed_labels() {
    check(vec![Stage::Label(equals("id", "x/yz"))], &["x/yz"]);
    check(vec![json(), Stage::Label(equals("id", "x/yz"))], &["yz|\\u"]);
    check(vec![Stage::Label(equals("id", "")), Stage::Label(equals("__error__", "x"))], &[]);
    check(
        vec![Stage::Label(matcher("id", MatchOp::Regex, "a|b")), Stage::Label(equals("detected_level", "x"))],
        &["a|b"],
    );
    check(vec![Stage::Label(matcher("id", MatchOp::NotEqual, "a"))], &[]);
    check(
        vec![label_template("id", "{{.x}}"), Stage::Label(equals("id", "a")), Stage::Label(equals("b", "c"))],
        &["c"],
    );
    check(
        vec![
            Stage::LineFormat("x".into()),
            Stage::Label(equals("id", "a")),
            json(),
            Stage::Label(equals("id", "b")),
        ],
        &["a"],
    );
    check(vec![Stage::Decolorize, json(), Stage::Label(equals("id", "a"))], &["a|\u{1b}|\u{9b}|\\u"]);
}

#[test]
fn or_requires_needles_on_both_sides() {
    let or = |left, right| Stage::Label(LabelFilter::Or(Box::new(left), Box::new(right)));
    let and = |left, right| Stage::Label(LabelFilter::And(Box::new(left), Box::new(right)));
    check(vec![or(equals("a", "x"), equals("b", "y"))], &["x|y"]);
    check(vec![or(equals("a", "x"), equals("b", ""))], &[]);
    check(vec![and(equals("a", "x"), equals("b", ""))], &["x"]);
}

#[test]
fn grafana_trace_to_logs_query_yields_id_needle() {
    let has_id_stage = label_template("has_id", "{{ contains \"4bf9\" __line__  }}");
    let filter = || LabelFilter::Or(Box::new(equals("has_id", "true")), Box::new(equals("trace_id", "4bf9")));
    check(vec![has_id_stage.clone(), Stage::Label(filter())], &["4bf9|4bf9"]);
    check(vec![Stage::LineFormat("x".into()), has_id_stage.clone(), Stage::Label(filter())], &[]);
    check(vec![has_id_stage, Stage::Label(equals("has_id", "false"))], &[]);
    let logfmt = Stage::Parser(Parser::Logfmt { strict: false, keep_empty: false, fields: Vec::new() });
    check(
        vec![logfmt, json(), Stage::Drop(Vec::new()), Stage::Label(equals("traceID", "4bf9"))],
        &["4bf9|\\u"],
    );
}

#[test]
fn case_folding_matches_regex_semantics() {
    let mut needle = SearchNeedle { any: vec!["sky".into()], ignore_case: true, may_be_label: true };
    assert!(needle.is_in("a ſ\u{212a}Y"));
    let labels = Labels::from_pairs([("a", "SKY")]);
    assert!(needle.is_in_labels(&labels));
    needle.may_be_label = false;
    assert!(!needle.is_in_labels(&labels));
    assert!(!needle.is_in("sk y"));
}
