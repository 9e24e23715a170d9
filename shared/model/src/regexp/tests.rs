//! Tests of patterns that Go and `regex-syntax` interpret differently.

use proptest::prelude::*;

use super::*;

#[track_caller]
fn check(pattern: &str, matching: &[&str], non_matching: &[&str]) {
    let regex = compile_anchored(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
    for text in matching {
        assert!(regex.is_match(text), "{pattern} should match {text:?}");
    }
    for text in non_matching {
        assert!(!regex.is_match(text), "{pattern} should not match {text:?}");
    }
}

#[track_caller]
fn check_rejected(pattern: &str, message: &str) {
    let error = compile_anchored(pattern).map(|_| ()).unwrap_err();
    assert_eq!(error.to_string(), format!("error parsing regexp: {message}"), "{pattern}");
}

#[test]
fn perl_classes_match_only_ascii() {
    check(r"\d+", &["12"], &["٣", "1x"]);
    check(r"\w+", &["a_1"], &["ü"]);
    check(r"\W", &["ü", " "], &["a"]);
    check(r"[\d\s]+", &["1 2"], &["\u{a0}", "٣"]);
    check(r"[^\D]", &["1"], &["a"]);
    check(r"a\b.b", &["a b"], &["aüb_"]);
    check(r"ü\Bü", &["üü"], &[]);
    check(r"\pL\p{Greek}\P{Greek}\p{^Greek}", &["üαaa"], &["ü1aa"]);
    check("[[:alpha:][:^ascii:]]+", &["aü"], &["1"]);
}

#[test]
fn literals_follow_go_syntax() {
    check("x{", &["x{"], &["x"]);
    check("x{,5}", &["x{,5}"], &["xx"]);
    check("x{1,a}", &["x{1,a}"], &[]);
    check("x{01}", &["x{01}"], &[]);
    check("[[]", &["["], &[]);
    check("[a&&b]+", &["a&b"], &[]);
    check("[--a]", &["-", "a", "Z"], &["b"]);
    check("[+--]", &["+", ",", "-"], &["."]);
    check("[~~a]", &["~", "a"], &[]);
    check("[]a]", &["]", "a"], &["b"]);
    check("[^]a]", &["b"], &["]", "a"]);
    check(r"\Qa.b\E+", &["a.b", "a.bb"], &["axb"]);
    check(r"\Q.*", &[".*"], &["x"]);
    check(r"\<\>\_\@", &["<>_@"], &[]);
    check(r"\101\x41\x{41}", &["AAA"], &[]);
    check("(?)a(?i-i:b)(?ii)c", &["abc", "abC"], &["aBc"]);
    check("(?<n>a)(?P<m>b)", &["ab"], &[]);
    check("a.b", &["a\nb"], &[]);
    check("a b#c", &["a b#c"], &[]);
    check("", &[""], &["a"]);
    check("^a$|", &["a", ""], &["b"]);
}

#[test]
fn error_messages_match_go() {
    check_rejected("(", "missing closing ): `(`");
    check_rejected("a(b|c", "missing closing ): `a(b|c`");
    check_rejected("a)(b", "unexpected ): `a)(b`");
    check_rejected("*a", "missing argument to repetition operator: `*`");
    check_rejected("a|+?", "missing argument to repetition operator: `+?`");
    check_rejected("(?:{2})", "missing argument to repetition operator: `{2}`");
    check_rejected("a**", "invalid nested repetition operator: `**`");
    check_rejected("a+?{2}b", "invalid nested repetition operator: `+?{2}`");
    check_rejected("a{2,1}", "invalid repeat count: `{2,1}`");
    check_rejected("a{1001}", "invalid repeat count: `{1001}`");
    check_rejected("[a", "missing closing ]: `[a`");
    check_rejected("x[^", "missing closing ]: `[^`");
    check_rejected("[z-a]", "invalid character class range: `z-a`");
    check_rejected("[a--]", "invalid character class range: `a--`");
    check_rejected("[[:wrong:]]", "invalid character class range: `[:wrong:]`");
    check_rejected(r"\p{Wrong}", r"invalid character class range: `\p{Wrong}`");
    check_rejected(r"\1", r"invalid escape sequence: `\1`");
    check_rejected(r"\y", r"invalid escape sequence: `\y`");
    check_rejected(r"\8", r"invalid escape sequence: `\8`");
    check_rejected(r"\xg1", r"invalid escape sequence: `\xg1`");
    check_rejected(r"\x{110000}", r"invalid escape sequence: `\x{110000`");
    check_rejected(r"a\", "trailing backslash at end of expression: ``");
    check_rejected("(?=a)", "invalid or unsupported Perl syntax: `(?=`");
    check_rejected("(?x)a", "invalid or unsupported Perl syntax: `(?x`");
    check_rejected("(?i", "missing closing ): `(?i`");
    check_rejected("(?P<a", "invalid named capture: `(?P<a`");
    check_rejected("(?P<a-b>c)", "invalid named capture: `(?P<a-b>`");
}

proptest! {
    #[test]
    fn escaped_punctuation_matches_literally(text in "\\PC{0,20}", other in "\\PC{0,4}") {
        let escaped: String = text.chars().map(|c| if c.is_ascii_punctuation() { format!("\\{c}") } else { c.to_string() }).collect();
        let regex = compile_anchored(&escaped).unwrap();
        prop_assert!(regex.is_match(text.as_str()));
        prop_assert_eq!(regex.is_match(other.as_str()), other == text);
    }

    #[test]
    fn random_patterns_do_not_panic(pattern in r"[\\\[\](){}^$.*+?|abd019:,<>P=!i-]{0,16}") {
        let _ = compile_anchored(&pattern);
    }
}

#[test]
fn escape_regexp_output_matches_literally() {
    let text: String = (' '..='~').chain("é\n".chars()).collect();
    let pattern = compile_anchored(&escape_regexp(&text)).unwrap();
    assert!(pattern.is_match(&text) && !pattern.is_match(&text.replace('.', "x")));
}
