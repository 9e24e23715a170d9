//! Tests for needle extraction.

use super::*;

fn matcher(name: &str, op: MatchOp, value: &str) -> LabelFilter {
    LabelFilter::Text(Matcher::new(name, op, value).unwrap())
}

fn is(name: &str, value: &str) -> LabelFilter {
    matcher(name, MatchOp::Equal, value)
}

fn line(op: LineOp, any: &[&str]) -> Stage {
    Stage::Line(LineFilter { op, any: any.iter().map(|text| LineNeedle::Text((*text).to_owned())).collect() })
}

fn template(label: &str, text: &str) -> Stage {
    Stage::LabelFormat(vec![LabelFormat { label: label.into(), value: LabelValue::Template(text.into()) }])
}

#[track_caller]
fn check(stages: Vec<Stage>, expected: &[&str]) {
    let found = needles(&LogExpr { matchers: Vec::new(), stages });
    let text =
        |needle: &Needle| format!("{}{}", needle.any.join("|"), if needle.ignore_case { " i" } else { "" });
    let found: Vec<_> = found.iter().map(text).collect();
    assert_eq!(found, expected);
}

fn json() -> Stage {
    Stage::Parser(Parser::Json(Vec::new()))
}

#[test]
fn line_filters_need_their_texts() {
    check(vec![line(LineOp::Contains, &["a/b"]), line(LineOp::NotContains, &["x"])], &["a/b"]);
    check(vec![line(LineOp::Contains, &["a", "b"])], &["a|b"]);
    check(vec![line(LineOp::Contains, &["a", ""])], &[]);
    check(vec![line(LineOp::Matches, &["(?i)Grüße.*x"])], &["gr i", "x i"]);
    check(vec![line(LineOp::Matches, &["(?i)Ab", "c"])], &["ab|c i"]);
    check(vec![line(LineOp::Pattern, &["<_>one<_>two"])], &["one", "two"]);
    check(vec![Stage::LineFormat("x".into()), line(LineOp::Contains, &["a"])], &[]);
    check(vec![Stage::Decolorize, line(LineOp::Contains, &["a"])], &["a"]);
    check(vec![Stage::Parser(Parser::Unpack), line(LineOp::Contains, &["a\"bc"])], &["bc|\\u"]);
}

#[test]
fn label_filters_need_their_values_unless_something_else_made_them() {
    check(vec![Stage::Label(is("id", "x/yz"))], &["x/yz"]);
    check(vec![json(), Stage::Label(is("id", "x/yz"))], &["yz|\\u"]);
    check(vec![Stage::Label(is("id", "")), Stage::Label(is("__error__", "x"))], &[]);
    check(
        vec![Stage::Label(matcher("id", MatchOp::Regex, "a|b")), Stage::Label(is("detected_level", "x"))],
        &["a|b"],
    );
    check(vec![Stage::Label(matcher("id", MatchOp::NotEqual, "a"))], &[]);
    check(vec![template("id", "{{.x}}"), Stage::Label(is("id", "a")), Stage::Label(is("b", "c"))], &["c"]);
    check(
        vec![Stage::LineFormat("x".into()), Stage::Label(is("id", "a")), json(), Stage::Label(is("id", "b"))],
        &["a"],
    );
    check(vec![Stage::Decolorize, json(), Stage::Label(is("id", "a"))], &["a|\u{1b}|\u{9b}|\\u"]);
}

#[test]
fn both_sides_of_an_or_need_something() {
    let or = |left, right| Stage::Label(LabelFilter::Or(Box::new(left), Box::new(right)));
    let and = |left, right| Stage::Label(LabelFilter::And(Box::new(left), Box::new(right)));
    check(vec![or(is("a", "x"), is("b", "y"))], &["x|y"]);
    check(vec![or(is("a", "x"), is("b", ""))], &[]);
    check(vec![and(is("a", "x"), is("b", ""))], &["x"]);
}

#[test]
fn the_logs_of_a_span_are_looked_for_by_its_id() {
    let test = template("has_id", "{{ contains \"4bf9\" __line__  }}");
    let filter = || LabelFilter::Or(Box::new(is("has_id", "true")), Box::new(is("trace_id", "4bf9")));
    check(vec![test.clone(), Stage::Label(filter())], &["4bf9|4bf9"]);
    check(vec![Stage::LineFormat("x".into()), test.clone(), Stage::Label(filter())], &[]);
    check(vec![test, Stage::Label(is("has_id", "false"))], &[]);
    let logfmt = Stage::Parser(Parser::Logfmt { strict: false, keep_empty: false, fields: Vec::new() });
    check(vec![logfmt, json(), Stage::Drop(Vec::new()), Stage::Label(is("traceID", "4bf9"))], &["4bf9|\\u"]);
}

#[test]
fn case_is_ignored_as_regular_expressions_do() {
    let mut needle = Needle { any: vec!["sky".into()], ignore_case: true, may_be_label: true };
    assert!(needle.is_in("a ſ\u{212a}Y"));
    let labels = Labels::from_pairs([("a", "SKY")]);
    assert!(needle.is_in_labels(&labels));
    needle.may_be_label = false;
    assert!(!needle.is_in_labels(&labels));
    assert!(!needle.is_in("sk y"));
}
