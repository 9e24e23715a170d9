//! Recognizes the kind of a configuration file by its keys, and validates it.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail};
use serde_json::Value;
use tricord_api::types::agents::PolicySpec;
use tricord_cli::{on_call, table};
use tricord_correlation::EntityDefinitions;

use crate::cli::{check_scrape_config, tenant};
use crate::config::{
    self, AccessFile, CliOverrides, FederationFile, KafkaConfigFile, LogRulesFile, SettingsSources,
    TraceRulesFile, WebConfigFile, file, settings,
};

#[derive(Clone, Copy)]
enum FileKind {
    Access,
    AgentPolicy,
    Alertmanager,
    Dashboard,
    EntityDefinitions,
    Federation,
    Kafka,
    LogRules,
    OnCall,
    Overrides,
    Prometheus,
    Rules,
    RuleTests,
    Settings,
    Slo,
    TagTable,
    Targets,
    TraceRules,
    WebConfig,
    WriteRules,
}

/// The top-level keys that identify each kind. The first match applies.
const KINDS_BY_KEY: [(FileKind, &[&str]); 14] = [
    (FileKind::Rules, &["groups", "spec", "items"]),
    (FileKind::RuleTests, &["tests"]),
    (FileKind::OnCall, &["escalation_chains", "schedules", "people", "hooks"]),
    (FileKind::Alertmanager, &["route", "receivers"]),
    (FileKind::Prometheus, &["global", "scrape_configs", "scrape_config_files", "alerting"]),
    (FileKind::Kafka, &["topics", "group", "tls", "sasl", "properties", "commit_interval"]),
    (FileKind::Access, &["users", "tokens", "browser_tokens", "oidc"]),
    (FileKind::WebConfig, &["tls_server_config", "http_server_config", "basic_auth_users", "rate_limit"]),
    (FileKind::Federation, &["members"]),
    (FileKind::Slo, &["objective", "service", "bad_query"]),
    (FileKind::AgentPolicy, &["selector", "config", "rollout"]),
    (FileKind::Overrides, &["overrides"]),
    (FileKind::Dashboard, &["panels", "rows", "dashboard", "title"]),
    (
        FileKind::EntityDefinitions,
        &[
            "span_attributes",
            "caches",
            "connection_spans",
            "failures",
            "event_source",
            "events",
            "rollouts",
            "reloads",
            "requests",
            "metrics",
        ],
    ),
];

/// Validates a file, or names the command for a kind that needs further arguments.
pub(super) fn check(path: &Path) -> Result<()> {
    let name = path.display();
    let text = file::read_text(path).with_context(|| format!("cannot read {name}"))?;
    let redirect = |kind: &str, command: &str| bail!("{name} is {kind}; check it with `tricord {command}`");
    let report = |kind: &str, result: Result<()>| {
        result.with_context(|| format!("{name} has errors"))?;
        table::print(&format!("{name}: {kind}, no errors\n"))
    };

    match recognize(path, &text) {
        FileKind::Prometheus => check_scrape_config::check_file(path),
        FileKind::Alertmanager => on_call::check_config::check_files(path, None, &CliOverrides::default()),
        FileKind::Kafka => {
            let topics = KafkaConfigFile::load(path)?.parsed.topics().len();
            report(&table::format_count(topics as u64, "topic"), Ok(()))
        }

        FileKind::Access => report("access file", verify(AccessFile::load(path))),
        FileKind::AgentPolicy => report("agent policy", verify(tricord_yaml::from_str::<PolicySpec>(&text))),
        FileKind::Dashboard => report("dashboard", config::check_dashboard(path, &text)),
        FileKind::EntityDefinitions => report("entity definitions", verify(EntityDefinitions::new(&text))),
        FileKind::Federation => report("federation file", verify(FederationFile::load(path))),
        FileKind::LogRules => report("log rules", verify(LogRulesFile::load(path))),
        FileKind::Overrides => report("tenant overrides", tenant::check_overrides(&text)),
        FileKind::Settings => {
            let sources =
                SettingsSources { file: Some(path), environment: &|_| None, flags: BTreeMap::new() };
            report("settings", verify(config::load(&sources)))
        }
        FileKind::Slo => report("SLO", verify(tricord_incidents::slos::check_definition(text.as_bytes()))),
        FileKind::TraceRules => report("trace rules", verify(TraceRulesFile::load(path))),
        FileKind::WebConfig => report("web configuration", verify(WebConfigFile::load(path))),

        FileKind::OnCall => redirect("an on-call file", "on-call check-config ALERTMANAGER_FILE FILE"),
        FileKind::Rules => redirect("a rule file", "rules check FILE"),
        FileKind::RuleTests => redirect("a rule test file", "rules test FILE"),
        FileKind::WriteRules => redirect("a list of write relabeling rules", "relabel set FILE --dry-run"),
        FileKind::TagTable => bail!("{name} is a tag table, which the server checks when you upload it"),
        FileKind::Targets => {
            bail!("{name} is a target list for file_sd_configs, which the server checks when it reads it")
        }
    }
}

fn verify<T>(result: Result<T, impl Into<anyhow::Error>>) -> Result<()> {
    result.map(drop).map_err(Into::into)
}

fn recognize(path: &Path, text: &str) -> FileKind {
    if path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("csv")) {
        return FileKind::TagTable;
    }

    // The lines also identify a file that has several documents or a syntax error.
    let root: Value = tricord_yaml::from_str(text).unwrap_or_default();
    if matches!(root["kind"].as_str(), Some("SLO" | "ServiceLevelObjective" | "PrometheusServiceLevel")) {
        return FileKind::Slo;
    }

    let has_line =
        |key: &str| text.lines().any(|line| line.split_once(':').is_some_and(|(name, _)| name == key));
    let has_key = |key: &str| root.get(key).is_some() || has_line(key);
    if let Some((kind, _)) = KINDS_BY_KEY.iter().find(|(_, keys)| keys.iter().any(|key| has_key(key))) {
        return *kind;
    }

    // Prometheus has `rule_files` too.
    let mut sections = settings::all().iter().map(|setting| setting.section().unwrap_or(&setting.path));
    match &root {
        Value::Array(_) if root[0].get("targets").is_some() => FileKind::Targets,
        Value::Array(_) => FileKind::WriteRules,
        _ if root["rules"][0].get("keep").is_some() || has_key("sampled_by_senders") => FileKind::TraceRules,
        _ if root["rules"].is_array() => FileKind::LogRules,
        _ if sections.any(|section| section != "rule_files" && has_key(section)) => FileKind::Settings,
        _ => FileKind::Prometheus,
    }
}
