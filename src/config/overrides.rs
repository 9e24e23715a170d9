//! Settings from the command line, which override the settings file and the environment.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use tricord_cli::ServerConfig;
use tricord_cli::client::connect_address;
use tricord_notifications::TenantConfig;

use crate::config::settings::{self, Settings, SettingsSources};
use crate::config::{notifications, web_config};

/// The settings file and the settings flags of a command line, from before or after the command.
#[derive(Debug, Default)]
pub(crate) struct CliOverrides {
    /// The settings file.
    file: Option<PathBuf>,
    /// Whether the file was set with `--config` instead of `TRICORD_CONFIG`.
    pub(crate) has_config_flag: bool,
    /// Flags by setting path.
    flags: BTreeMap<String, String>,
}

impl CliOverrides {
    /// Extracts the overrides from a parsed command line. Flags after the subcommand override flags before
    /// it.
    ///
    /// # Errors
    /// If a flag before the subcommand is not accepted by that subcommand.
    pub(crate) fn from_matches(command: &Command, matches: &ArgMatches) -> Result<Self, String> {
        let root_overrides = Self::from_single_command(command, matches);
        let (mut command_path, mut command, mut matches) = ("tricord".to_owned(), command, matches);
        while let Some((name, inner)) = matches.subcommand() {
            let Some(subcommand) = command.find_subcommand(name) else { break };
            (command_path, command, matches) = (format!("{command_path} {name}"), subcommand, inner);
        }
        let mut overrides = Self::from_single_command(command, matches);
        if root_overrides.has_config_flag {
            if !accepts_argument(command, "config") {
                return Err(format!("`{command_path}` does not accept --config"));
            }
            if !overrides.has_config_flag {
                (overrides.file, overrides.has_config_flag) = (root_overrides.file, true);
            }
        }
        for (path, value) in root_overrides.flags {
            // Commands without settings may have flags of the same names that mean something else.
            if !accepts_argument(command, "config") || !accepts_argument(command, &path) {
                return Err(format!("`{command_path}` does not accept --{}", settings::flag_name(&path)));
            }
            overrides.flags.entry(path).or_insert(value);
        }
        Ok(overrides)
    }

    /// Returns whether the settings can be loaded a second time, which is not possible from a pipe.
    pub(crate) fn can_reload(&self) -> bool {
        self.file.as_ref().is_none_or(|path| path.is_file())
    }

    /// Loads the settings from the file, the environment and these flags.
    pub(crate) fn load_settings(&self) -> Result<Settings> {
        settings::load(&SettingsSources {
            file: self.file.as_deref(),
            environment: &|name| std::env::var(name).ok(),
            flags: self.flags.clone(),
        })
    }

    /// Loads the settings from these flags and from `defaults`, which are flag values by setting path. Ignores
    /// the file and the environment.
    pub(crate) fn load_flags_with_defaults(&self, defaults: &[(&str, &str)]) -> Result<Settings> {
        let defaults = defaults.iter().map(|(path, value)| ((*path).to_owned(), (*value).to_owned()));
        let flags = defaults.chain(self.flags.clone()).collect();
        settings::load(&SettingsSources { file: None, environment: &|_| None, flags })
    }

    /// Returns the paths of the settings that have a flag on the command line.
    pub(crate) fn flag_paths(&self) -> impl Iterator<Item = &str> {
        self.flags.keys().map(String::as_str)
    }

    fn from_single_command(command: &Command, matches: &ArgMatches) -> Self {
        if !accepts_argument(command, "config") {
            return Self::default();
        }
        let mut flags = BTreeMap::new();
        for setting in settings::all() {
            if let Ok(Some(text)) = matches.try_get_one::<String>(&setting.path) {
                flags.insert(setting.path.clone(), text.clone());
            }
        }
        Self {
            file: matches.get_one::<PathBuf>("config").cloned(),
            has_config_flag: matches.value_source("config") == Some(ValueSource::CommandLine),
            flags,
        }
    }
}

impl ServerConfig for CliOverrides {
    fn server_url(&self) -> Result<Option<String>> {
        if !self.has_config_flag {
            return Ok(None);
        }

        let settings = self.load_settings()?;
        let scheme = if web_config::has_tls(&settings.web_config) { "https" } else { "http" };
        Ok(Some(format!("{scheme}://{}", connect_address(&settings.http_listen))))
    }

    fn load_notification_config(&self, alertmanager: &Path, on_call: Option<&Path>) -> Result<TenantConfig> {
        notifications::load_tenant_config(alertmanager, on_call)
    }
}

fn accepts_argument(command: &Command, id: &str) -> bool {
    command.get_arguments().any(|argument| argument.get_id() == id)
}
