//! The layout of the help: a one-screen summary for `-h`, and the topics by which `--help` groups settings.
//!
//! clap uses the same template and headings for `-h` and `--help`. The summary is therefore a modified
//! command line definition, which accepts the same arguments.

use clap::{Arg, Command};

use crate::config::settings::{self, SettingSpec};

const SUMMARY_TEMPLATE: &str = "\
{about-with-newline}
{usage-heading} {usage}

Without a command, runs all roles in one process. To explore, run: tricord demo

Commands:
  Run:       all, demo, local-cluster, ingester, querier, proxy, metadata
  Query:     query, sql, logs, services, investigate, changes, mcp
  Alert:     inspect, incidents, slo, rules, on-call
  Manage:    config, cluster, tenant, import, relabel, agents, traces
  Validate:  check, check-log-rules, check-scrape-config, check-web-config

Options:
{options}

Use COMMAND -h for a summary of a command, and --help for all settings.";

/// A setting that `-h` lists.
struct CommonSetting {
    path: &'static str,
    /// Together with the flag and its default, this must fit 80 columns.
    summary: &'static str,
    /// The roles whose summary lists the setting.
    roles: &'static [&'static str],
}

const EVERY_ROLE: &[&str] = &["all", "ingester", "querier", "proxy", "metadata"];
const CLUSTER_ROLES: &[&str] = &["ingester", "querier", "proxy", "metadata"];

const COMMON_SETTINGS: &[CommonSetting] = &[
    CommonSetting { path: "http_listen", summary: "HTTP address", roles: EVERY_ROLE },
    CommonSetting { path: "otlp_grpc_listen", summary: "OTLP/gRPC", roles: &["all", "ingester"] },
    CommonSetting { path: "otlp_http_listen", summary: "OTLP/HTTP", roles: &["all", "ingester"] },
    CommonSetting { path: "web_config", summary: "TLS and authentication", roles: EVERY_ROLE },
    CommonSetting { path: "scrape_config", summary: "prometheus.yml to scrape", roles: &["all", "ingester"] },
    CommonSetting { path: "rule_files", summary: "Recording and alerting rules", roles: &["all", "proxy"] },
    CommonSetting { path: "alertmanager_config", summary: "Routes and receivers", roles: &["all", "proxy"] },
    CommonSetting { path: "rpc_listen", summary: "Internal RPC", roles: &["querier", "metadata"] },
    CommonSetting { path: "rpc_tls", summary: "Mutual TLS between processes", roles: CLUSTER_ROLES },
    CommonSetting { path: "data_dir", summary: "Data directory", roles: &["all", "querier", "metadata"] },
    CommonSetting { path: "metadata", summary: "Addresses of the metadata members", roles: CLUSTER_ROLES },
    CommonSetting { path: "advertise", summary: "RPC address for peers", roles: &["querier", "metadata"] },
    CommonSetting { path: "zone", summary: "Availability zone", roles: &["querier", "proxy"] },
    CommonSetting { path: "retention", summary: "Retention period", roles: &["all", "querier", "proxy"] },
    CommonSetting { path: "memory_limit", summary: "Memory limit", roles: EVERY_ROLE },
    CommonSetting { path: "log", summary: "Log level filter", roles: EVERY_ROLE },
];

/// The flags that client commands share, and that their summaries omit.
const CONNECTION_FLAGS: &[&str] =
    &["config", "token_file", "ca_file", "insecure", "rpc_tls", "rpc_secret_file"];

/// Returns the heading under which `--help` lists a setting.
pub(super) fn topic(setting: &SettingSpec) -> &'static str {
    let path = setting.path.as_str();
    match setting.section() {
        Some("ingester") if path.starts_with("ingester.otlp.") => "OTLP metrics",
        Some("ingester") if path.starts_with("ingester.limits.") => "Tenant limits",
        Some("ingester") => "Ingesters",
        Some("querier") if path.starts_with("querier.span_metrics.") => "Span metrics",
        Some("querier") => "Data nodes",
        Some("proxy") => "Query proxies",
        Some("rules") => "Rules and alerting",
        Some("operator") => "Prometheus Operator objects",
        Some("metadata_service") => "Metadata members",
        _ => shared_setting_topic(path),
    }
}

fn shared_setting_topic(path: &str) -> &'static str {
    match path {
        "web_config" | "access" | "rpc_tls" | "rpc_secret_file" | "rpc_secret_optional" => "Security",
        "scrape_config" | "log_rules" | "trace_rules" | "traces_full_retention" => "Scraping and processing",
        "rule_files"
        | "alertmanager"
        | "alerting_config"
        | "alertmanager_config"
        | "on_call_config"
        | "external_url" => "Rules and alerting",
        "data_dir" | "retention" | "retention_size" | "retention_classes" | "retention_logs"
        | "cold_storage" | "cold_after" | "downsampling" => "Storage and retention",
        "rpc_listen" | "metadata" | "advertise" | "zone" | "create_cluster" | "replicas" | "min_insync"
        | "shards" | "node_gone_after" => "Cluster",
        "federation" => "Federation",
        "kafka_brokers" | "kafka_config" => "Kafka",
        _ if path.ends_with("_listen") => "Listeners",
        _ => "Process",
    }
}

/// Reduces the `-h` output of `root` and of all its subcommands to one screen each.
pub(super) fn summarize(root: Command) -> Command {
    let root = root.help_template(SUMMARY_TEMPLATE).mut_args(|flag| summarize_role_flag(flag, "all"));

    root.mut_subcommands(|mut command| {
        let role = match command.get_name() {
            "config" => "all".to_owned(),
            name => name.to_owned(),
        };
        if EVERY_ROLE.contains(&role.as_str()) {
            // Adds the deferred flags.
            command.build();
            command.mut_args(|flag| summarize_role_flag(flag, &role))
        } else {
            summarize_client(command)
        }
    })
}

/// Gives the flag of a common setting a one-line description, and hides the flags of other settings.
fn summarize_role_flag(flag: Arg, role: &str) -> Arg {
    let Some(setting) = settings::all().iter().find(|setting| setting.path == flag.get_id().as_str()) else {
        return flag;
    };
    let common = COMMON_SETTINGS.iter().find(|common| common.path == setting.path.as_str());
    let Some(common) = common.filter(|common| common.roles.contains(&role)) else {
        return flag.hide_short_help(true);
    };

    let default = setting.default_text().map(|text| format!(" [default: {text}]")).unwrap_or_default();
    flag.help(format!("{}{default}", common.summary)).help_heading(None::<&'static str>)
}

/// Hides the connection flags and the examples of `command` and its subcommands.
fn summarize_client(mut command: Command) -> Command {
    if command.get_after_help().is_some() {
        command = command.after_help("Use --help for details and examples.");
    }

    command.mut_subcommands(summarize_client).mut_args(|flag| {
        let is_hidden = !flag.is_positional() && CONNECTION_FLAGS.contains(&flag.get_id().as_str());
        flag.hide_short_help(is_hidden).help_heading(None::<&'static str>)
    })
}
