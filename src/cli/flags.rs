//! Generates a flag for each setting and adds it to the commands that accept the setting.

use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, Command, value_parser};

use super::help;
use crate::config::settings::{self, SettingSpec};

/// Commands that run a role or print the settings, each with the settings section that its help lists.
const ROLE_COMMANDS: [(&str, Option<&str>); 6] = [
    ("all", None),
    ("config", None),
    ("ingester", Some("ingester")),
    ("querier", Some("querier")),
    ("proxy", Some("proxy")),
    ("metadata", Some("metadata_service")),
];

/// The subcommands of `tricord cluster` and the settings that each accepts.
const CLUSTER_COMMANDS: [(&str, &[&str]); 15] = [
    ("init", &["metadata", "replicas", "min_insync", "shards"]),
    ("status", &["metadata"]),
    ("set", &["metadata", "rpc_listen"]),
    ("backup", &["metadata", "rpc_listen", "web_config", "access"]),
    ("backups", &[]),
    ("restore", &["metadata", "rpc_listen"]),
    ("recover", &["metadata"]),
    ("limits", &["metadata", "rpc_listen"]),
    ("gone", &["metadata"]),
    ("join", &["metadata"]),
    ("remove", &["metadata"]),
    ("replace", &["metadata"]),
    ("demote", &["metadata"]),
    ("drain", &["metadata"]),
    ("confirm-expiry", &["metadata", "rpc_listen"]),
];

/// The subcommands of `tricord tenant` and the settings that each accepts.
const TENANT_COMMANDS: [(&str, &[&str]); 8] = [
    ("list", &["metadata", "rpc_listen"]),
    ("limits", &["metadata", "rpc_listen"]),
    ("import", &["metadata", "rpc_listen"]),
    ("export", &["metadata", "rpc_listen"]),
    ("tokens", &["metadata", "rpc_listen"]),
    ("token", &["metadata", "rpc_listen"]),
    ("revoke", &["metadata", "rpc_listen"]),
    ("delete", &["metadata", "rpc_listen"]),
];

/// The settings that the help of `tricord demo` lists.
const DEMO_SETTINGS: [&str; 2] = ["http_listen", "log"];

/// Adds the flags for settings to `root`, which must already have all subcommands.
///
/// Eight commands have a flag for every setting, which takes about 15% of the CPU time to start a process. If
/// `first_argument` is a subcommand, the others cannot be reached and are left without those flags. [`Command::defer`]
/// would not skip the flags of the root.
pub(super) fn add_flags(root: Command, first_argument: Option<&str>) -> Command {
    let subcommand = first_argument.filter(|name| root.find_subcommand(name).is_some());
    let is_reachable = |name: &str| subcommand.is_none_or(|subcommand| subcommand == name);

    // A later flag overrides an earlier one, so that scripts can append to a command line. Subcommands inherit this.
    let mut root = root.args_override_self(true);
    if subcommand.is_none() {
        root = with_all_settings(root, None);
    }
    for (name, section) in ROLE_COMMANDS.into_iter().filter(|(name, _)| is_reachable(name)) {
        root = root.mut_subcommand(name, |command| with_all_settings(command, section));
    }
    if is_reachable("demo") {
        root = root.mut_subcommand("demo", with_demo_flags);
    }

    let config_flag =
        config_file_flag().help("Settings file of the server, used to find its address if --url is not set");
    for name in ["query", "sql", "logs", "services", "inspect", "investigate", "mcp"] {
        root = root.mut_subcommand(name, |command| command.arg(config_flag.clone()));
    }
    for name in ["incidents", "slo", "changes", "agents"] {
        let add_flag = |command: Command| command.arg(config_flag.clone());
        root = root.mut_subcommand(name, |group| add_flag(group.mut_subcommands(add_flag)));
    }
    for name in ["on-call", "traces"] {
        root = root.mut_subcommand(name, |group| with_flag_on_clients(group, &config_flag));
    }
    let groups =
        [("relabel", ["get", "set", "delete"]), ("import", ["tsdb", "remote-read", "victoriametrics"])];
    for (group, names) in groups {
        root = root.mut_subcommand(group, |group| {
            let add_flag = |command: Command| command.arg(config_flag.clone());
            names.into_iter().fold(group, |group, name| group.mut_subcommand(name, add_flag))
        });
    }
    root.mut_subcommand("rules", |rules| rules.mut_subcommand("backfill", |command| command.arg(config_flag)))
        .mut_subcommand("cluster", |cluster| with_listed_settings(cluster, &CLUSTER_COMMANDS))
        .mut_subcommand("tenant", |tenant| with_listed_settings(tenant, &TENANT_COMMANDS))
}

/// Adds `flag` to each command below `group` that connects to a server.
fn with_flag_on_clients(group: Command, flag: &Arg) -> Command {
    group.mut_subcommands(|command| {
        let is_client = command.get_arguments().any(|argument| argument.get_id() == "url");
        if is_client { command.arg(flag.clone()) } else { with_flag_on_clients(command, flag) }
    })
}

/// Adds a flag for every setting to `tricord demo`. The demo ignores the environment, so that it never writes
/// to a real server or its data directory by accident.
fn with_demo_flags(command: Command) -> Command {
    let flags = settings::all().iter().map(|setting| match DEMO_SETTINGS.contains(&setting.path.as_str()) {
        true => setting_flag(setting).help(match setting.path.as_str() {
            "log" => "Log level filter [default: warn]",
            _ => "HTTP listen address [default: 127.0.0.1:7300, or a free port if that is in use]",
        }),
        false => setting_flag(setting).hide(true),
    });
    command.arg(config_file_flag().hide(true)).args(flags).mut_arg("url", |url| {
        url.env(None::<&'static str>).help("Send the data to this server instead of starting one")
    })
}

/// Adds flags for the listed settings to each subcommand of `group`.
fn with_listed_settings(mut group: Command, commands: &[(&'static str, &[&str])]) -> Command {
    for (name, paths) in commands {
        group = group.mut_subcommand(name, |command| {
            // Every subcommand calls other processes and therefore needs their credentials.
            let is_accepted = |setting: &&SettingSpec| {
                let path = setting.path.as_str();
                matches!(path, "rpc_tls" | "rpc_secret_file") || paths.contains(&path)
            };
            let accepted = settings::all().iter().filter(is_accepted);
            command.arg(config_file_flag()).args(accepted.map(setting_flag))
        });
    }
    group
}

/// Adds a flag for every setting. Flags of other roles are accepted but hidden, so that a script can pass the
/// same flags to all processes.
fn with_all_settings(command: Command, section: Option<&str>) -> Command {
    let mut command = command.arg(config_file_flag());
    for setting in settings::all() {
        // The proxy evaluates rules, so its help also lists the `rules` section.
        let belongs_to_role = setting.section().is_none()
            || section.is_none()
            || setting.section() == section
            || (setting.section(), section) == (Some("rules"), Some("proxy"))
            || matches!((setting.section(), section), (Some("operator"), Some("ingester" | "proxy")));
        command = command.arg(setting_flag(setting).hide(!belongs_to_role).long_help(setting.help()));
    }
    command
}

fn config_file_flag() -> Arg {
    Arg::new("config")
        .long("config")
        .value_name("FILE")
        .env("TRICORD_CONFIG")
        .hide_env(true)
        .help("YAML settings file [env: TRICORD_CONFIG]")
        .value_parser(value_parser!(PathBuf))
        .display_order(0)
}

fn setting_flag(setting: &SettingSpec) -> Arg {
    let arg = Arg::new(setting.path.clone())
        .long(settings::flag_name(&setting.path))
        .help(setting.help())
        .help_heading(help::topic(setting))
        .action(ArgAction::Set);
    match setting.path.as_str() {
        _ if setting.is_boolean() => arg
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .value_parser(PossibleValuesParser::new(["true", "false"]))
            .hide_possible_values(true),
        "log_format" => {
            arg.value_parser(PossibleValuesParser::new(setting.choices.clone())).hide_possible_values(true)
        }
        _ => arg.value_name(setting.value_name.clone()),
    }
}
