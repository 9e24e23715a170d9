//! Parses rule files into groups. The path of a file is the namespace of its groups.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use tricord_model::Tenant;
use tricord_rules::{ReadOptions, RuleFile};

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
