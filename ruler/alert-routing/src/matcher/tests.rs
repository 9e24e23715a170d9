//! Tests of the matcher syntax and of matching.

use super::*;
use crate::labels::test_labels;

#[track_caller]
fn check(input: &str, expected: &str) {
    let matchers = MatcherSet(LabelMatcher::parse_list(input).unwrap());
    assert_eq!(matchers.to_string(), expected);
    assert_eq!(LabelMatcher::parse_list(expected).unwrap(), matchers.0);
}

#[test]
fn quotes_braces_and_a_trailing_comma_are_optional() {
    check("", "{}");
    check("a=b", r#"{a="b"}"#);
    check(r#"{ a = "b" , c!=d e,f=~5..,g!~, }"#, r#"{a="b",c!="d e",f=~"5..",g!~""}"#);
    check(" {a=\"b\"}\n", r#"{a="b"}"#);
    check(r#"a="x,y}",b==c,d='e'"#, r#"{a="x,y}",b="=c",d="'e'"}"#);
}

#[test]
fn unknown_escapes_are_literal() {
    check(r#"a="\"x\",\n\\",b=~"\d+",c=d\"#, r#"{a="\"x\",\n\\",b=~"\\d+",c="d\\"}"#);
    assert_eq!(LabelMatcher::parse(r#"a="\n\t""#).unwrap().value(), "\n\\t");
}

#[test]
fn names_can_be_any_text() {
    check(r#"service.name=a,"服务"=b,"c, \"d\"="!=e"#, r#"{service.name="a",服务="b","c, \"d\"="!="e"}"#);
}

#[test]
fn rejects_invalid_matchers() {
    for (input, expected) in [
        ("a", "expected a label name"),
        ("a b=c", "expected a label name"),
        ("a=b,,c=d", "expected a label name"),
        ("=b", "must not be empty"),
        ("\"a=b", "name has no closing quote"),
        (r#"a="b\""#, "value has no closing quote"),
        ("a=b\"c", "unescaped double quote"),
        ("a=\"b\"c", "unescaped double quote"),
        ("a=~(b", "invalid matcher `a=~(b`: error parsing regexp: missing closing ): `(b`"),
        ("a=~*", "missing argument to repetition operator"),
    ] {
        let error = LabelMatcher::parse_list(input).unwrap_err().0;
        assert!(error.contains(expected), "{input}: {error}");
    }
}

#[test]
fn regular_expressions_are_anchored_and_missing_labels_are_empty() {
    for (matcher, labels, expected) in [
        ("a=~x|y", "a=y", true),
        ("a=~x|y", "a=xy", false),
        ("a=~x|y.z", "a=y\nz", false),
        ("a=~(?s)y.z", "a=y\nz", true),
        ("a=", "b=x", true),
        ("a!=x", "b=x", true),
        ("a!~.*", "b=x", false),
    ] {
        assert_eq!(
            LabelMatcher::parse(matcher).unwrap().matches(&test_labels(labels)),
            expected,
            "{matcher}"
        );
    }
}

#[test]
fn converts_from_and_to_the_api_form() {
    for (flags, expected) in [
        ("", "a=b"),
        ("isEqual: false", "a!=b"),
        ("isRegex: true, isEqual: null", "a=~b"),
        ("isRegex: true, isEqual: false", "a!~b"),
    ] {
        let matcher: LabelMatcher =
            tricord_yaml::from_str(&format!("{{name: a, value: b, {flags}}}")).unwrap();
        assert_eq!(Ok(&matcher), LabelMatcher::parse(expected).as_ref());
        assert_eq!(LabelMatcher::try_from(ApiMatcher::from(matcher.clone())), Ok(matcher));
    }
}

#[test]
fn regex_bytes_reflect_the_compiled_size() {
    let bytes = |text| LabelMatcher::parse(text).unwrap().regex_bytes();
    assert_eq!(bytes("a=b"), 0);
    assert!((1..32 << 10).contains(&bytes("a=~b.*")), "{}", bytes("a=~b.*"));
    assert!(bytes(r"a=~\pL{10}") > 100 << 10);
}
