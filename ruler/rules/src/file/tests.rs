//! Tests for parsing and serializing rule files.

use super::*;

#[track_caller]
fn errors(text: &str) -> Vec<String> {
    RuleFile::parse(text, ReadOptions::default()).unwrap_err().iter().map(ToString::to_string).collect()
}

/// Asserts that `rule` has exactly one error, which is at `position` and contains `message`.
#[track_caller]
fn check(rule: &str, position: &str, message: &str) {
    let messages = errors(&format!("groups:\n  - name: g\n    rules:\n      - {rule}\n"));
    assert_eq!(messages.len(), 1, "{messages:?}");
    assert!(messages[0].starts_with(&format!("{position}: group \"g\", rule 1, ")), "{messages:?}");
    assert!(messages[0].contains(message), "{messages:?}");
}

#[test]
fn rule_errors_report_their_position() {
    check("{record: a, alert: b, expr: up}", "4:18: 4:28", "not both");
    check("expr: up", "4:9", "record");
    check("record: a", "4:9", "expr");
    check("{record: a, expr: rate(up)}", "4:27", "1:6: parse error: expected type range vector");
    check("{record: a, expr: up, for: 1m}", "4:18", "for is not allowed");
    check("{record: a, expr: up, keep_firing_for: 1m}", "4:18", "keep_firing_for is not allowed");
    check("{record: a, expr: up, annotations: {b: c}}", "4:18", "annotations is not allowed");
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
fn templates_are_validated_at_parse_time() {
    check("{alert: a, expr: up, labels: {b: '{{ $labels.c '}}", "4:42", "label \"b\"");
    check("{alert: a, expr: up, annotations: {b: '{{ $label.c }}'}}", "4:47", "annotation \"b\"");
    // The labels of recording rules are not templates.
    let text = "groups: [{name: g, rules: [{record: a, expr: up, labels: {b: '{{ $x'}}]}]";
    assert!(RuleFile::parse(text, ReadOptions::default()).is_ok());
}

#[test]
fn reports_all_errors_in_a_file() {
    let messages = errors(
        "groups:\n- {name: a, limit: x}\n- {name: a}\n- {name: '', labels: {__name__: b}}\n- {rules: [{}]}\ngroup: 1\n",
    );
    let positions: Vec<_> = messages.iter().map(|error| error.split(": ").next().unwrap()).collect();
    assert_eq!(positions, ["6:1", "2:20", "3:3", "4:3", "4:33", "5:3", "5:12", "5:12"], "{messages:#?}");
    assert!(messages[2].contains("duplicate group name"), "{messages:?}");
}

#[test]
fn accepts_empty_file_and_can_ignore_unknown_fields() {
    assert_eq!(RuleFile::parse("", ReadOptions::default()), Ok(RuleFile::default()));
    assert_eq!(RuleFile::parse("groups:\n", ReadOptions::default()), Ok(RuleFile::default()));
    let text = "groups: [{name: a, owner: me, rules: [{record: b, expr: up, ticket: 1}]}]\n---\n{}";
    let file = RuleFile::parse(text, ReadOptions { ignore_unknown_fields: true }).unwrap();
    assert!(file.has_more_documents && file.groups[0].rules.len() == 1);
    assert!(RuleFile::parse(text, ReadOptions::default()).is_err());
}

const GROUP_WITH_ALL_FIELDS: &str = r#"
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
fn group_round_trips_through_yaml() {
    let group = RuleGroup::parse(GROUP_WITH_ALL_FIELDS).unwrap();
    assert_eq!((group.interval_ms, group.query_offset_ms), (Some(5_400_000), Some(30_000)));
    assert_eq!(group.rules[0].labels["team"], "b");
    assert_eq!(group.rules[1].labels["team"], "a");
    let serialized = tricord_yaml::to_string(&group).unwrap();
    assert_eq!(serialized.trim(), GROUP_WITH_ALL_FIELDS.trim());
    assert_eq!(RuleGroup::parse(&serialized), Ok(group.clone()));
}

#[test]
fn round_trip_through_api_client_preserves_languages() {
    let text = format!("{GROUP_WITH_ALL_FIELDS}- record: lines\n  expr: rate({{app=\"shop\"}}[5m])\n");
    let group = RuleGroup::parse(&text).unwrap();
    let serialized = tricord_yaml::to_string(&group.for_api_clients()).unwrap();
    assert!(!serialized.contains("language"), "{serialized}");
    let mut returned = RuleGroup::parse(&serialized).unwrap();
    assert!(returned.labels.is_empty());
    assert_eq!(returned.rules[1].labels, group.rules[1].labels);
    let languages =
        |group: &RuleGroup| group.rules.iter().map(|rule| rule.expression.language()).collect::<Vec<_>>();
    assert_ne!(languages(&returned), languages(&group));
    returned.inherit_languages(&group);
    assert_eq!(languages(&returned), languages(&group));
    assert_eq!(RuleGroup::parse(&tricord_yaml::to_string(&returned).unwrap()), Ok(returned.clone()));
    // An explicit language takes precedence over the previous one.
    let mut explicit =
        RuleGroup::parse(&format!("{serialized}language: promql\n").replace(" |= \"error\"", "")).unwrap();
    explicit.inherit_languages(&group);
    assert!(languages(&explicit).iter().all(|language| *language == QueryLanguage::PromQl));
}

#[test]
fn parses_single_group() {
    let query_offset = |text: &str| RuleGroup::parse(text).map(|group| group.query_offset_ms);
    assert_eq!(query_offset("{name: a, evaluation_delay: 1m}"), Ok(Some(60_000)));
    assert_eq!(query_offset("{name: a, evaluation_delay: 1m, query_offset: 60s}"), Ok(Some(60_000)));
    assert!(query_offset("{name: a, evaluation_delay: 1m, query_offset: 2m}").is_err());
    assert!(query_offset("").is_err());
    assert!(query_offset("name: a\n---\nname: b\n").is_err());
}

fn resource(name: &str) -> String {
    format!(
        "{{apiVersion: monitoring.coreos.com/v1, kind: PrometheusRule, \
         metadata: {{name: {name}, namespace: prod, labels: {{a: b}}}}, \
         spec: {{groups: [{{name: g, partial_response_strategy: warn, interval: '', rules: [{{alert: A, expr: up, for: ''}}]}}]}}}}"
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
        let file = RuleFile::parse(&text, ReadOptions::default()).unwrap();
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
        let messages = errors(&text);
        assert!(messages[0].starts_with(start), "{messages:?}");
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
        (file("", &[logs, "vector(1)"]), QueryLanguage::LogQl),
        (file("", &[metrics]), QueryLanguage::PromQl),
        (resource("shop").replace("expr: up", r#"expr: 'rate({app="a"}[5m])'"#), QueryLanguage::PromQl),
        (file("promql", &[logs]), QueryLanguage::PromQl),
        (file("logql", &[logs, metrics]), QueryLanguage::LogQl),
    ] {
        let parsed = RuleFile::parse(&text, ReadOptions::default()).unwrap();
        assert_eq!(parsed.groups[0].rules[0].expression.language(), expected, "{text}");
    }
    for text in [file("", &[]), file("", &[logs, metrics])] {
        let messages = errors(&text);
        assert_eq!(messages.len(), 1, "{messages:?}");
        assert!(
            messages[0].starts_with("5:5: group \"a\", rule 1, ") && messages[0].contains("language: logql")
        );
    }
}

#[test]
fn preferring_logql_changes_only_new_ambiguous_rules() {
    let stored = "name: g\nrules:\n- {alert: A, expr: up}\n- {alert: B, expr: 'rate({app=\"b\"}[5m])'}\n";
    let mut group =
        RuleGroup::parse(&format!("{stored}- {{alert: C, expr: 'rate({{app=\"c\"}}[5m])'}}\n")).unwrap();
    group.inherit_languages(&RuleGroup::parse(stored).unwrap());
    group.prefer_logql();
    let languages: Vec<_> = group.rules.iter().map(|rule| rule.expression.language()).collect();
    assert_eq!(languages, [QueryLanguage::PromQl, QueryLanguage::PromQl, QueryLanguage::LogQl]);
    assert_eq!(RuleGroup::parse(&tricord_yaml::to_string(&group).unwrap()), Ok(group));
}
