//! Parses rule files into groups. The path of a file is the namespace of its groups.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use tricord_model::Tenant;
use tricord_rules::{ReadOptions, RuleError, RuleFile, RuleGroup, ScheduledRule};

use crate::config::ConfigError;
use crate::groups::{GroupKey, GroupMap};

/// Parses the contents of rule files, given by tenant and path.
///
/// # Errors
/// Returns the errors of the first invalid file, one per line and prefixed with its path.
pub fn parse_rule_files(texts: &BTreeMap<(Tenant, PathBuf), String>) -> Result<GroupMap, ConfigError> {
    let mut groups = GroupMap::new();
    for ((tenant, path), text) in texts {
        let namespace = path.display().to_string();
        let file = RuleFile::parse(text, ReadOptions::default()).map_err(|errors| {
            let errors: Vec<String> = errors.iter().map(|error| format!("{namespace}:{error}")).collect();
            ConfigError(errors.join("\n"))
        })?;
        if file.has_more_documents {
            tracing::warn!(file = namespace, "ignoring all but the first YAML document in a rule file");
        }

        for group in file.groups {
            let tenant = tenant.clone();
            let namespace = namespace.clone();
            let name = group.name.clone();
            groups.insert(GroupKey { tenant, namespace, name }, Arc::new(group));
        }
    }
    Ok(groups)
}

/// Rejects a reload that would remove rules because a file was emptied or cut short, or because all files of a
/// tenant have disappeared.
///
/// # Errors
/// Names the first such file.
pub fn check_rule_reload(
    current: &BTreeMap<(Tenant, PathBuf), String>,
    next: &BTreeMap<(Tenant, PathBuf), String>,
) -> Result<(), ConfigError> {
    for (key, old_text) in current {
        let problem = match next.get(key) {
            Some(text) if text == old_text => continue,
            Some(text) if is_truncated(text, old_text) => "the file is empty or truncated",
            None if next.keys().all(|(tenant, _)| *tenant != key.0) => "the last rule file has disappeared",
            _ => continue,
        };

        if rules_per_group(old_text).iter().any(|count| *count > 0) {
            let path = key.1.display();
            return Err(ConfigError(format!("{path}: {problem}; to remove its rules, write `groups: []`")));
        }
    }
    Ok(())
}

/// Returns whether a valid file looks like an incomplete write. A cut between two rules looks like an edit.
fn is_truncated(text: &str, old_text: &str) -> bool {
    let counts = rules_per_group(text);
    if counts.iter().all(|count| *count == 0) {
        let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
        let compact: String =
            lines.flat_map(str::chars).filter(|c| !c.is_whitespace() && *c != '"').collect();
        return !compact.contains("groups:[]") && !compact.contains("rules:[]");
    }

    old_text.strip_prefix(text).is_some_and(|removed| {
        let ends_within_line =
            old_text.ends_with('\n') && !text.ends_with('\n') && !removed.starts_with(['\r', '\n']);
        !removed.trim().is_empty() && (ends_within_line || counts.last() == Some(&0))
    })
}

fn rules_per_group(text: &str) -> Vec<usize> {
    let file = RuleFile::parse(text, ReadOptions::default()).unwrap_or_default();
    file.groups.iter().map(|group| group.rules.len() + group.scheduled_rules.len()).collect()
}

/// Parses a `PrometheusRule` from the Kubernetes API. Its author must not reach other tenants than `tenant`.
///
/// # Errors
/// Returns the first error, without its position.
pub fn parse_rule_object(text: &str, tenant: &Tenant) -> Result<Vec<RuleGroup>, ConfigError> {
    let describe = |error: &RuleError| {
        let position = format!("{}: ", error.position);
        error.to_string().trim_start_matches(position.as_str()).to_owned()
    };
    let file = RuleFile::parse(text, ReadOptions::default())
        .map_err(|errors| ConfigError(errors.first().map(describe).unwrap_or_default()))?;

    file.groups.iter().try_for_each(|group| check_single_tenant(group, tenant))?;
    Ok(file.groups)
}

/// Rejects a group that reads or writes another tenant. Permission to change one tenant's rules must not grant
/// access to others.
pub(crate) fn check_single_tenant(group: &RuleGroup, tenant: &Tenant) -> Result<(), ConfigError> {
    let mut targets = group.scheduled_rules.iter().filter_map(ScheduledRule::target_tenant);
    let rules = if group.source_tenants.iter().any(|name| name != tenant.as_str()) {
        "source_tenants: rules that read other tenants"
    } else if targets.any(|target| target != tenant) {
        "target_tenant: rules that write to another tenant"
    } else {
        return Ok(());
    };
    Err(ConfigError(format!("{rules} are only allowed in files loaded with --rule-files")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reload_removes_rules_only_on_purpose() {
        let first = "groups:\n- name: a\n  rules:\n  - alert: A\n    expr: up > 100\n";
        let both = format!("{first}- name: b\n  rules:\n  - alert: B\n    expr: up\n");
        let files = |name: &str, text: &str| {
            BTreeMap::from([((Tenant::default(), PathBuf::from(name)), text.to_owned())])
        };
        let current = files("a.yaml", &both);

        let cut_in_group = format!("{first}- name: b\n");
        let cut_in_line = first.trim_end_matches(['0', '\n']);
        for text in
            ["", "# groups: []\n", "groups:\n", "groups:\n- name: a\n", cut_in_line, cut_in_group.as_str()]
        {
            assert!(check_rule_reload(&current, &files("a.yaml", text)).is_err(), "{text}");
        }
        for text in ["groups: []", r#"{"groups": []}"#, first, both.trim_end()] {
            assert_eq!(check_rule_reload(&current, &files("a.yaml", text)), Ok(()), "{text}");
        }

        assert!(check_rule_reload(&current, &BTreeMap::new()).is_err());
        assert_eq!(check_rule_reload(&current, &files("b.yaml", &both)), Ok(()));
        assert_eq!(check_rule_reload(&files("a.yaml", "groups: []"), &BTreeMap::new()), Ok(()));
    }
}
