//! Tests for parsing and serializing rule files.

use super::*;

#[track_caller]
fn errors(text: &str) -> Vec<String> {
    RuleFile::read(text, ReadOptions::default()).unwrap_err().iter().map(ToString::to_string).collect()
}

/// Asserts that `rule` has exactly one error, which is at `position` and contains `message`.
#[track_caller]
fn check(rule: &str, place: &str, words: &str) {
    let found = errors(&format!("groups:\n  - name: g\n    rules:\n      - {rule}\n"));
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].starts_with(&format!("{place}: group \"g\", rule 1, ")), "{found:?}");
    assert!(found[0].contains(words), "{found:?}");
}

#[test]
fn every_error_of_a_rule_has_its_place() {
    check("{record: a, alert: b, expr: up}", "4:18: 4:28", "not both");
    check("expr: up", "4:9", "record");
    check("record: a", "4:9", "expr");
    check("{record: a, expr: rate(up)}", "4:27", "1:6: parse error: expected type range vector");
    check("{record: a, expr: up, for: 1m}", "4:18", "no for");
    check("{record: a, expr: up, keep_firing_for: 1m}", "4:18", "no keep_firing_for");
    check("{record: a, expr: up, annotations: {b: c}}", "4:18", "no annotations");
    check("{record: 'a{b=\"c\"}', expr: up}", "4:18", "braces");
    check("{record: a, expr: up, labels: {__name__: c}}", "4:50", "__name__");
    check("{record: a, expr: up, labels: {'': c}}", "4:44", "name");
    check("{alert: a, expr: up, annotations: {'': c}}", "4:48", "name");
    check("{alert: a, expr: up, for: soon}", "4:35", "duration");
    check("{record: a, expr: up, language: sql}", "4:41", "traceql");
    check("{record: a, expr: up, label: {}}", "4:31", "no field label");
    check("{alert: a, expr: up, alert: b}", "4:30", "duplicate key alert");
}

#[test]
fn templates_are_read_with_the_file() {
    check("{alert: a, expr: up, labels: {b: '{{ $labels.c '}}", "4:42", "label \"b\"");
    check("{alert: a, expr: up, annotations: {b: '{{ $label.c }}'}}", "4:47", "annotation \"b\"");
    // The labels of recording rules are not templates.
    let text = "groups: [{name: g, rules: [{record: a, expr: up, labels: {b: '{{ $x'}}]}]";
    assert!(RuleFile::read(text, ReadOptions::default()).is_ok());
}

#[test]
fn all_errors_of_a_file_are_found() {
    let found = errors(
        "groups:\n- {name: a, limit: x}\n- {name: a}\n- {name: '', labels: {__name__: b}}\n- {rules: [{}]}\ngroup: 1\n",
    );
    let places: Vec<_> = found.iter().map(|error| error.split(": ").next().unwrap()).collect();
    assert_eq!(places, ["6:1", "2:20", "3:3", "4:3", "4:33", "5:3", "5:12", "5:12"], "{found:#?}");
    assert!(found[2].contains("twice"), "{found:?}");
}

#[test]
fn a_file_may_be_empty_and_unknown_fields_may_be_passed_over() {
    assert_eq!(RuleFile::read("", ReadOptions::default()), Ok(RuleFile::default()));
    assert_eq!(RuleFile::read("groups:\n", ReadOptions::default()), Ok(RuleFile::default()));
    let text = "groups: [{name: a, owner: me, rules: [{record: b, expr: up, ticket: 1}]}]\n---\n{}";
    let file = RuleFile::read(text, ReadOptions { ignore_unknown_fields: true }).unwrap();
    assert!(file.has_more_documents && file.groups[0].rules.len() == 1);
    assert!(RuleFile::read(text, ReadOptions::default()).is_err());
}

const EVERYTHING: &str = r#"
name: everything
interval: 1h30m
query_offset: 30s
limit: 10
labels:
  team: a
source_tenants:
- one
- two
align_evaluation_time_on_interval: true
language: logql
rules:
- record: lines:rate5m
  expr: |
    sum by (app) (
      rate({app="shop"} |= "error" [5m])
    )
  labels:
    team: b
    version: '1'
- alert: Down
  expr: up == 0
  language: promql
  for: 5m
  keep_firing_for: 1d
  labels:
    severity: page
  annotations:
    summary: '{{ $labels.instance }} is down'
"#;

#[test]
fn what_is_written_reads_back() {
    let group = RuleGroup::read(EVERYTHING).unwrap();
    assert_eq!((group.interval_ms, group.query_offset_ms), (Some(5_400_000), Some(30_000)));
    assert_eq!(group.rules[0].labels["team"], "b");
    assert_eq!(group.rules[1].labels["team"], "a");
    let written = serde_yaml_ng::to_string(&group).unwrap();
    assert_eq!(written.trim(), EVERYTHING.trim());
    assert_eq!(RuleGroup::read(&written), Ok(group.clone()));
}

#[test]
fn clients_that_know_fewer_fields_change_no_language() {
    let text = format!("{EVERYTHING}- record: lines\n  expr: rate({{app=\"shop\"}}[5m])\n");
    let group = RuleGroup::read(&text).unwrap();
    let shown = serde_yaml_ng::to_string(&group.for_clients()).unwrap();
    assert!(!shown.contains("language"), "{shown}");
    let mut back = RuleGroup::read(&shown).unwrap();
    assert!(back.labels.is_empty());
    assert_eq!(back.rules[1].labels, group.rules[1].labels);
    let languages =
        |group: &RuleGroup| group.rules.iter().map(|rule| rule.expression.language()).collect::<Vec<_>>();
    assert_ne!(languages(&back), languages(&group));
    back.keep_languages(&group);
    assert_eq!(languages(&back), languages(&group));
    assert_eq!(RuleGroup::read(&serde_yaml_ng::to_string(&back).unwrap()), Ok(back.clone()));
    // An explicit language takes precedence over the previous one.
    let mut other =
        RuleGroup::read(&format!("{shown}language: promql\n").replace(" |= \"error\"", "")).unwrap();
    other.keep_languages(&group);
    assert!(languages(&other).iter().all(|language| *language == Language::PromQl));
}

#[test]
fn a_group_may_stand_alone() {
    let read = |text: &str| RuleGroup::read(text).map(|group| group.query_offset_ms);
    assert_eq!(read("{name: a, evaluation_delay: 1m}"), Ok(Some(60_000)));
    assert_eq!(read("{name: a, evaluation_delay: 1m, query_offset: 60s}"), Ok(Some(60_000)));
    assert!(read("{name: a, evaluation_delay: 1m, query_offset: 2m}").is_err());
    assert!(read("").is_err());
    assert!(read("name: a\n---\nname: b\n").is_err());
}

fn resource(name: &str) -> String {
    format!(
        "{{apiVersion: monitoring.coreos.com/v1, kind: PrometheusRule, \
         metadata: {{name: {name}, namespace: prod, labels: {{a: b}}}}, \
         spec: {{groups: [{{name: g, partial_response_strategy: warn, rules: [{{alert: A, expr: up}}]}}]}}}}"
    )
}

#[test]
fn prometheus_rule_resources_are_rule_files() {
    let (shop, bank) = (resource("shop"), resource("bank"));
    for (text, expected) in [
        (shop.clone(), vec!["g"]),
        (format!("---\n# header\n---\n{shop}\n---\n{bank}\n---\n"), vec!["g", "prod/bank/g"]),
        (format!("apiVersion: v1\nkind: List\nitems:\n- {shop}\n- {bank}\n"), vec!["g", "prod/bank/g"]),
    ] {
        let file = RuleFile::read(&text, ReadOptions::default()).unwrap();
        let names: Vec<&str> = file.groups.iter().map(|group| group.name.as_str()).collect();
        assert_eq!(names, expected, "{text}");
        assert!(!file.has_more_documents && file.groups.iter().all(|group| group.rules.len() == 1));
    }
}

#[test]
fn a_resource_without_readable_groups_is_an_error() {
    let shop = resource("shop");
    for (text, start) in [
        ("kind: PrometheusRule\n".to_owned(), "1:1: the PrometheusRule has no spec"),
        ("kind: PrometheusRule\nspec: {group: []}\n".to_owned(), "2:8: the spec of a PrometheusRule"),
        (format!("{shop}\n---\nkind: ConfigMap\n"), "3:7: unsupported resource kind \"ConfigMap\""),
        (format!("{shop}\n---\nkind: ]\n"), "3:7: "),
    ] {
        let found = errors(&text);
        assert!(found[0].starts_with(start), "{found:?}");
    }
}

#[test]
fn an_ambiguous_rule_takes_the_language_of_its_file() {
    let file = |first_group_language: &str, others: &[&str]| {
        let others: Vec<String> = others.iter().map(|expr| format!("{{alert: B, expr: '{expr}'}}")).collect();
        let rule = r#"{alert: A, expr: 'absent_over_time({app="a"}[5m])'}"#;
        format!(
            "groups:\n- name: a\n  language: {first_group_language}\n  rules:\n  - {rule}\n\
             - name: b\n  rules: [{}]\n",
            others.join(", ")
        )
    };
    let (logs, metrics) = (r#"rate({app="a"} |= "x" [5m])"#, "up == 0");
    for (text, expected) in [
        (file("", &[logs, "vector(1)"]), Language::LogQl),
        (file("", &[metrics]), Language::PromQl),
        (resource("shop").replace("expr: up", r#"expr: 'rate({app="a"}[5m])'"#), Language::PromQl),
        (file("promql", &[logs]), Language::PromQl),
        (file("logql", &[logs, metrics]), Language::LogQl),
    ] {
        let read = RuleFile::read(&text, ReadOptions::default()).unwrap();
        assert_eq!(read.groups[0].rules[0].expression.language(), expected, "{text}");
    }
    for text in [file("", &[]), file("", &[logs, metrics])] {
        let found = errors(&text);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with("5:5: group \"a\", rule 1, ") && found[0].contains("language: logql"));
    }
}

#[test]
fn preferring_logql_changes_only_new_ambiguous_rules() {
    let stored = "name: g\nrules:\n- {alert: A, expr: up}\n- {alert: B, expr: 'rate({app=\"b\"}[5m])'}\n";
    let mut group =
        RuleGroup::read(&format!("{stored}- {{alert: C, expr: 'rate({{app=\"c\"}}[5m])'}}\n")).unwrap();
    group.keep_languages(&RuleGroup::read(stored).unwrap());
    group.prefer_logql();
    let languages: Vec<_> = group.rules.iter().map(|rule| rule.expression.language()).collect();
    assert_eq!(languages, [Language::PromQl, Language::PromQl, Language::LogQl]);
    assert_eq!(RuleGroup::read(&serde_yaml_ng::to_string(&group).unwrap()), Ok(group));
}
