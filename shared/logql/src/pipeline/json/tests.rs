//! Tests of the JSON scanner.

use super::super::labels::{LineLabels, RequiredNames};
use super::*;

fn extract(line: &str, required_names: Option<&RequiredNames>) -> String {
    let mut labels = LineLabels::default();
    labels.start_line(&[]);
    let result = JsonParser::default().parse(line, &mut LabelSink::new(&mut labels, required_names));
    let mut found: Vec<_> = labels.iter().map(|(name, value, _)| format!("{name}={value}")).collect();
    found.extend(result.err().map(|error| format!("! {error}")));
    found.join(" ")
}

#[track_caller]
fn check(line: &str, expected: &str) {
    assert_eq!(extract(line, None), expected);
}

#[test]
fn flattens_all_value_types() {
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
fn rejects_excessive_flattened_names() {
    let fields: Vec<String> = (0..2000).map(|index| format!("\"f{index}\":1")).collect();
    let line = |key_bytes: usize| format!("{{\"{}\":{{{}}}}}", "k".repeat(key_bytes), fields.join(","));
    assert!(!extract(&line(100), None).contains('!'));
    let labels = extract(&line(10_000), None);
    assert!(labels.ends_with(NAMES_TOO_LONG) && labels.len() < 1 << 20, "{} bytes", labels.len());
}

#[test]
fn keeps_fields_before_syntax_error() {
    check(r#"{"a":1,"b":7"#, &format!("a=1 b=7 ! {UNTERMINATED_ARRAY}"));
    check(r#"{"a":1 "b":2}"#, &format!("a=1 ! {UNTERMINATED_OBJECT}"));
    check(r#"{"a":1,"b":"x"#, &format!("a=1 ! {UNTERMINATED_STRING}"));
    check(r#"{"a":1,"b":"x\"#, &format!("a=1 ! {UNTERMINATED_STRING}"));
    check(r#"{"a":1,"b"}"#, &format!("a=1 ! {MALFORMED}"));
    check(r#"{"a":1,"b":"#, &format!("a=1 ! {MALFORMED}"));
    check(r#"{"a":NaN}"#, &format!("! {UNKNOWN_VALUE}"));
    check(r#"{"a":ü}"#, &format!("! {UNKNOWN_VALUE}"));
    check(r#"{"a":1}x"#, "a=1");
    check(r#"{"a":1,}"#, "a=1");
    for line in ["", "text", "[1]", "null"] {
        check(line, &format!("! {UNTERMINATED_OBJECT}"));
    }
}

#[test]
fn stops_after_required_labels_are_found() {
    let required_names = RequiredNames::new(["b".to_owned()]);
    assert_eq!(extract(r#"{"a":1,"b":2,"#, Some(&required_names)), "b=2");
    let required_names = RequiredNames::new(["b".to_owned(), "__error__".to_owned()]);
    assert_eq!(extract(r#"{"a":1,"b":2,"#, Some(&required_names)), format!("b=2 ! {UNTERMINATED_OBJECT}"));
}

#[test]
fn finds_quote_at_every_offset() {
    for index in 0..40 {
        let mut line = "é".repeat(20).into_bytes();
        line[index] = b'"';
        line.push(b'\\');
        assert_eq!(find_quote_or_backslash(&line), Some(index));
        assert_eq!(find_quote_or_backslash(&line[index + 1..]), Some(39 - index));
    }
    assert_eq!(find_quote_or_backslash(b"#!][ no such byte \x7f"), None);
}

proptest::proptest! {
    #[test]
    fn arbitrary_input_does_not_panic(line in r#"[{}\[\]":,a1\\u \-é]{0,40}"#) {
        extract(&line, None);
        extract(&line, Some(&RequiredNames::new(["a".to_owned()])));
    }

    #[test]
    fn parses_serde_json_output(fields in proptest::collection::btree_map("[a-z]{1,3}", ".{0,12}", 0..6)) {
        let expected: Vec<_> = fields.iter().map(|(name, value)| format!("{name}={value}")).collect();
        proptest::prop_assert_eq!(extract(&serde_json::to_string(&fields).unwrap(), None), expected.join(" "));
    }
}
