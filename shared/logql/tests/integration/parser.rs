//! Parser tests: accepted syntax, printed output and error messages.

use tricord_logql::ast::{Expr, LabelFilter, MetricExpr, Stage};
use tricord_logql::{parse, parse_selector, pretty};

/// Checks that `query` prints as `printed`, and that `printed` parses to the same tree.
#[track_caller]
fn check(query: &str, printed: &str) {
    let tree = parse(query).unwrap();
    assert_eq!(tree.to_string(), printed);
    assert_eq!(parse(printed).unwrap(), tree);
}

#[track_caller]
fn check_error(query: &str, error: &str) {
    assert_eq!(parse(query).unwrap_err().to_string(), error);
}

#[test]
fn parses_selectors_and_line_filters() {
    check(r#"{app="shop",env!~"d.*"}"#, r#"{app="shop", env!~"d.*"}"#);
    check("{app=`a\\b`} # a comment\n |= `\"x\"`", r#"{app="a\\b"} |= "\"x\"""#);
    check(r#"{app="a"} // x"#, r#"{app="a"}"#);
    check(r#"{app="a"} /* x */ !~ "x" or "y" "#, r#"{app="a"} !~ "x" or "y""#);
    check(r#"({app="a"} |> "<_> x" !> "y")"#, r#"{app="a"} |> "<_> x" !> "y""#);
    check(r#"{app="a"} != IP("10.0.0.0/8") or "lo""#, r#"{app="a"} != ip("10.0.0.0/8") or "lo""#);
    check(r#"{app="\x41\102\u00fc\U0001F600\t"}"#, r#"{app="ABü😀\t"}"#);
}

#[test]
fn parses_pipeline_stages() {
    check(r#"{a="b"}|json|logfmt|unpack|decolorize"#, r#"{a="b"} | json | logfmt | unpack | decolorize"#);
    check(r#"{a="b"} | json x, y="z[0].w""#, r#"{a="b"} | json x="x",y="z[0].w""#);
    check(r#"{a="b"} | logfmt --keep-empty --strict x"#, r#"{a="b"} | logfmt --strict --keep-empty x="x""#);
    check(
        r#"{a="b"} | regexp "(?P<c>.)" | pattern "<d> x""#,
        r#"{a="b"} | regexp "(?P<c>.)" | pattern "<d> x""#,
    );
    check(r#"{a="b"} | label_format c=d, e="{{.f}}""#, r#"{a="b"} | label_format c=d,e="{{.f}}""#);
    check(
        r#"{a="b"} | line_format "x" | drop c, d=~"e" | keep f"#,
        r#"{a="b"} | line_format "x" | drop c,d=~"e" | keep f"#,
    );
}

#[test]
fn label_filter_precedence_matches_loki() {
    let filter = |text: &str, printed: &str| {
        check(&format!("{{a=\"b\"}} | {text}"), &format!("{{a=\"b\"}} | {printed}"))
    };
    filter("a=1 or b=2 and c=3", "( a==1 or ( b==2 , c==3 ) )");
    filter("a=\"x\" OR b=\"y\"", "( a=\"x\" or b=\"y\" )");
    filter("a=1 and b=2 or c=3", "( ( a==1 , b==2 ) or c==3 )");
    filter("a=1, b=2 or c=3", "( a==1 , ( b==2 or c==3 ) )");
    filter("a=1 b=2 or c=3", "( a==1 , ( b==2 or c==3 ) )");
    filter("a=1 or b=2, c=3 or d=4", "( a==1 or ( b==2 , ( c==3 or d==4 ) ) )");
    filter("(a=1 or b=2) c=3", "( ( a==1 or b==2 ) , c==3 )");
    filter("duration > 1.5h", "duration>1h30m0s");
    filter("duration >= -36h", "duration>=-36h0m0s");
    filter("ip != ip(\"::1\")", "ip!=ip(\"::1\")");
}

#[test]
fn parses_numbers_durations_and_sizes() {
    let filter = |text: &str| match parse(&format!("{{a=\"b\"}} | x = {text}")) {
        Ok(Expr::Log(log)) => match log.stages.into_iter().next() {
            Some(Stage::Label(LabelFilter::Number(_, _, value))) => format!("{value}"),
            Some(Stage::Label(LabelFilter::Duration(_, _, ns))) => format!("{ns}ns"),
            Some(Stage::Label(LabelFilter::Bytes(_, _, size))) => format!("{size}B"),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    };
    let cases = [
        ("5", "5"),
        ("-.5", "-0.5"),
        ("1e3", "1000"),
        ("1_000", "1000"),
        ("0x1.8p1", "3"),
        ("007", "7"),
        ("1s", "1000000000ns"),
        ("1.5ms", "1500000ns"),
        ("1h1ns", "3600000000001ns"),
        ("2µs", "2000ns"),
        ("1w", "604800000000000ns"),
        ("-1m", "-60000000000ns"),
        ("7B", "7B"),
        ("1.5k", "1500B"),
        ("2KiB", "2048B"),
        ("3GB", "3000000000B"),
    ];
    for (text, value) in cases {
        assert_eq!(filter(text), value, "{text}");
    }
}

#[test]
fn range_may_precede_or_follow_pipeline() {
    let printed =
        r#"sum_over_time({a="b"} | json | unwrap bytes(c) | d=="x"[5m] offset 1h0m0s)"#.replace("==", "=");
    for query in [
        r#"sum_over_time({a="b"} | json | unwrap bytes(c) | d="x" [5m] offset 1h)"#,
        r#"sum_over_time({a="b"}[5m] offset 1h | json | unwrap bytes(c) | d="x")"#,
        r#"sum_over_time(({a="b"} | json | unwrap bytes(c) | d="x")[5m] offset 1h)"#,
        r#"sum_over_time((({a="b"} | json | unwrap bytes(c) | d="x" [5m] offset 1h)))"#,
    ] {
        check(query, &printed);
    }
    check(r#"rate({a="b"}[90d])"#, r#"rate({a="b"}[90d])"#);
    check(
        r#"quantile_over_time(.5,{a="b"}|unwrap c[1h30m])without()"#,
        r#"quantile_over_time(0.5,{a="b"} | unwrap c[1h30m]) without ()"#,
    );
}

#[test]
fn grouping_may_precede_or_follow_arguments() {
    let printed = r#"topk by (x,y)(3,rate({a="b"}[1m]))"#;
    check(r#"topk by (x, y) (3, rate({a="b"}[1m]))"#, printed);
    check(r#"TOPK(3, Rate({a="b"}[1m])) By (x, y)"#, printed);
    check(r#"sum(rate({rate="b"}[1m]))"#, r#"sum(rate({rate="b"}[1m]))"#);
}

#[test]
fn binary_operators_follow_precedence() {
    check("1 + 2 * 3 - 4", "((1 + (2 * 3)) - 4)");
    check("2 ^ 3 ^ 2 * 5", "((2 ^ (3 ^ 2)) * 5)");
    check("-7 % 3 > bool 1", "((-7 % 3) > bool 1)");
    check(
        "vector(1) or vector(2) and vector(3.5)",
        "(vector(1.000000) or (vector(2.000000) and vector(3.500000)))",
    );
    check(
        "vector(1) / on (a) group_left vector(2) unless ignoring () vector(3)",
        "((vector(1.000000) / on (a) group_left () vector(2.000000)) unless ignoring () vector(3.000000))",
    );
}

#[test]
fn reports_syntax_errors() {
    check_error("", "parse error : syntax error: unexpected $end");
    check_error("{a=\"b\"}\n| json |", "parse error at line 2, col 9: syntax error: unexpected $end");
    check_error("{a=\"b\"} | é > \"c\"", "parse error at line 1, col 15: syntax error: unexpected STRING");
    check_error(
        "{a=b}",
        "parse error at line 1, col 4: syntax error: unexpected IDENTIFIER, expecting STRING",
    );
    check_error(
        "{json=\"b\"}",
        "parse error at line 1, col 2: syntax error: unexpected json, expecting IDENTIFIER or }",
    );
    check_error("{a=\"b\"} | x > 0B", "parse error at line 1, col 15: binary literal has no digits");
    check_error(
        "{a=\"b\"} == 1",
        "parse error : unexpected type for left leg of binary operation (==): *syntax.MatchersExpr",
    );
    check_error(
        "sum_over_time(1, {a=\"b\"} | unwrap c [1m])",
        "parse error : parameter 1 not supported for operation sum_over_time",
    );
    check_error("rate({a=\"b\"}[1m)", "parse error at line 0, col 13: missing closing ']' in duration");
    check_error("{a=~\"(\"}", "parse error : error parsing regexp: missing closing ): `(`");
}

#[test]
fn rejects_invalid_stages_and_selectors() {
    for stage in [
        "|~ `(`",
        "|> `<a>`",
        "|> `<_><_>`",
        "|= ip(`10.0.0.0/33`)",
        "| x = ip(`2::-1::`)",
        "| json x=`a[`",
        "| logfmt x=`a b`",
        "| regexp `x`",
        "| pattern `<_>`",
        "| label_format a=b, a=c",
        "| drop a=~`*`",
    ] {
        let query = format!("{{a=\"b\"}} {stage}");
        assert!(parse(&query).is_err(), "{query}");
        assert!(parse(&format!("rate({query}[1m])")).is_err(), "{query}");
    }
    for selector in ["{}", "{a=~\".*\"}", "{a!=\"b\"}", "{a=\"\",b!~\"c\"}"] {
        assert!(parse(selector).is_err(), "{selector}");
        assert!(parse(&format!("rate({selector}[1m])")).is_err(), "{selector}");
    }
}

#[test]
fn parse_selector_accepts_only_matchers() {
    assert_eq!(parse_selector(r#"{a="b", c=~"d"}"#).unwrap().len(), 2);
    for query in [r#"{a="b"} |= "c""#, r#"rate({a="b"}[1m])"#, "1"] {
        assert_eq!(parse_selector(query).unwrap_err().to_string(), "only label matchers are supported");
    }
}

#[test]
fn rejects_excessive_depth_and_length() {
    let chain = |terms: usize| vec!["1"; terms].join(" + ");
    let tree = parse(&chain(256)).unwrap();
    assert_eq!(parse(&tree.to_string()).unwrap(), tree);
    let powers = parse(&vec!["2"; 256].join("^")).unwrap();
    assert_eq!(parse(&powers.to_string()).unwrap(), powers);
    for query in [
        chain(257),
        vec!["2"; 10_000].join("^"),
        "(".repeat(60_000),
        "sum(".repeat(20_000),
        format!("{{a=\"b\"}} | {}", "(".repeat(60_000)),
        format!("{{a=\"b\"}} | {}", "a=1 ".repeat(10_000)),
        format!("{{a=\"b\"}} | {}a=1", "a=1 or ".repeat(10_000)),
        format!("rate({}", "(".repeat(60_000)),
    ] {
        let error = parse(&query).unwrap_err().to_string();
        assert!(error.contains("nested too deeply"), "{error}");
    }
    assert!(parse(&" ".repeat(200_000)).unwrap_err().to_string().contains("too long"));
}

#[test]
fn pretty_splits_long_queries() {
    let query = r#"sum by (level) (rate({namespace="shop", service_name="checkout"} |= "payment" | json
        | amount > 100 | unwrap amount | __error__="" [5m])) / 60 > 1 + 1"#;
    let expected = r#"  (
      sum by (level)(
        rate(
          {namespace="shop", service_name="checkout"} |= "payment" | json | amount>100
            | unwrap amount
            | __error__="" [5m]
        )
      )
    /
      60
  )
>
  2"#;
    let tree = parse(query).unwrap();
    assert_eq!(pretty(&tree), expected);
    assert!(matches!(parse(expected).unwrap(), Expr::Metric(MetricExpr::Binary(_))));
}
