//! Template tests: Go compatibility beyond the recorded Loki responses, resource limits and random input.

use proptest::prelude::*;

use super::{FUNCTIONS, Function, Template, TemplateContext};

const LABELS: [(&str, &str); 6] = [
    ("empty", ""),
    ("json", r#"{"a":{"b":[1,2.5,null,"x",true]},"big":1679577215123,"n":null}"#),
    ("lines", "a\nb\n"),
    ("n", "5"),
    ("took", "1.5s"),
    ("uni", "日本語é"),
];

struct TestLine;

impl TemplateContext for TestLine {
    fn label(&self, name: &str) -> Option<&str> {
        LABELS.iter().find(|(label, _)| *label == name).map(|(_, value)| *value)
    }

    fn labels(&self, visit: &mut dyn FnMut(&str, &str)) {
        LABELS.iter().for_each(|(name, value)| visit(name, value));
    }

    fn line(&self) -> &str {
        "the line"
    }

    fn time_ns(&self) -> i64 {
        1_772_668_800_123_456_789
    }

    fn now_ns(&self) -> i64 {
        self.time_ns()
    }
}

/// Returns the outcome and the output or error message. The outcome is `renders`, `fails` (execution error)
/// or `refused` (parse error).
fn render(template: &str) -> (&'static str, String) {
    let mut out = String::new();
    match Template::parse(template).map(|template| template.render(&TestLine, &mut out)) {
        Ok(Ok(())) => ("renders", out),
        Ok(Err(error)) => ("fails", error.0),
        Err(error) => ("refused", error.0),
    }
}

/// Each line of the data file has a template, its outcome and its output, recorded with Go 1.19 and sprig
/// 3.2.
#[test]
fn matches_go_output() {
    let mut mismatches = Vec::new();
    for line in include_str!("tests/go.jsonl").lines() {
        let [template, outcome, text]: [String; 3] = serde_json::from_str(line).unwrap();
        let found = render(&template);
        if found != (outcome.as_str(), text.clone()) {
            mismatches.push(format!("{template}\n  {outcome} {text:?}\n  {} {:?}", found.0, found.1));
        }
    }
    assert!(mismatches.is_empty(), "{}:\n{}", mismatches.len(), mismatches.join("\n"));
}

#[test]
fn integer_functions_truncate_decimal_strings() {
    for (call, expected) in [
        (r#"int "7.9""#, "7"),
        (r#"int "-7.9""#, "-7"),
        (r#"int ".9""#, "0"),
        (r#"int "1.5s""#, "0"),
        (r#"int "1.2.3""#, "0"),
        (r#"add "1.0" "2.5""#, "3"),
        (r#"sub "7.9" 1"#, "6"),
        (r#"mul "7.9" 2"#, "14"),
        (r#"div "7.9" "2.5""#, "3"),
        (r#"mod "7.9" 4"#, "3"),
        (r#"max "7.9" 1"#, "7"),
        (r#"min "7.9" 9"#, "7"),
    ] {
        assert_eq!(render(&format!("{{{{ {call} }}}}")), ("renders", expected.into()), "{call}");
    }
}

#[test]
fn range_iterates_over_integers() {
    assert_eq!(render("{{ range 3 }}{{ . }}{{ end }}"), ("renders", "012".into()));
    assert_eq!(render("{{ range $i := 2 }}{{ $i }},{{ end }}"), ("renders", "0,1,".into()));
    assert_eq!(render("{{ range 0 }}x{{ else }}none{{ end }}"), ("renders", "none".into()));
    assert_eq!(render("{{ range -1 }}x{{ else }}none{{ end }}"), ("renders", "none".into()));
    assert!(
        render("{{ range $i, $x := 2 }}{{ end }}").1.contains("can't use 2 to iterate over more than one")
    );
}

#[test]
fn regex_dot_does_not_match_newline() {
    assert_eq!(render(r#"{{ regexReplaceAll "a.*" "ab\nc" "x" }}"#), ("renders", "x\nc".into()));
    assert_eq!(render(r#"{{ regexReplaceAll "(?s)a.*" "ab\nc" "x" }}"#), ("renders", "x".into()));
    assert_eq!(render(r#"{{ count (print ".") "a\nb" }}"#), ("renders", "2".into()));
}

#[test]
fn regex_replacement_expands_groups() {
    let cases =
        [("$1", "b"), ("${1}c", "bc"), ("$1c", ""), ("$$1", "$1"), ("$", "$"), ("${1", "${1"), ("$9", "")];
    for (replacement, expected) in cases {
        let template = format!("{{{{ regexReplaceAll `a(b)` `ab` `{replacement}` }}}}");
        assert_eq!(render(&template), ("renders", expected.into()), "{replacement}");
    }
    assert_eq!(render("{{ regexReplaceAll `(?P<x>b)` `abc` `<$x>` }}"), ("renders", "a<b>c".into()));
    assert_eq!(render("{{ regexReplaceAll `(` `abc` `x` }}").0, "fails");
}

/// Without limits, each of these templates would run for minutes, allocate gigabytes or overflow the stack.
#[test]
fn expensive_templates_hit_limits() {
    let nested = "{{ range 100000 }}".repeat(5) + &"{{ end }}".repeat(5);
    let deep = format!("{{{{ fromJson `{}` | len }}}}", "[".repeat(100_000));
    let templates = [
        r#"{{ repeat 999999999999 "x" }}"#,
        r#"{{ indent 999999999 "x" }}"#,
        r#"{{ nindent 9999999 "x" }}"#,
        r#"{{ alignLeft 9999999999 "x" }}"#,
        r#"{{ alignRight 9999999999 "x" }}"#,
        r#"{{ printf "%1000000d%1000000d%1000000d%1000000d%1000000d" 1 2 3 4 5 }}"#,
        r#"{{ $x := repeat 100000 "x" }}{{ replace "" $x $x }}"#,
        r#"{{ $x := repeat 100000 "x" }}{{ regexReplaceAll "x" $x $x }}"#,
        r#"{{ $x := repeat 4000000 "x" }}{{ range 100000 }}{{ $y := print $x $x }}{{ end }}"#,
        r#"{{ $x := repeat 4000000 "x" }}{{ range 100000 }}{{ $y := $x }}{{ end }}"#,
        r#"{{ $x := "x" }}{{ range 100 }}{{ $x = print $x $x }}{{ end }}"#,
        r#"{{ range 100000 }}{{ regexReplaceAll (print "a{1000}" .) "a" "b" }}{{ end }}"#,
        r#"{{ range 1000000 }}0123456789{{ end }}"#,
        r#"{{ $x := fromJson (print "[" (repeat 1000000 "1,") "1]") }}"#,
        r#"{{ define "x" }}{{ template "x" }}{{ end }}{{ template "x" }}"#,
        r#"{{ define "x" }}{{ template "x" }}{{ template "x" }}{{ end }}{{ range 9 }}{{ template "x" }}{{ end }}"#,
        &nested,
    ];
    for template in templates {
        let (outcome, text) = render(template);
        assert_eq!(outcome, "fails", "{template}: {} bytes", text.len());
    }
    assert_eq!(render(&deep).0, "fails");
    assert_eq!(render(r#"{{ printf "%999999999d" 5 }}"#), ("renders", "%!(NOVERB)%!(EXTRA int=5)".into()));
}

#[test]
fn rejects_excessive_nesting() {
    for (open, inner, close) in [("(", "1", ")"), ("{{ if 1 }}", "", "{{ end }}")] {
        for (depth, outcome) in [(45, "renders"), (100_000, "refused")] {
            let nested = format!("{}{inner}{}", open.repeat(depth), close.repeat(depth));
            let template = if inner.is_empty() { nested } else { format!("{{{{ {nested} }}}}") };
            assert_eq!(render(&template).0, outcome, "{depth} of {open}");
        }
    }
    let chain = "{{ if 0 }}".to_owned() + &"{{ else if 0 }}".repeat(100_000) + "{{ end }}";
    assert_eq!(render(&chain).0, "refused");
}

#[test]
fn template_is_reusable_after_error() {
    let template = Template::parse("{{ .n }}{{ div 1 (int .n) }}{{ div 1 (sub .n 5) }}").unwrap();
    for _ in 0..2 {
        assert!(template.render(&TestLine, &mut String::new()).is_err());
    }
    let template = Template::parse("{{ .n }}").unwrap();
    let mut out = "before ".to_owned();
    template.clone().render(&TestLine, &mut out).unwrap();
    template.render(&TestLine, &mut out).unwrap();
    assert_eq!(out, "before 55");
}

/// Generates mostly valid template fragments, so that some inputs parse and are executed.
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
        ".",
        "$",
        ".n",
        ".json",
        ".uni",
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
        "\"%-+# 0*.[2]x%5.3v%q%d%g\"",
        "\"2006-01-02T15:04:05.999Z07:00 MST Jan _2 002\"",
        "\"Europe/Berlin\"",
        "\"2021-02-03T04:05:06Z\"",
        "/*",
        "*/",
    ];
    let functions = Function::BUILTINS.iter().chain(FUNCTIONS.into_iter().flatten());
    let names: Vec<&str> = functions.map(|function| function.name).collect();
    prop_oneof![
        4 => prop::sample::select(tokens.to_vec()).prop_map(str::to_owned),
        2 => prop::sample::select(names.clone()).prop_map(|name| format!("{name} ")),
        // A function call that is often well formed.
        3 => (prop::sample::select(names), prop::collection::vec(prop::sample::select(tokens[23..].to_vec()), 0..5))
            .prop_map(|(name, tokens)| format!("{{{{ {name} {} }}}}", tokens.join(" "))),
        1 => any::<String>(),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn arbitrary_templates_do_not_panic(fragments in prop::collection::vec(template_fragment(), 0..12)) {
        let (outcome, text) = render(&fragments.concat());
        prop_assert!(outcome == "renders" || !text.is_empty());
    }
}
