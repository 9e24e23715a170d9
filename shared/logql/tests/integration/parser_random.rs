//! Property tests: the parser never panics, and every printed tree parses back to the same tree.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use tricord_logql::ast::*;
use tricord_logql::pipeline::{Pipeline, RequiredLabels};
use tricord_logql::{parse, parse_checked, pretty};
use tricord_model::{MatchOp, Matcher};

/// LogQL tokens, so that some random inputs are valid queries.
const TOKENS: [&str; 50] = [
    "{",
    "}",
    "(",
    ")",
    "[5m]",
    "[",
    "]",
    ",",
    "|",
    "|=",
    "!=",
    "|~",
    "=~",
    "=",
    "==",
    ">",
    "-",
    "+",
    "^",
    "a",
    "level",
    "\"b\"",
    "`c`",
    "\"",
    "5",
    "1.5",
    "1h",
    "20KB",
    "json",
    "logfmt",
    "--strict",
    "unwrap",
    "by",
    "sum",
    "rate",
    "topk",
    "or",
    "and",
    "offset",
    "ip",
    "on",
    "group_left",
    "bool",
    "drop",
    "{a=\"b\"}",
    "rate({a=\"b\"}[5m])",
    "#",
    "é",
    "!",
    "~",
];

fn label() -> impl Strategy<Value = String> {
    // Includes function names, which are valid label names when no arguments follow.
    prop::sample::select(vec!["app", "level", "duration", "ip", "rate", "x_1", "__error__", "größe"])
        .prop_map(str::to_owned)
}

fn matcher() -> impl Strategy<Value = Matcher> {
    let text = (label(), prop::sample::select(vec![MatchOp::Equal, MatchOp::NotEqual]), any::<String>());
    let regex = (
        label(),
        prop::sample::select(vec![MatchOp::Regex, MatchOp::NotRegex]),
        prop::sample::select(vec!["a.*", "", "\\d+|\"", "(?i)ü"]).prop_map(str::to_owned),
    );
    prop_oneof![text, regex].prop_map(|(name, op, value)| Matcher::new(&name, op, &value).unwrap())
}

fn comparison() -> impl Strategy<Value = Comparison> {
    use Comparison::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual, NotEqual};
    prop::sample::select(vec![Equal, NotEqual, Greater, GreaterOrEqual, Less, LessOrEqual])
}

fn number() -> impl Strategy<Value = f64> {
    prop_oneof![-1000..1000i32, any::<i32>()]
        .prop_map(f64::from)
        .boxed()
        .prop_union(any::<f64>().prop_filter("LogQL literals are finite", |value| value.is_finite()).boxed())
}

fn ip() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["10.0.0.0/8", "::1", "10.0.0.1-10.0.0.9"]).prop_map(str::to_owned)
}

fn label_filter() -> impl Strategy<Value = LabelFilter> {
    let leaf = prop_oneof![
        matcher().prop_map(LabelFilter::Text),
        (label(), comparison(), number())
            .prop_map(|(label, op, value)| LabelFilter::Number(label, op, value)),
        (label(), comparison(), any::<i64>())
            .prop_map(|(label, op, ns)| LabelFilter::Duration(label, op, ns)),
        (label(), comparison(), any::<u64>())
            .prop_map(|(label, op, size)| LabelFilter::Bytes(label, op, size)),
        (label(), comparison(), 0..100u64).prop_map(|(label, op, size)| LabelFilter::Bytes(
            label,
            op,
            size * 100
        )),
        (label(), any::<bool>(), ip()).prop_map(|(label, is_equal, pattern)| LabelFilter::Ip {
            label,
            is_equal,
            pattern
        }),
    ];
    leaf.prop_recursive(3, 8, 2, |inner| {
        (any::<bool>(), inner.clone(), inner).prop_map(|(is_and, left, right)| {
            let join = if is_and { LabelFilter::And } else { LabelFilter::Or };
            join(Box::new(left), Box::new(right))
        })
    })
}

fn line_filter() -> impl Strategy<Value = LineFilter> {
    let substring_op = prop::sample::select(vec![LineOp::Contains, LineOp::NotContains]);
    let needle = prop_oneof![any::<String>().prop_map(LineNeedle::Text), ip().prop_map(LineNeedle::Ip)];
    let pattern_op =
        prop::sample::select(vec![LineOp::Matches, LineOp::NotMatches, LineOp::Pattern, LineOp::NotPattern]);
    let text =
        prop::sample::select(vec!["<_> a", "", "b"]).prop_map(|text| LineNeedle::Text(text.to_owned()));
    prop_oneof![
        (substring_op, vec(needle, 1..3)).prop_map(|(op, any)| LineFilter { op, any }),
        (pattern_op, vec(text, 1..3)).prop_map(|(op, any)| LineFilter { op, any }),
    ]
}

fn stage() -> impl Strategy<Value = Stage> {
    let extraction = || {
        let path = prop::sample::select(vec!["a", "b"]).prop_map(str::to_owned);
        vec((label(), path).prop_map(|(label, path)| Extraction { label, path }), 0..3)
    };
    // End with a matcher, because a bare name followed by a `!=` line filter would parse as a matcher.
    let selectors = || {
        (vec(label(), 0..3), matcher()).prop_map(|(names, last)| {
            names
                .into_iter()
                .map(LabelSelector::Name)
                .chain([LabelSelector::Matching(last)])
                .collect::<Vec<_>>()
        })
    };
    let format = |label: &str| {
        let label = label.to_owned();
        prop_oneof![
            self::label().prop_map(LabelValue::Rename),
            Just(LabelValue::Template("{{.a}} \"x\"".to_owned()))
        ]
        .prop_map(move |value| LabelFormat { label: label.clone(), value })
    };
    prop_oneof![
        line_filter().prop_map(Stage::Line),
        label_filter().prop_map(Stage::Label),
        extraction().prop_map(|fields| Stage::Parser(Parser::Json(fields))),
        (any::<bool>(), any::<bool>(), extraction()).prop_map(|(strict, keep_empty, fields)| Stage::Parser(
            Parser::Logfmt { strict, keep_empty, fields }
        )),
        Just(Stage::Parser(Parser::Regexp("(?P<a>.)".to_owned()))),
        Just(Stage::Parser(Parser::Pattern("<a> - <_>".to_owned()))),
        Just(Stage::Parser(Parser::Unpack)),
        Just(Stage::LineFormat("{{.a}}\n".to_owned())),
        (format("a"), format("b")).prop_map(|(first, second)| Stage::LabelFormat(vec![first, second])),
        Just(Stage::Decolorize),
        selectors().prop_map(Stage::Drop),
        selectors().prop_map(Stage::Keep),
    ]
}

fn log() -> impl Strategy<Value = LogExpr> {
    (vec(matcher(), 0..2), vec(stage(), 0..4)).prop_map(|(mut matchers, stages)| {
        matchers.push(Matcher::equal("app", "shop"));
        LogExpr { matchers, stages }
    })
}

fn grouping() -> impl Strategy<Value = Grouping> {
    (any::<bool>(), vec(label(), 0..3)).prop_map(|(without, labels)| Grouping { without, labels })
}

fn range() -> impl Strategy<Value = RangeAggregation> {
    let conversion = prop::sample::select(vec![
        Conversion::None,
        Conversion::Bytes,
        Conversion::Duration,
        Conversion::DurationSeconds,
    ]);
    let unwrap = (label(), conversion, vec(label_filter(), 0..2))
        .prop_map(|(label, conversion, filters)| Unwrap { label, conversion, filters });
    let times = (0..9_000_000_000_000i64, prop_oneof![Just(0), any::<i64>()]);
    let param = number().prop_map(f64::abs);
    (log(), unwrap, times, grouping(), param, 0..4).prop_map(
        |(log, unwrap, (ms, offset_ns), grouping, param, variant)| {
            let (op, param, unwrap, grouping) = match variant {
                0 => (RangeOp::Count, None, None, None),
                1 => (RangeOp::Rate, None, Some(unwrap), None),
                2 => (RangeOp::Max, None, Some(unwrap), Some(grouping)),
                _ => (RangeOp::Quantile, Some(param), Some(unwrap), Some(grouping)),
            };
            RangeAggregation { op, param, log, unwrap, range_ns: ms * 1_000_000, offset_ns, grouping }
        },
    )
}

fn binary(
    left: MetricExpr,
    right: MetricExpr,
    matching: Option<VectorMatching>,
    return_bool: bool,
    op_index: usize,
) -> MetricExpr {
    let arithmetic = [BinaryOp::Add, BinaryOp::Sub, BinaryOp::Pow, BinaryOp::Compare(Comparison::Less)];
    let sets = [BinaryOp::Or, BinaryOp::And, BinaryOp::Unless];
    // Set operators require series on both sides.
    let has_series = |expr: &MetricExpr| !matches!(expr, MetricExpr::Number(_) | MetricExpr::Binary(_));
    let op =
        if has_series(&left) && has_series(&right) { sets[op_index % 3] } else { arithmetic[op_index % 4] };
    MetricExpr::Binary(Box::new(Binary { op, left, right, return_bool, matching }))
}

fn metric() -> impl Strategy<Value = MetricExpr> {
    let leaf = prop_oneof![
        range().prop_map(MetricExpr::Range),
        number().prop_map(MetricExpr::Number),
        number().prop_map(|value| MetricExpr::VectorOf(value.abs())),
    ];
    leaf.prop_recursive(4, 12, 2, |inner| {
        let side = prop::sample::select(vec![Side::Left, Side::Right]);
        let matching = (any::<bool>(), vec(label(), 0..2), option::of((side, vec(label(), 0..2))))
            .prop_map(|(on, labels, group)| VectorMatching { on, labels, group });
        prop_oneof![
            (inner.clone(), option::of(grouping()), 1..100u64, any::<bool>()).prop_map(
                |(expr, grouping, k, top)| {
                    let (op, param) = if top { (VectorOp::Topk, Some(k)) } else { (VectorOp::Sum, None) };
                    MetricExpr::Vector(VectorAggregation { op, param, expr: Box::new(expr), grouping })
                }
            ),
            (inner.clone(), inner.clone(), option::of(matching), any::<bool>(), 0..12usize).prop_map(
                |(left, right, matching, return_bool, op)| binary(left, right, matching, return_bool, op)
            ),
            (inner, any::<String>(), any::<String>()).prop_map(|(expr, dst, replacement)| {
                let replace =
                    LabelReplace { expr, dst, replacement, src: "a".to_owned(), regex: "(.*)".to_owned() };
                MetricExpr::LabelReplace(Box::new(replace))
            }),
        ]
    })
}

fn check_text(text: &str) -> Result<(), TestCaseError> {
    if let Ok(tree) = parse(text) {
        prop_assert_eq!(parse_checked(text), Ok(tree.clone()));
        if let Expr::Log(log) = &tree {
            prop_assert!(
                Pipeline::new(log, None, &RequiredLabels::All, 0).is_ok(),
                "query parses but its pipeline does not compile"
            );
        }
        prop_assert_eq!(parse(&tree.to_string()), Ok(tree.clone()));
        prop_assert!(parse(&pretty(&tree)).is_ok());
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_text_does_not_panic(text in any::<String>(), stage in any::<String>()) {
        check_text(&text)?;
        check_text(&format!("{{a=\"b\"}} | {stage}"))?;
    }

    #[test]
    fn arbitrary_tokens_do_not_panic(tokens in vec(prop::sample::select(TOKENS.to_vec()), 0..12), space in any::<bool>()) {
        check_text(&tokens.join(if space { " " } else { "" }))?;
    }

    #[test]
    fn arbitrary_paths_do_not_panic(path in r#"([ab.\[\]" 01-]|\\["x4]){0,9}"#) {
        for parser in ["json", "logfmt"] {
            check_text(&format!("{{a=\"b\"}} | {parser} x=`{path}`"))?;
        }
    }

    #[test]
    fn printed_trees_round_trip(metric in metric(), log in log()) {
        for tree in [Expr::Metric(metric), Expr::Log(log)] {
            let printed = tree.to_string();
            prop_assert!(!printed.contains('\n'));
            prop_assert_eq!(parse(&printed), Ok(tree.clone()), "{}", printed);
            let formatted = pretty(&tree);
            prop_assert_eq!(parse(&formatted).map(|reparsed| pretty(&reparsed)), Ok(formatted.clone()), "{}", formatted);
        }
    }
}
