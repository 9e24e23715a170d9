//! Settings from the command line, which override the settings file and the environment.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Result;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

use crate::config::settings::{self, Settings, Sources};

/// The settings file and the settings flags of a command line, from before or after the command.
#[derive(Debug, Default)]
pub(crate) struct CliOverrides {
    /// The settings file.
    file: Option<PathBuf>,
    /// Whether the file was set with `--config` instead of `TRICORD_CONFIG`.
    pub(crate) names_file: bool,
    /// Flags by setting path.
    flags: BTreeMap<String, String>,
}

impl CliOverrides {
    /// Extracts the overrides from a parsed command line. Flags after the subcommand override flags before
    /// it.
    ///
    /// # Errors
    /// If a flag before the subcommand is not accepted by that subcommand.
    pub(crate) fn read(command: &Command, matches: &ArgMatches) -> Result<Self, String> {
        let before = Self::at(command, matches);
        let (mut called, mut command, mut matches) = ("tricord".to_owned(), command, matches);
        while let Some((name, inner)) = matches.subcommand() {
            let Some(found) = command.find_subcommand(name) else { break };
            (called, command, matches) = (format!("{called} {name}"), found, inner);
        }
        let mut overrides = Self::at(command, matches);
        if before.names_file {
            if !takes(command, "config") {
                return Err(format!("`{called}` takes no --config"));
            }
            if !overrides.names_file {
                (overrides.file, overrides.names_file) = (before.file, true);
            }
        }
        for (path, value) in before.flags {
            // Commands without settings may have flags of the same names that mean something else.
            if !takes(command, "config") || !takes(command, &path) {
                return Err(format!("`{called}` takes no --{}", settings::flag(&path)));
            }
            overrides.flags.entry(path).or_insert(value);
        }
        Ok(overrides)
    }

    /// Loads the settings from the file, the environment and these flags.
    pub(crate) fn load_settings(&self) -> Result<Settings> {
        settings::load(&Sources {
            file: self.file.as_deref(),
            environment: &|name| std::env::var(name).ok(),
            flags: self.flags.clone(),
        })
    }

    fn at(command: &Command, matches: &ArgMatches) -> Self {
        if !takes(command, "config") {
            return Self::default();
        }
        let mut flags = BTreeMap::new();
        for setting in settings::all() {
            for name in setting.names() {
                if let Ok(Some(text)) = matches.try_get_one::<String>(name) {
                    flags.insert(setting.path.clone(), settings::with_unit(name, text));
                }
            }
        }
        Self {
            file: matches.get_one::<PathBuf>("config").cloned(),
            names_file: matches.value_source("config") == Some(ValueSource::CommandLine),
            flags,
        }
    }
}

fn takes(command: &Command, id: &str) -> bool {
    command.get_arguments().any(|argument| argument.get_id() == id)
}
