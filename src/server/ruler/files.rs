//! Finds and reads the rule files in `--rule-files`, and reloads them on change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use tricord_model::Tenant;
use tricord_ruler::{ClusterGroupStore, GroupMap, parse_rule_files};

use crate::config::file::read_rule_file;
use crate::config::{FileContent, WatchedFile, glob};
use crate::server::process::ProcessContext;

/// Separator for joining all patterns into one string, because a `WatchedFile` has only one path. Patterns
/// contain no commas, because list settings are comma-separated.
const PATTERN_SEPARATOR: char = ',';

/// The contents of all rule files, by tenant and path.
#[derive(Clone, PartialEq)]
pub(super) struct RuleFileTexts(BTreeMap<(Tenant, PathBuf), String>);

/// The set of watched rule files.
pub(super) type RuleFiles = WatchedFile<RuleFileTexts>;

impl FileContent for RuleFileTexts {
    type ParsedConfig = GroupMap;
    const DESCRIPTION: &'static str = "recording and alerting rules";

    fn read(patterns: &Path) -> Result<Self> {
        let mut texts = BTreeMap::new();
        for pattern in patterns.to_string_lossy().split(PATTERN_SEPARATOR) {
            let (tenant, pattern) = split_tenant(pattern);
            let paths = glob::expand(Path::new(pattern)).with_context(|| pattern.to_owned())?;
            if paths.is_empty() && !pattern.contains(['*', '?', '[']) {
                bail!("file {pattern} does not exist");
            }
            for path in paths {
                let text = read_rule_file(&path)?;
                texts.insert((tenant.clone(), path), text);
            }
        }
        Ok(Self(texts))
    }

    fn parse(&self) -> Result<Self::ParsedConfig> {
        parse_rule_files(&self.0).map_err(anyhow::Error::msg)
    }
}

/// Splits off the `TENANT@` prefix of a pattern. Without a prefix, the tenant is the default tenant.
fn split_tenant(pattern: &str) -> (Tenant, &str) {
    let prefixed = pattern.split_once('@').and_then(|(tenant, rest)| Some((Tenant::new(tenant).ok()?, rest)));
    prefixed.unwrap_or_else(|| (Tenant::default(), pattern))
}

/// Reads the files that match `patterns`. Returns `None` if there are no patterns.
pub(super) fn open(patterns: &[String]) -> Result<Option<RuleFiles>> {
    WatchedFile::open(Path::new(&patterns.join(&PATTERN_SEPARATOR.to_string())))
}

/// Applies the rule files now and after each change, until shutdown.
pub(super) fn watch(files: RuleFiles, process: &mut ProcessContext, groups: Arc<ClusterGroupStore>) {
    files.watch(process, "tricord_rule_files_last_reload_successful", move |rules| groups.set_files(rules));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assigns_files_to_tenants_and_reports_file_in_errors() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("a.yaml", "groups: [{name: g, rules: [{record: a, expr: up}]}]");
        write("b.yaml", "groups: [{name: g, rules: [{record: b, expr: up}]}]");
        let path = dir.path().display();
        let patterns = PathBuf::from(format!("{path}/*.yaml,shop@{path}/a.yaml"));
        let groups = RuleFileTexts::read(&patterns).unwrap().parse().unwrap();
        let keys: Vec<String> = groups.keys().map(|key| format!("{} {key}", key.tenant)).collect();
        let expected = [
            format!("default {path}/a.yaml;g"),
            format!("default {path}/b.yaml;g"),
            format!("shop {path}/a.yaml;g"),
        ];
        assert_eq!(keys, expected);
        write("b.yaml", "groups: [{name: g, rules: [{record: b}]}]");
        let error = RuleFileTexts::read(&patterns).unwrap().parse().unwrap_err().to_string();
        assert!(error.contains("b.yaml:1:") && error.contains("expression"), "{error}");
        assert!(RuleFileTexts::read(&dir.path().join("none.yaml")).is_err());
        assert!(RuleFileTexts::read(&dir.path().join("*.none")).unwrap().parse().unwrap().is_empty());
    }
}
