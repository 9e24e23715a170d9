//! Tests for the TraceQL parser.

use super::*;
use crate::ast::Expr;

fn parse_and_print(text: &str) -> String {
    match parse(text) {
        Ok(query) => query.to_string(),
        Err(error) => format!("rejected: {error}"),
    }
}

#[track_caller]
fn check_rejected(text: &str, expected: &str) {
    let found = parse_and_print(text);
    assert!(found.starts_with("rejected") && found.contains(expected), "{text}: {found}");
}

/// Parses a query that consists of one spanset expression.
fn parse_spans(text: &str) -> Spans {
    let Body::Spans(stages) = parse(text).unwrap().body else { panic!("{text} is a metrics query") };
    let [Stage::Spans(spans)] = stages.as_slice() else { panic!("{text} is a pipeline") };
    spans.clone()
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
        check_rejected(text, expected);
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

#[test]
fn literals_have_their_type_and_value() {
    let cases = [
        ("9223372036854775807", Value::Int(i64::MAX)),
        ("maxInt", Value::Int(i64::MAX)),
        ("minInt", Value::Int(i64::MIN)),
        ("-.5", Value::Float(-0.5)),
        ("1e3", Value::Float(1000.0)),
        ("25E-2", Value::Float(0.25)),
        ("1m30s", Value::Duration(90_000_000_000)),
        ("-2µs", Value::Duration(-2000)),
        (r#""\t\"\\""#, Value::Text("\t\"\\".into())),
        (r#""\x41\u00e9\U0001F600""#, Value::Text("Aé\u{1f600}".into())),
        (r#""http://host""#, Value::Text("http://host".into())),
    ];
    for (literal, expected) in cases {
        let spans = parse_spans(&format!("{{ .a = {literal} }}"));
        let Spans::Filter(Expr::Binary(Op::Equal, _, right)) = &spans else { panic!("{spans}") };
        assert_eq!(**right, Expr::Value(expected), "{literal}");
    }
}

#[test]
fn every_relation_has_a_negated_and_a_union_operator() {
    let relations = [
        (">", Relation::Child),
        (">>", Relation::Descendant),
        ("<", Relation::Parent),
        ("<<", Relation::Ancestor),
        ("~", Relation::Sibling),
    ];
    let results =
        [("", StructuralResult::Right), ("!", StructuralResult::Not), ("&", StructuralResult::Both)];

    for (symbol, relation) in relations {
        for (prefix, result) in results {
            let text = format!("{{ .a }} {prefix}{symbol} {{ .b }}");
            let spans = parse_spans(&text);
            let Spans::Binary(op, ..) = &spans else { panic!("{spans}") };
            assert_eq!(*op, SpansOp::Structure(relation, result), "{text}");
            assert_eq!(spans.to_string(), text);
        }
    }
}

#[test]
fn equivalent_spellings_have_the_same_tree() {
    let cases = [
        ("{.a>=1&&.b!~`x`}", "{ (.a >= 1) && (.b !~ `x`) }"),
        ("{ .a - 1 - 2 = 0 }", "{ ((.a - 1) - 2) = 0 }"),
        ("{ .a / 2 % 3 = 0 }", "{ ((.a / 2) % 3) = 0 }"),
        ("{ -.a ^ 2 + 1 = 0 }", "{ ((-(.a ^ 2)) + 1) = 0 }"),
        ("(({ .a })) // comment", "{ .a }"),
        ("1 - ({} | rate()) * 2 - 3", "(1 - (({} | rate()) * 2)) - 3"),
        ("{} | rate() > -250ms", "{} | rate() > -0.25"),
        ("{} | quantile_over_time(.a, .9, .5, .9)", "{} | quantile_over_time(.a, .9, .5)"),
        ("{} | compare({ .a })", "{} | compare({ .a }, 10)"),
        ("{} | compare({ .a }, 5, 0, 0)", "{} | compare({ .a }, 5)"),
    ];
    for (text, equivalent) in cases {
        assert_eq!(parse(text).unwrap(), parse(equivalent).unwrap(), "{text}");
    }
}

#[test]
fn invalid_tokens_and_operand_types_are_rejected() {
    let cases = [
        ("{ .é = @ }", "character 8: unexpected character '@'"),
        ("{ .a = 1e999 }", "neither a number nor a duration"),
        (r#"{ .a = "\ud800" }"#, "character 9: invalid escape sequence"),
        ("{ !name = `a` }", "`!` requires a boolean operand"),
        ("{ -name = 1 }", "cannot negate name"),
        ("{ status > ok }", "`>` is not defined"),
        ("{ name + `a` = `b` }", "`+` is not defined"),
        ("{ .a && 1 }", "`&&` is not defined"),
        ("{ kind = error }", "different types"),
        ("{ .a =~ .b }", "requires a quoted regular expression"),
        ("{ resource.service.name = nil }", "never nil"),
    ];
    for (text, expected) in cases {
        check_rejected(text, expected);
    }
}

#[test]
fn invalid_pipelines_are_rejected() {
    let cases = [
        ("{} {}", "expected `|` or the end of the query"),
        ("{} | topk(1)", "expected a stage"),
        ("{} | select()", "expected an attribute"),
        ("{} | sum(1) > 1", "does not reference a span attribute"),
        ("{} | count() =~ 1", "expected a comparison"),
        ("{} | ({} | rate())", "cannot be used as a pipeline stage"),
        ("{} && ({} | rate())", "cannot have a metrics expression as its operand"),
        ("({} | rate()) + {}", "a metrics expression or a number on both sides"),
        ("{} | rate() | bottomk(0)", "expected a positive integer"),
        ("{} | compare({}, 0)", "from 1 to 1000"),
        ("{} | compare({}, 1001)", "from 1 to 1000"),
        ("{} | compare({}, 5, 1)", "a start and a later end"),
        ("{} | compare({}, 5, 2, 2)", "a start and a later end"),
        ("2 * ({} | compare({}))", "cannot be used in arithmetic"),
    ];
    for (text, expected) in cases {
        check_rejected(text, expected);
    }
}

#[test]
fn limits_are_inclusive() {
    fn check(limit: usize, query: fn(usize) -> String, expected: &str) {
        assert!(parse(&query(limit)).is_ok(), "{expected}");
        check_rejected(&query(limit + 1), expected);
    }

    check(MAX_QUERY_BYTES, |bytes| format!("{{{}}}", " ".repeat(bytes - 2)), "maximum length");
    check(MAX_NESTING, |depth| format!("{{ {}true }}", "!".repeat(depth)), "levels of nesting");
    check(MAX_OPERATORS, |stages| format!("{{}}{}", " | coalesce()".repeat(stages)), "operators");
}
