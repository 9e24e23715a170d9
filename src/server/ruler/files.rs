//! Finds and reads the rule files in `--rule-files`, and reloads them on change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use tricord_model::Tenant;
use tricord_ruler::{ClusterGroupStore, GroupMap, parse_rule_files};

use crate::config::file::read_rule_file;
use crate::config::{Content, RulesFile, glob};
use crate::server::process::Process;

/// Joins the patterns into the single path that a watched file has. Patterns contain no commas, because list
/// settings are comma-separated.
const SEPARATOR: char = ',';

/// The contents of all rule files, by tenant and path.
#[derive(Clone, PartialEq)]
pub(super) struct RuleFileTexts(BTreeMap<(Tenant, PathBuf), String>);

/// The set of watched rule files.
pub(super) type RuleFiles = RulesFile<RuleFileTexts>;

impl Content for RuleFileTexts {
    type Rules = GroupMap;
    const NAME: &'static str = "recording and alerting rules";

    fn read(patterns: &Path) -> Result<Self> {
        let mut texts = BTreeMap::new();
        for pattern in patterns.to_string_lossy().split(SEPARATOR) {
            let (tenant, pattern) = split_tenant(pattern);
            let found = glob::find(Path::new(pattern)).with_context(|| pattern.to_owned())?;
            if found.is_empty() && !pattern.contains(['*', '?', '[']) {
                bail!("there is no file {pattern}");
            }
            for path in found {
                let text = read_rule_file(&path)?;
                texts.insert((tenant.clone(), path), text);
            }
        }
        Ok(Self(texts))
    }

    fn rules(&self) -> Result<Self::Rules> {
        parse_rule_files(&self.0).map_err(anyhow::Error::msg)
    }
}

/// Splits off the `TENANT@` prefix of a pattern. Without a prefix, the tenant is the default tenant.
fn split_tenant(pattern: &str) -> (Tenant, &str) {
    let named = pattern.split_once('@').and_then(|(tenant, rest)| Some((Tenant::new(tenant).ok()?, rest)));
    named.unwrap_or_else(|| (Tenant::default(), pattern))
}

/// Reads the files that match `patterns`. Returns `None` if there are no patterns.
pub(super) fn open(patterns: &[String]) -> Result<Option<RuleFiles>> {
    RulesFile::open(Path::new(&patterns.join(&SEPARATOR.to_string())))
}

/// Applies the rule files now and after each change, until shutdown.
pub(super) fn follow(files: RuleFiles, process: &mut Process, groups: Arc<ClusterGroupStore>) {
    files.follow(process, "tricord_rule_files_last_reload_successful", move |rules| groups.set_files(rules));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_belong_to_tenants_and_errors_name_them() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("a.yaml", "groups: [{name: g, rules: [{record: a, expr: up}]}]");
        write("b.yaml", "groups: [{name: g, rules: [{record: b, expr: up}]}]");
        let path = dir.path().display();
        let patterns = PathBuf::from(format!("{path}/*.yaml,shop@{path}/a.yaml"));
        let groups = RuleFileTexts::read(&patterns).unwrap().rules().unwrap();
        let keys: Vec<String> = groups.keys().map(|key| format!("{} {key}", key.tenant)).collect();
        let expected = [
            format!("default {path}/a.yaml;g"),
            format!("default {path}/b.yaml;g"),
            format!("shop {path}/a.yaml;g"),
        ];
        assert_eq!(keys, expected);
        write("b.yaml", "groups: [{name: g, rules: [{record: b}]}]");
        let error = RuleFileTexts::read(&patterns).unwrap().rules().unwrap_err().to_string();
        assert!(error.contains("b.yaml:1:") && error.contains("expression"), "{error}");
        assert!(RuleFileTexts::read(&dir.path().join("none.yaml")).is_err());
        assert!(RuleFileTexts::read(&dir.path().join("*.none")).unwrap().rules().unwrap().is_empty());
    }
}
