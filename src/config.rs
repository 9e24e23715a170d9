//! Settings, and the configuration files that they reference.
//!
//! This module reads and validates. The `server` module applies the results to a running process and reloads
//! files that change.

mod dashboards;
mod federation;
pub(crate) mod file;
mod kafka;
mod log_rules;
pub(crate) mod notifications;
mod overrides;
mod prometheus_file;
pub(crate) mod settings;
mod trace_rules;
pub(crate) mod web_config;

pub(crate) use tricord_config_file::glob;

pub(crate) use self::dashboards::{DashboardDirectory, check_dashboard};
pub use self::federation::FederationFile;
pub(crate) use self::file::digest;
pub use self::file::{FileContent, WatchedFile};
pub(crate) use self::kafka::KafkaConfigFile;
pub use self::log_rules::LogRulesFile;
pub(crate) use self::overrides::CliOverrides;
pub(crate) use self::prometheus_file::{
    PrometheusAlertingFile, PrometheusRuleFiles, RuleDefaults, ScrapeConfigFile, check_prometheus_file,
    open_prometheus_file,
};
pub use self::settings::{Settings, SettingsSources, load};
pub use self::trace_rules::TraceRulesFile;
pub use self::web_config::{AccessFile, WebConfigFile};
