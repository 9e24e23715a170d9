//! The commands' access to a server's configuration files, whose formats only the root package knows.

use std::path::Path;

use anyhow::Result;
use tricord_notifications::TenantConfig;

/// Loads configuration files as a server would.
pub trait ServerConfig: Sync {
    /// Returns the URL of the server that `--config` describes, or `None` without that flag.
    fn server_url(&self) -> Result<Option<String>>;

    /// Reads and validates a tenant's notification files.
    fn load_notification_config(&self, alertmanager: &Path, on_call: Option<&Path>) -> Result<TenantConfig>;
}
