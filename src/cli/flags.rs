//! The flags of settings, and the groups of flags that several commands share.
//!
//! A command declares these flags with its other arguments. [`crate::config::CliOverrides`] reads the values of
//! settings, because their flags may also precede the command.

use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, Args, Command};
use tricord_cli::{config_flag, parse_duration};

use super::help;
use crate::config::settings::{self, SettingSpec};

// Connects to the metadata group of a cluster. Not a doc comment: that would become the help of the commands.
#[derive(Clone, Copy, Debug, Args)]
#[command(args = rpc_flags(&["metadata"]))]
pub(super) struct MetadataOptions {
    /// Timeout for requests to the metadata group
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    pub(super) timeout: Duration,
}

// Connects to a cluster or a single process. Not a doc comment: that would become the help of the commands.
#[derive(Clone, Copy, Debug, Args)]
#[command(args = rpc_flags(&["metadata", "rpc_listen"]))]
pub(super) struct ConnectionOptions {
    /// Timeout for requests to the metadata group
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    pub(super) timeout: Duration,
}

// Set by `local-cluster` so that its child processes exit with it, even if it is killed. Not a doc comment:
// that would become the help of the commands.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct ParentArguments {
    #[arg(long = "parent-pid", hide = true)]
    pub(crate) pid: Option<i32>,
}

/// Returns the flags of the settings at `paths`.
pub(super) fn setting_flags(paths: &[&str]) -> Vec<Arg> {
    settings::all()
        .iter()
        .filter(|setting| paths.contains(&setting.path.as_str()))
        .map(setting_flag)
        .collect()
}

/// Returns `--config`, the flags of the credentials for RPCs, and the flags of the settings at `paths`.
pub(super) fn rpc_flags(paths: &[&str]) -> Vec<Arg> {
    let mut flags = setting_flags(&[paths, ["rpc_tls", "rpc_secret_file"].as_slice()].concat());
    flags.push(config_flag());
    flags
}

/// Adds `--config` and a flag for every setting. Pass this to [`Command::defer`]: building these flags for all
/// commands would take about 15% of the CPU time to start a process.
pub(super) fn with_all_settings(command: Command) -> Command {
    with_settings(command, |_| true)
}

/// Like [`with_all_settings`], but the help lists only the shared settings and those in `sections`. The others are
/// accepted, so that a script can pass the same flags to all processes.
pub(super) fn with_role_settings(command: Command, sections: &[&str]) -> Command {
    with_settings(command, |setting| setting.section().is_none_or(|section| sections.contains(&section)))
}

fn with_settings(command: Command, is_listed: impl Fn(&SettingSpec) -> bool) -> Command {
    let flag =
        |setting: &SettingSpec| setting_flag(setting).hide(!is_listed(setting)).long_help(setting.help());
    command.arg(config_flag()).args(settings::all().iter().map(flag))
}

/// Returns the flag of a setting.
pub(super) fn setting_flag(setting: &SettingSpec) -> Arg {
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
