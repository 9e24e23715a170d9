//! Generates a flag for each setting and adds it to the commands that accept the setting.

use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, Command, value_parser};

use crate::config::settings::{self, Setting};

/// Commands that run a role or show its settings, each with the section whose flags help shows.
const ROLES: [(&str, Option<&str>); 6] = [
    ("all", None),
    ("config", None),
    ("ingester", Some("ingester")),
    ("querier", Some("querier")),
    ("proxy", Some("proxy")),
    ("metadata", Some("metadata_service")),
];

/// The commands of `tricord cluster`, each with the settings that it has use for.
const CLUSTER: [(&str, &[&str]); 12] = [
    ("init", &["metadata", "replicas", "min_insync", "shards"]),
    ("status", &["metadata"]),
    ("backup", &["metadata", "rpc_listen", "web_config", "access"]),
    ("backups", &[]),
    ("restore", &["metadata", "rpc_listen"]),
    ("recover", &["metadata"]),
    ("limits", &["metadata", "rpc_listen"]),
    ("gone", &["metadata"]),
    ("join", &["metadata"]),
    ("remove", &["metadata"]),
    ("replace", &["metadata"]),
    ("drain", &["metadata"]),
];

/// The commands of `tricord tenant`, in the same way.
const TENANT: [(&str, &[&str]); 7] = [
    ("list", &["metadata", "rpc_listen"]),
    ("limits", &["metadata", "rpc_listen"]),
    ("import", &["metadata", "rpc_listen"]),
    ("export", &["metadata", "rpc_listen"]),
    ("tokens", &["metadata", "rpc_listen"]),
    ("token", &["metadata", "rpc_listen"]),
    ("revoke", &["metadata", "rpc_listen"]),
];

/// Adds the flags of settings to a command line that has all commands.
pub(super) fn add_flags(root: Command) -> Command {
    let mut root = with_all(root, None);
    for (name, section) in ROLES {
        root = root.mut_subcommand(name, |command| with_all(command, section));
    }
    let file = config_file().help("YAML file of the tricord to ask, where --url does not say");
    for name in ["query", "logs"] {
        root = root.mut_subcommand(name, |command| command.arg(file.clone()));
    }
    root.mut_subcommand("rules", |rules| rules.mut_subcommand("backfill", |command| command.arg(file)))
        .mut_subcommand("cluster", |cluster| with_some(cluster, &CLUSTER))
        .mut_subcommand("tenant", |tenant| with_some(tenant, &TENANT))
}

/// Adds flags for some settings to each of a command's commands.
fn with_some(mut group: Command, commands: &[(&'static str, &[&str])]) -> Command {
    for (name, paths) in commands {
        group = group.mut_subcommand(name, |command| {
            // All of them call other processes.
            let is_wanted =
                |setting: &&Setting| setting.path == "rpc_tls" || paths.contains(&setting.path.as_str());
            let wanted = settings::all().iter().filter(is_wanted);
            command.arg(config_file()).args(wanted.flat_map(flags))
        });
    }
    group
}

/// Adds a flag for each setting. Those of other roles' sections work too (a file or a script may give all processes the
/// same flags) but are not shown.
fn with_all(command: Command, section: Option<&str>) -> Command {
    // A later flag wins, so that scripts can append to a given command line.
    let mut command = command.args_override_self(true).arg(config_file());
    for setting in settings::all() {
        // Rules are evaluated where queries are answered.
        let is_own = setting.section().is_none()
            || section.is_none()
            || setting.section() == section
            || (setting.section(), section) == (Some("rules"), Some("proxy"));
        for flag in flags(setting) {
            let is_hidden = !is_own || flag.is_hide_set();
            command = command.arg(flag.hide(is_hidden).hide_short_help(setting.section().is_some()));
        }
    }
    command
}

fn config_file() -> Arg {
    Arg::new("config")
        .long("config")
        .value_name("FILE")
        .env("TRICORD_CONFIG")
        .hide_env(true)
        .help("YAML file with settings [env: TRICORD_CONFIG]")
        .value_parser(value_parser!(PathBuf))
        .display_order(0)
}

/// A setting's flag, and hidden ones for the names that it had before.
fn flags(setting: &Setting) -> impl Iterator<Item = Arg> {
    let older = settings::older_names(&setting.path).map(move |name| {
        // The later one wins, whatever it is called. Help is given behind it, too, as behind a flag that it shows.
        Arg::new(name.to_owned())
            .long(settings::flag(name))
            .overrides_with(setting.path.clone())
            .num_args(0..=1)
            .default_missing_value("")
            .hide(true)
    });
    std::iter::once(flag(setting)).chain(older)
}

fn flag(setting: &Setting) -> Arg {
    let heading = match setting.section() {
        None => "Settings".to_owned(),
        Some(section) => format!("Settings of the {}", section.replace('_', " ")),
    };
    let arg = Arg::new(setting.path.clone())
        .long(settings::flag(&setting.path))
        .help(setting.help())
        .help_heading(heading)
        .action(ArgAction::Set);
    match setting.path.as_str() {
        _ if setting.is_switch() => arg
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .value_parser(PossibleValuesParser::new(["true", "false"]))
            .hide_possible_values(true),
        "log_format" => {
            arg.value_parser(PossibleValuesParser::new(setting.choices.clone())).hide_possible_values(true)
        }
        _ => arg.value_name(setting.value.clone()),
    }
}
