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
