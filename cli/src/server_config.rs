//! The commands' access to a server's configuration files, whose formats only the root package knows.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::{Arg, value_parser};
use tricord_notifications::TenantConfig;

/// Loads configuration files as a server would.
pub trait ServerConfig: Sync {
    /// Returns the URL of the server that `--config` describes, or `None` without that flag.
    fn server_url(&self) -> Result<Option<String>>;

    /// Reads and validates a tenant's notification files.
    fn load_notification_config(&self, alertmanager: &Path, on_call: Option<&Path>) -> Result<TenantConfig>;
}

/// Returns the flag `--config`. The root package reads its value, because it may also precede the command.
pub fn config_flag() -> Arg {
    Arg::new("config")
        .long("config")
        .value_name("FILE")
        .env("TRICORD_CONFIG")
        .hide_env(true)
        .help("YAML settings file [env: TRICORD_CONFIG]")
        .value_parser(value_parser!(PathBuf))
        .display_order(0)
}
