//! Generates the relabeling rules that select a monitor's targets and give them the operator's labels.

use serde_json::json;

use super::section::{Section, section};
use super::spec::{Endpoint, LabelRequirement, LabelSelector, MonitorSpec, Relabeling};
use crate::error::{Result, check_limit, reject};

/// Maximum number of source labels of a rule, and of its capture group references. These and the next limit
/// bound the factor by which one rule can enlarge a label.
const MAX_RULE_INPUTS: usize = 32;
/// Maximum total length of a rule's separator, target label and replacement.
const MAX_TEMPLATE_BYTES: usize = 4096;
/// Maximum length of a list of rules, including the generated ones.
const MAX_RULES: usize = 500;

/// Returns the `relabel_configs` of an endpoint. `role` is the discovery role, and `monitor` is `NAMESPACE/NAME`.
pub(super) fn target_rules(
    spec: &MonitorSpec,
    endpoint: &Endpoint,
    role: &str,
    monitor: &str,
) -> Result<Vec<Section>> {
    let is_pod_monitor = role == "pod";
    let selected_kind = if is_pod_monitor { "pod" } else { "service" };
    // The labels of the role `endpoints` start with the singular.
    let address_kind = role.trim_end_matches('s');

    let mut rules =
        vec![section(json!({"source_labels": ["job"], "target_label": "__tmp_prometheus_job_name"}))];
    let Some(selector) = &spec.selector else {
        return reject("selector is required; use {} to select everything");
    };
    rules.extend(selector_rules(selector, selected_kind)?);
    rules.extend(port_rule(endpoint, if is_pod_monitor { "pod_container" } else { address_kind }));
    if endpoint.filter_running != Some(false) {
        rules.push(filter("drop", &["pod_phase"], "Failed|Succeeded"));
    }

    rules.push(copy("namespace", "namespace"));
    if is_pod_monitor {
        rules.push(set("job", monitor));
    } else {
        let address =
            ["kind", "name"].map(|part| meta_label(&format!("{address_kind}_address_target_{part}")));
        rules.push(section(json!({"source_labels": address, "regex": "Node;(.*)", "target_label": "node"})));
        rules.push(copy("service_name", "service"));
        rules.push(copy("service_name", "job"));
    }
    rules.push(copy("pod_name", "pod"));
    rules.push(copy("pod_container_name", "container"));

    // A copied label may replace any of the labels above, except for `job`.
    for (kind, names) in [("service", &spec.target_labels), ("pod", &spec.pod_target_labels)] {
        let names = names.iter().map(|name| sanitize(name)).filter(|name| name != "job");
        rules.extend(names.map(|name| copy(&format!("{kind}_label_{name}"), &name)));
    }
    if !spec.job_label.is_empty() {
        rules.push(copy(&format!("{selected_kind}_label_{}", spec.job_label), "job"));
    }
    if let Some(port) = [&endpoint.port, &endpoint.target_port].into_iter().find(|port| !port.is_empty()) {
        rules.push(set("endpoint", port));
    }

    rules.extend(translate_rules("relabelings", &endpoint.relabelings)?);
    check_limit(rules.len(), MAX_RULES, "relabeling rules")?;
    Ok(rules)
}

/// Translates the rules that the monitor's author wrote in `field`.
pub(super) fn translate_rules(field: &str, rules: &[Relabeling]) -> Result<Vec<Section>> {
    check_limit(rules.len(), MAX_RULES, field)?;
    let translate = |(index, rule): (usize, &Relabeling)| {
        translate_rule(rule).map_err(|error| error.in_field(&format!("{field}[{index}]")))
    };
    rules.iter().enumerate().map(translate).collect()
}

fn translate_rule(rule: &Relabeling) -> Result<Section> {
    let templates =
        [rule.separator.as_deref(), rule.replacement.as_deref(), Some(rule.target_label.as_str())];
    let templates: String = templates.into_iter().flatten().collect();
    check_limit(rule.source_labels.len(), MAX_RULE_INPUTS, "sourceLabels")?;
    check_limit(templates.matches('$').count(), MAX_RULE_INPUTS, "capture group references")?;
    check_limit(templates.len(), MAX_TEMPLATE_BYTES, "bytes of separator, targetLabel and replacement")?;

    let mut translated = section(json!({
        "action": rule.action,
        "source_labels": rule.source_labels,
        "regex": rule.regex,
        "modulus": rule.modulus,
        "target_label": rule.target_label,
    }));
    // For these two fields, the empty string differs from the default.
    for (key, value) in [("separator", &rule.separator), ("replacement", &rule.replacement)] {
        translated.extend(value.as_ref().map(|value| (key.to_owned(), json!(value))));
    }
    Ok(translated)
}

/// Returns the rules that keep the targets whose service or pod matches `selector`.
fn selector_rules(selector: &LabelSelector, kind: &str) -> Result<Vec<Section>> {
    let rule = |action: &str, key: &str, values: &str| {
        let value = format!("{kind}_label_{key}");
        let presence = format!("{kind}_labelpresent_{key}");
        filter(action, &[value.as_str(), presence.as_str()], &format!("({values});true"))
    };

    let mut rules: Vec<Section> =
        selector.match_labels.iter().map(|(key, value)| rule("keep", key, value)).collect();
    for LabelRequirement { key, operator, values } in &selector.match_expressions {
        rules.push(match (operator.as_str(), values.is_empty()) {
            ("In", false) => rule("keep", key, &values.join("|")),
            ("NotIn", false) => rule("drop", key, &values.join("|")),
            ("Exists", true) => rule("keep", key, ".*"),
            ("DoesNotExist", true) => rule("drop", key, ".*"),
            _ => {
                return reject(format!(
                    "selector: invalid expression for {key:?}; use In or NotIn with values, or Exists or \
                     DoesNotExist without values"
                ));
            }
        });
    }
    Ok(rules)
}

/// Returns the rule that keeps the endpoint's port, if it has one. `port` names a port of `owner`.
fn port_rule(endpoint: &Endpoint, owner: &str) -> Option<Section> {
    if !endpoint.port.is_empty() {
        return Some(filter("keep", &[format!("{owner}_port_name").as_str()], &endpoint.port));
    }

    let port = endpoint.port_number.map_or_else(|| endpoint.target_port.clone(), |number| number.to_string());
    let label =
        if port.parse::<u16>().is_ok() { "pod_container_port_number" } else { "pod_container_port_name" };
    (!port.is_empty()).then(|| filter("keep", &[label], &port))
}

fn filter(action: &str, sources: &[&str], regex: &str) -> Section {
    let sources: Vec<String> = sources.iter().map(|name| meta_label(name)).collect();
    section(json!({"action": action, "source_labels": sources, "regex": regex}))
}

/// Returns a rule that copies a discovered label, unless it is empty.
fn copy(source: &str, target: &str) -> Section {
    section(json!({"source_labels": [meta_label(source)], "regex": "(.+)", "target_label": target}))
}

fn set(label: &str, value: &str) -> Section {
    section(json!({"target_label": label, "replacement": value}))
}

fn meta_label(name: &str) -> String {
    format!("__meta_kubernetes_{}", sanitize(name))
}

fn sanitize(name: &str) -> String {
    name.replace(|character: char| !character.is_ascii_alphanumeric(), "_")
}
