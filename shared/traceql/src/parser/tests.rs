//! Tests for the TraceQL parser.

use super::*;

fn parse_and_print(text: &str) -> String {
    match parse(text) {
        Ok(query) => query.to_string(),
        Err(error) => format!("rejected: {error}"),
    }
}

/// The printed form makes precedence explicit with parentheses and must parse back to the same tree.
#[test]
fn operator_precedence_matches_tempo() {
    let cases = [
        ("", "{ true }"),
        ("{}", "{ true }"),
        ("{ .a || .b && .c }", "{ (.a || .b) && .c }"),
        ("{ .a = 1 || .b = 2 && .c = 3 }", "{ ((.a = 1) || (.b = 2)) && (.c = 3) }"),
        ("{ !.a = .b }", "{ !.a = .b }"),
        ("{ !(.a = .b) }", "{ !(.a = .b) }"),
        ("{ .a + 2 * 3 ^ 2 ^ 1 > -4 }", "{ (.a + (2 * (3 ^ (2 ^ 1)))) > -4 }"),
        ("{ nil != span.a-1 }", "{ span.a-1 != nil }"),
        ("{ span.\"a b\".c = `\\d` }", "{ span.\"a b.c\" = \"\\\\d\" }"),
        ("{ some(event, event.a || event.b) && true }", "{ some(event, event.a || event.b) && true }"),
        ("{ parent.a-1 = parent.span.b }", "{ parent.a-1 = parent.span.b }"),
        ("{ parent.\"resource.a\" = parent.resource.a }", "{ parent.\"resource.a\" = parent.resource.a }"),
        ("{ parent.\"5\" = 5 }", "{ parent.\"5\" = 5 }"),
        ("{ parent.event.a = nil } | by(parent.x)", "{ parent.event.a = nil } | by(parent.x)"),
        ("{ span:duration > 1.5s && trace:rootName = \"x\" }", "{ (duration > 1.5s) && (rootName = \"x\") }"),
        ("{.a} || {.b} && {.c}", "({ .a } || { .b }) && { .c }"),
        ("{.a} && {.b} >> {.c} !~ {.d}", "{ .a } && (({ .b } >> { .c }) !~ { .d })"),
        ("({.a} | count() > 2) &>> {.b}", "({ .a } | count() > 2) &>> { .b }"),
        ("{.a} // all\n| by(name) | coalesce()", "{ .a } | by(name) | coalesce()"),
        ("select(span.a) | avg(duration + 1) <= 2ms", "select(span.a) | avg(duration + 1) <= 2ms"),
        ("{.a} | rate() by (name, .b) with(sample=true)", "{ .a } | rate() by(name, .b) with(sample=true)"),
        ("{} | quantile_over_time(duration, .9, 1)", "{ true } | quantile_over_time(duration, 0.9, 1.0)"),
        ("{} | rate() | topk(3) > 1s != 2", "{ true } | rate() | topk(3) > 1.0 != 2.0"),
        ("{} | compare({.a}, 3, 1, 2)", "{ true } | compare({ .a }, 3, 1, 2)"),
        (
            "({.a} | rate()) / ({} | rate()) * 100 > 5",
            "(({ .a } | rate()) / ({ true } | rate())) * 100.0 > 5.0",
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(parse_and_print(text), expected, "{text}");
        assert_eq!(parse(expected).unwrap(), parse(text).unwrap(), "{text}");
    }
}

#[test]
fn errors_report_position_and_cause() {
    let cases = [
        ("{", "character 2: expected a field or a value, found the end"),
        ("{ .a = }", "character 8: expected a field or a value, found `}`"),
        ("{\n .a = short }", "line 2, character 7: unknown field short"),
        ("{ name = true }", "character 3: name and true have different types"),
        ("{ name }", "{ name } is not a boolean expression"),
        ("{ status =~ \"e.*\" }", "different types"),
        ("{ name =~ \"(\" }", "invalid regular expression"),
        ("{ name = nil }", "never nil"),
        ("{ .a > nil }", "nil can only be compared with"),
        ("{ .a = 99999999999999999999 }", "too large"),
        ("{ .a = 5x }", "5x is neither a number nor a duration"),
        ("{ .a = \"b }", "no closing quote"),
        ("{ .a = \"\\q\" }", "invalid escape sequence"),
        ("{ span. = 1 }", "missing attribute name"),
        ("{ parent.span. = 1 }", "missing attribute name"),
        ("{ some(span, true) }", "`event` or `link`"),
        ("{ some(event, 5) }", "some() requires a boolean expression"),
        ("coalesce()", "cannot be the first stage"),
        ("{} | count()", "a comparison such as"),
        ("{} | count() > \"a\"", "a number or a duration"),
        ("{} | avg(name) > 1", "name is not a number"),
        ("{} | by(5)", "does not reference a span attribute"),
        ("{} | rate() by(.a, .b, .c, .d, .e, .f)", "at most 5"),
        ("{} | rate() | rate()", "`topk` or `bottomk`"),
        ("{} | rate() + 1", "found `+`"),
        ("{} | compare({.a}) > 1", "compare() must be the last stage"),
        ("{} | quantile_over_time(duration, 2)", "between 0 and 1"),
        ("{} with()", "the name of a hint"),
        ("rate()", "found `rate`"),
    ];
    for (text, expected) in cases {
        let found = parse_and_print(text);
        assert!(found.starts_with("rejected") && found.contains(expected), "{text}: {found}");
    }
    let deep = |depth: usize| format!("{{ {}true{} }}", "(".repeat(depth), ")".repeat(depth));
    assert!(
        parse(&deep(90)).is_ok() && parse_and_print(&deep(200)).contains("more than 100 levels of nesting")
    );
    let long = format!("{{ {}true }}", "true && ".repeat(2000));
    assert!(parse_and_print(&long).contains("more than 1000 operators"));
}

#[test]
fn parses_standalone_attribute_names() {
    let name = |text: &str| parse_attribute(text).map(|attribute| attribute.to_string()).ok();
    assert_eq!(name("resource.service.name").as_deref(), Some("resource.service.name"));
    assert_eq!(name(".a b").as_deref(), None);
    assert_eq!(name("span:kind").as_deref(), Some("kind"));
    assert_eq!(name("nothing"), None);
}
