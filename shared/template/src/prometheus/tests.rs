//! Tests of alert templates: compatibility with Prometheus, resource limits, and robustness against arbitrary
//! input.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;
use tricord_model::{BucketSpan, FloatHistogram, SampleValue};

use super::{PrometheusTemplate, QuerySample, TemplateData};

/// Templates must be `Send` and `Sync`, because rules are evaluated on any thread.
const fn assert_send_sync<T: Send + Sync>() {}
const _: () = assert_send_sync::<PrometheusTemplate>();

fn labels(labels: &[(&str, &str)]) -> BTreeMap<String, String> {
    labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn histogram() -> SampleValue {
    SampleValue::Histogram(Arc::new(FloatHistogram {
        zero_threshold: 0.001,
        zero_count: 1.0,
        count: 7.5,
        sum: 12.25,
        positive_spans: vec![BucketSpan { offset: 0, length: 2 }, BucketSpan { offset: 1, length: 1 }],
        positive_buckets: vec![1.0, 2.0, 1.5],
        negative_spans: vec![BucketSpan { offset: 0, length: 1 }],
        negative_buckets: vec![2.0],
        ..FloatHistogram::default()
    }))
}

fn query(text: &str) -> Result<Vec<QuerySample>, String> {
    let sample = |value, pairs: &[_]| QuerySample { labels: labels(pairs), value };
    Ok(match text {
        "up" => vec![
            sample(SampleValue::Float(1.0), &[("__name__", "up"), ("instance", "b:9090"), ("job", "x")]),
            sample(SampleValue::Float(0.0), &[("__name__", "up"), ("instance", "a:9090"), ("job", "y")]),
            sample(
                SampleValue::Float(2.5),
                &[("__name__", "up"), ("instance", "c:9090"), ("job", "x"), ("__value__", "2.5")],
            ),
        ],
        "hist" => vec![sample(histogram(), &[("__name__", "hist")])],
        "fails" => return Err("query failed".into()),
        _ => vec![],
    })
}

/// Expands a template and returns the outcome with the output or error message. The outcome is `expands`,
/// `fails` (execution error) or `refused` (parse error).
fn expand(template: &str) -> (&'static str, String) {
    let (value, text) = match template.strip_prefix("HIST") {
        Some(text) => (histogram(), text),
        None => (SampleValue::Float(0.123456789), template),
    };
    let data = TemplateData {
        labels: &labels(&[
            ("__name__", "m"),
            ("instance", "web-1.example.com:9100"),
            ("job", "node"),
            ("n", "12"),
            ("severity", ""),
            ("uni", "日本é"),
        ]),
        value,
        external_labels: &labels(&[("cluster", "eu-1"), ("replica", "a")]),
        external_url: "http://testhost:9090/path/prefix",
        now_ms: 1_353_755_652_123,
        query: &query,
    };
    match PrometheusTemplate::parse("__alert_A", text).map(|template| template.expand(&data)) {
        Ok(Ok(text)) => ("expands", text),
        Ok(Err(error)) => ("fails", error.0),
        Err(error) => ("refused", error.0),
    }
}

/// Each line of the fixture has a template, its outcome and its output, recorded from Prometheus 3.14 (Go
/// 1.26) with the data above. A template with the prefix `HIST` gets a histogram as its value.
#[test]
fn output_matches_prometheus() {
    let mut mismatches = Vec::new();
    for line in include_str!("tests/go.jsonl").lines() {
        let [template, outcome, text]: [String; 3] = serde_json::from_str(line).unwrap();
        let actual = expand(&template);
        if actual != (outcome.as_str(), text.clone()) {
            mismatches.push(format!("{template}\n  {outcome} {text:?}\n  {} {:?}", actual.0, actual.1));
        }
    }
    assert!(mismatches.is_empty(), "{}:\n{}", mismatches.len(), mismatches.join("\n"));
}

/// Go prints the addresses of samples, which differ between evaluations. A label that contained them would
/// create a new alert each time.
#[test]
fn sample_lists_print_values_instead_of_addresses() {
    let (outcome, text) = expand(r#"{{ slice (query "up") 0 1 }}"#);
    assert_eq!((outcome, text.as_str()), ("expands", "[&{map[__name__:up instance:b:9090 job:x] 1}]"));
}

/// Without limits, each of these templates would run for minutes, allocate gigabytes or overflow the stack.
#[test]
fn expensive_templates_fail() {
    let nested = "{{ range 100000 }}".repeat(5) + &"{{ end }}".repeat(5);
    let templates = [
        r#"{{ printf "%1000000d%1000000d" 1 2 }}"#,
        r#"{{ $x := "x" }}{{ range 100 }}{{ $x = print $x $x }}{{ end }}"#,
        r#"{{ $x := printf "%1000000d" 1 }}{{ range 100000 }}{{ $y := print $x }}{{ end }}"#,
        r#"{{ $x := printf "%100000d" 1 }}{{ reReplaceAll " " $x $x }}"#,
        r#"{{ reReplaceAll " " "" (printf "%200000d" 1) }}"#,
        r#"{{ range 100000 }}{{ $x := match (printf "a{%d}" .) "a" }}{{ end }}"#,
        r#"{{ range 1000000 }}0123456789{{ end }}"#,
        r#"{{ range 100000 }}{{ $x := query "none" }}{{ end }}"#,
        r#"{{ $x := 1 }}{{ range 100000 }}{{ $x = args $x }}{{ end }}{{ $x }}"#,
        r#"{{ $x := 1 }}{{ range 40 }}{{ $x = args $x $x }}{{ end }}{{ $x }}"#,
        r#"{{ define "x" }}{{ template "x" }}{{ end }}{{ template "x" }}"#,
        r#"{{ define "x" }}{{ template "x" }}{{ template "x" }}{{ end }}{{ range 9 }}{{ template "x" }}{{ end }}"#,
        &nested,
    ];
    for template in templates {
        let (outcome, text) = expand(template);
        assert_eq!(outcome, "fails", "{template}: {} bytes", text.len());
    }
}

#[test]
fn rejects_deep_nesting() {
    for (open, close) in [("(", ")"), ("{{ if 1 }}", "{{ end }}")] {
        for (depth, outcome) in [(45, "expands"), (100_000, "refused")] {
            let inner = if open == "(" { "1" } else { "" };
            let nested = format!("{}{inner}{}", open.repeat(depth), close.repeat(depth));
            let template = if open == "(" { format!("{{{{ {nested} }}}}") } else { nested };
            assert_eq!(expand(&template).0, outcome, "{depth} of {open}");
        }
    }
    // `else if` chains do not count as nesting, because rule files use long chains to map codes to names.
    let chain = "{{ if false }}".to_owned() + &"{{ else if false }}".repeat(1_000) + "{{ else }}x{{ end }}";
    assert_eq!(expand(&chain), ("expands", "x".into()));
}

/// Generates fragments that often combine into a valid template, so that execution is tested as well as
/// parsing.
fn template_fragment() -> impl Strategy<Value = String> {
    let tokens = [
        "{{",
        "}}",
        "{{ ",
        " }}",
        "{{- ",
        " -}}",
        "if ",
        "else",
        "else if ",
        "end",
        "range ",
        "with ",
        "define ",
        "template ",
        "block ",
        "break",
        "continue",
        "nil",
        "true",
        "$",
        "$x",
        " := ",
        " = ",
        ", ",
        " | ",
        "(",
        ")",
        " ",
        "\n",
        "0",
        "-1",
        "3",
        "1.5",
        "1e300",
        "0x1f",
        "'é'",
        "\"é\\xff\"",
        "`a-b`",
        "/*",
        "*/",
    ];
    let values = [
        ".",
        "$labels",
        "$value",
        ".Labels.uni",
        "(query \"up\")",
        "(first (query \"up\"))",
        "(query \"hist\")",
        "(toTime now)",
        "(toDuration 1.5)",
        "(args 1 nil \"a\")",
        "(safeHtml \"a\")",
        "nil",
        "\"é\\xff\"",
        "0",
        "-1",
        "3",
        "1.5",
        "1e300",
        "\"%-+# 0*.[2]x%5.3v%q%d%g\"",
        "\"2006-01-02T15:04:05.999Z07:00 MST Jan _2 002\"",
    ];
    let names = [
        "and",
        "or",
        "not",
        "len",
        "index",
        "slice",
        "print",
        "printf",
        "println",
        "html",
        "js",
        "urlquery",
        "eq",
        "ne",
        "lt",
        "le",
        "gt",
        "ge",
        "call",
        "query",
        "first",
        "label",
        "value",
        "strvalue",
        "sortByLabel",
        "args",
        "title",
        "toUpper",
        "toLower",
        "graphLink",
        "match",
        "reReplaceAll",
        "stripPort",
        "stripDomain",
        "humanize",
        "humanize1024",
        "humanizeDuration",
        "humanizePercentage",
        "humanizeTimestamp",
        "toTime",
        "toDuration",
        "parseDuration",
        "pathPrefix",
        "externalURL",
        "(toTime now).Format",
        "(toTime now).Add",
        "(toTime 1).Sub",
        "(toTime now).AddDate",
        "(toTime now).Round",
        "(toDuration 5).Round",
        "(toDuration 5).String",
    ];
    prop_oneof![
        3 => prop::sample::select(tokens.to_vec()).prop_map(str::to_owned),
        // A function call with arguments that are often valid.
        4 => (prop::sample::select(names.to_vec()), prop::collection::vec(prop::sample::select(values.to_vec()), 0..4))
            .prop_map(|(name, values)| format!("{{{{ {name} {} }}}}", values.join(" "))),
        1 => any::<String>(),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn arbitrary_templates_do_not_panic(fragments in prop::collection::vec(template_fragment(), 0..12)) {
        let (outcome, text) = expand(&fragments.concat());
        prop_assert!(outcome == "expands" || !text.is_empty());
    }
}
