//! Tests of the JSON scanner.

use super::super::labels::{LineLabels, Wanted};
use super::*;

fn read(line: &str, wanted: Option<&Wanted>) -> String {
    let mut labels = LineLabels::default();
    labels.begin(&[]);
    let result = Fields::default().read(line, &mut Sink::new(&mut labels, wanted));
    let mut found: Vec<_> = labels.iter().map(|(name, value, _)| format!("{name}={value}")).collect();
    found.extend(result.err().map(|error| format!("! {error}")));
    found.join(" ")
}

#[track_caller]
fn check(line: &str, expected: &str) {
    assert_eq!(read(line, None), expected);
}

#[test]
fn fields_of_all_kinds() {
    check(
        r#" {"n":1e3, "x" : 1.50 ,"b":true,"t":"a\n\u00e9\ud83d\ude00","z":null} "#,
        "b=true n=1e3 t=a\né😀 x=1.50",
    );
    check(r#"{"a":{"b":{"c":"deep"}},"a_b":"flat","l":[{"x":"]"}],"d":2}"#, "a_b=flat a_b_c=deep d=2");
    check(r#"{"a.b":1,"a":{"b":2},"":3,"9":4}"#, "_9=4 a_b=1");
    check(r#"{"a":{},"b":{"c":{}}}"#, "");
    check(r#"{"a":"\ud800","b":"\x"}"#, "a= b=");
}

#[test]
fn a_long_key_over_many_fields_is_a_parser_error() {
    let fields: Vec<String> = (0..2000).map(|at| format!("\"f{at}\":1")).collect();
    let line = |key_bytes: usize| format!("{{\"{}\":{{{}}}}}", "k".repeat(key_bytes), fields.join(","));
    assert!(!read(&line(100), None).contains('!'));
    let labels = read(&line(10_000), None);
    assert!(labels.ends_with(NAMES_TOO_LONG) && labels.len() < 1 << 20, "{} bytes", labels.len());
}

#[test]
fn broken_lines_give_what_stands_before_the_break() {
    check(r#"{"a":1,"b":7"#, &format!("a=1 b=7 ! {NO_END_OF_ARRAY}"));
    check(r#"{"a":1 "b":2}"#, &format!("a=1 ! {NO_END_OF_OBJECT}"));
    check(r#"{"a":1,"b":"x"#, &format!("a=1 ! {NO_END_OF_TEXT}"));
    check(r#"{"a":1,"b":"x\"#, &format!("a=1 ! {NO_END_OF_TEXT}"));
    check(r#"{"a":1,"b"}"#, &format!("a=1 ! {MALFORMED}"));
    check(r#"{"a":1,"b":"#, &format!("a=1 ! {MALFORMED}"));
    check(r#"{"a":NaN}"#, &format!("! {UNKNOWN_VALUE}"));
    check(r#"{"a":ü}"#, &format!("! {UNKNOWN_VALUE}"));
    check(r#"{"a":1}x"#, "a=1");
    check(r#"{"a":1,}"#, "a=1");
    for line in ["", "text", "[1]", "null"] {
        check(line, &format!("! {NO_END_OF_OBJECT}"));
    }
}

#[test]
fn reading_ends_when_all_is_found() {
    let wanted = Wanted::new(["b".to_owned()]);
    assert_eq!(read(r#"{"a":1,"b":2,"#, Some(&wanted)), "b=2");
    let wanted = Wanted::new(["b".to_owned(), "__error__".to_owned()]);
    assert_eq!(read(r#"{"a":1,"b":2,"#, Some(&wanted)), format!("b=2 ! {NO_END_OF_OBJECT}"));
}

#[test]
fn quotes_are_found_at_any_place() {
    for at in 0..40 {
        let mut line = "é".repeat(20).into_bytes();
        line[at] = b'"';
        line.push(b'\\');
        assert_eq!(quote_or_escape(&line), Some(at));
        assert_eq!(quote_or_escape(&line[at + 1..]), Some(39 - at));
    }
    assert_eq!(quote_or_escape(b"#!][ no such byte \x7f"), None);
}

proptest::proptest! {
    #[test]
    fn any_text_may_come(line in r#"[{}\[\]":,a1\\u \-é]{0,40}"#) {
        read(&line, None);
        read(&line, Some(&Wanted::new(["a".to_owned()])));
    }

    #[test]
    fn what_serde_writes_is_read(texts in proptest::collection::btree_map("[a-z]{1,3}", ".{0,12}", 0..6)) {
        let expected: Vec<_> = texts.iter().map(|(name, value)| format!("{name}={value}")).collect();
        proptest::prop_assert_eq!(read(&serde_json::to_string(&texts).unwrap(), None), expected.join(" "));
    }
}
