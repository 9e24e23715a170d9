//! Finds and reads the rule files in `--rule-files`, combines them with those of `--scrape-config`, with
//! PrometheusRule objects and with the provided alerts, and reloads them on change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use tokio::sync::watch;
use tricord_model::Tenant;
use tricord_ruler::{
    ClusterGroupStore, GroupMap, PROVIDED_NAMESPACE, RuleObjectStatus, check_rule_reload, parse_rule_files,
};

use crate::config::digest;
use crate::config::file::{read_rule_file, split_tenant};
use crate::config::{
    FileContent, PrometheusRuleFiles, RuleDefaults, Settings, WatchedFile, glob, open_prometheus_file,
};
use crate::server::operator::{self, RuleObjectParser};
use crate::server::process::ProcessContext;

/// Separator for joining all patterns into one string, because a `WatchedFile` has only one path. Patterns
/// contain no commas, because list settings are comma-separated.
const PATTERN_SEPARATOR: char = ',';

/// The alerts about Tricord itself, which are evaluated on its self-monitoring metrics.
const PROVIDED_ALERTS: &str = include_str!("../../../deploy/monitoring/alerts.yaml");

/// The contents of all rule files, by tenant and path.
#[derive(Clone, PartialEq)]
struct RuleFileTexts(BTreeMap<(Tenant, PathBuf), String>);

impl FileContent for RuleFileTexts {
    type ParsedConfig = GroupMap;
    const DESCRIPTION: &'static str = "recording and alerting rules";

    fn shared_digest(&self) -> Option<(String, u64)> {
        Some(("rule_files".to_owned(), digest(&self.0)))
    }

    fn read(patterns: &Path) -> Result<Self> {
        let mut texts = BTreeMap::new();
        for pattern in patterns.to_string_lossy().split(PATTERN_SEPARATOR) {
            let (tenant, pattern) = split_tenant(pattern);
            let paths = glob::expand(Path::new(pattern)).with_context(|| pattern.to_owned())?;
            if paths.is_empty() && !pattern.contains(glob::WILDCARDS) {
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
        Ok(parse_rule_files(&self.0)?)
    }

    fn check_reload(&self, current: &Self) -> Result<()> {
        Ok(check_rule_reload(&current.0, &self.0)?)
    }
}

/// The rule files of `--rule-files` and of `--scrape-config`.
pub(super) struct RuleSources {
    files: Option<WatchedFile<RuleFileTexts>>,
    prometheus: Option<PrometheusRuleFiles>,
    /// Empty without self-monitoring.
    provided: GroupMap,
}

impl RuleSources {
    /// Reads and validates the files.
    pub(super) fn open(settings: &Settings) -> Result<Self> {
        let patterns = settings.rule_files.join(&PATTERN_SEPARATOR.to_string());
        let provided_key = (Tenant::self_monitoring(), PathBuf::from(PROVIDED_NAMESPACE));
        let provided = settings.own_telemetry.then(|| (provided_key, PROVIDED_ALERTS.to_owned()));
        Ok(Self {
            provided: parse_rule_files(&provided.into_iter().collect())?,
            files: WatchedFile::open(Path::new(&patterns))?,
            prometheus: open_prometheus_file(&settings.scrape_config)?,
        })
    }

    /// Applies the groups of all sources now and after each change, until shutdown. Also passes the scrape
    /// interval to `proxy`.
    pub(super) fn watch(
        self,
        process: &mut ProcessContext,
        store: &Arc<ClusterGroupStore>,
        proxy: tricord_proxy::Proxy,
    ) {
        let sources = Arc::new(Mutex::new(<[GroupMap; 4]>::default()));
        let update_source = |index: usize| {
            let sources = Arc::clone(&sources);
            let store = Arc::clone(store);
            move |groups: GroupMap| {
                // The lock is held while publishing, so that concurrent reloads are published in order.
                let mut sources = sources.lock();
                sources[index] = groups;
                store.set_files(sources.iter().flat_map(GroupMap::clone).collect());
            }
        };
        update_source(3)(self.provided);
        if let Some(files) = self.files {
            files.watch(process, "tricord_rule_files_last_reload_successful", update_source(0));
        }

        let tenant = process.settings.scrape_tenant();
        let (parser_sender, parsers) =
            watch::channel(RuleObjectParser { tenant, defaults: RuleDefaults::default() });
        if let Some(files) = self.prometheus {
            let update = update_source(1);
            let gauge_name = "tricord_scrape_config_rules_last_reload_successful";
            files.watch(process, gauge_name, move |(groups, defaults)| {
                update(groups);
                proxy.set_scrape_interval(defaults.scrape_interval);
                parser_sender.send_modify(|parser| parser.defaults = defaults);
            });
        }

        if process.settings.operator.enabled {
            let update = update_source(2);
            let store = Arc::clone(store);
            operator::watch(process, parsers, move |parser, loaded| {
                update(loaded.items.into_iter().collect());
                store.set_object_status(RuleObjectStatus {
                    tenant: parser.tenant.clone(),
                    is_incomplete: !loaded.is_complete,
                    warnings: loaded.warnings,
                });
            });
        }
    }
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
