//! The ruler's settings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_api::types::inspection::Severity;
use tricord_model::{ByteSize, HumanDuration};

const MAX_LOG_LINES: u32 = 20;
/// The length of the inspected window. A longer interval would skip requests.
const MAX_INSPECTION_INTERVAL_MS: u64 = 120_000;

/// An invalid ruler setting or rule file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

/// Rule evaluation and alerting settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Evaluate rules, inspect tenants and send notifications. Set it to false on a proxy that only serves queries. Such a
    /// proxy still lists the rules and alerts of the other proxies.
    pub enabled: bool,
    /// Evaluation interval of rule groups that do not set their own.
    pub evaluation_interval: HumanDuration,
    /// How far in the past rules are evaluated, for rule groups that do not set their own query offset. If
    /// data is always late, an offset above the delay gives complete recorded values.
    pub query_offset: HumanDuration,
    /// Minimum time before a firing alert is resent to Alertmanager.
    pub resend_delay: HumanDuration,
    /// Maximum number of a tenant's rules that are evaluated concurrently. All tenants together may exceed it by
    /// a quarter, rounded up.
    pub max_concurrent_evaluations: usize,
    /// Maximum age of missed rule evaluations that are caught up after a shutdown or failure. Older
    /// evaluations are skipped.
    pub catch_up: HumanDuration,
    /// Directory or object storage URL (s3://, gs:// or az://) to which scheduled SQL rules write Parquet
    /// files. If empty, such rules fail.
    #[schemars(extend("x-value" = "DIR|URL"))]
    pub parquet_location: String,
    /// Maximum total size of one tenant's scheduled tables. Above it, the rules that write tables fail until rows
    /// expire.
    pub max_table_bytes: ByteSize,
    /// Add the labels `incident` and `incident_role` to alerts, so that Alertmanager can group all alerts
    /// caused by one fault into one notification.
    pub incidents: bool,
    /// Add troubleshooting annotations to alerts: the likely cause, links to a trace and to error logs, and
    /// recently deployed versions.
    pub hints: bool,
    /// Number of error log lines to include in an alert, at most 20. Every recipient of the notification can
    /// read them. With 0, alerts also omit the messages and statements that a cause or an incident quotes.
    pub log_lines: u32,
    /// Annotations for the alerts of each service, such as [{service: shop, owner: Shop team, runbook_url:
    /// https://…, urgency: high}].
    #[schemars(extend("x-value" = "[{service: NAME, owner: TEXT, runbook_url: URL, urgency: TEXT},…]"))]
    pub services: Vec<ServiceAnnotations>,
    /// Interval at which each tenant that sends data is inspected for incidents, at most 2m. 0 disables continuous
    /// inspection and the alerts of SLOs.
    pub inspection_interval: HumanDuration,
    /// The lowest severity of the incidents that are sent as the alert `TricordIncident`: none, critical or warning.
    /// critical includes the warnings of burning SLOs.
    pub incident_notifications: IncidentNotifications,
}

/// The incidents that are sent as alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum IncidentNotifications {
    /// No incidents.
    None,
    /// Critical incidents, and those with a burning SLO.
    Critical,
    /// All incidents.
    Warning,
}

impl IncidentNotifications {
    /// Returns the lowest severity that is sent, or `None` if no incident is.
    #[must_use]
    pub fn min_severity(self) -> Option<Severity> {
        match self {
            Self::None => None,
            Self::Critical => Some(Severity::Critical),
            Self::Warning => Some(Severity::Warning),
        }
    }
}

/// Annotations for the alerts of one service. Empty fields fall back to the service's resource attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceAnnotations {
    /// The name of the service.
    pub service: String,
    /// The team or person that owns the service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub owner: String,
    /// The URL of the service's runbook.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub runbook_url: String,
    /// The urgency of the service's alerts.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub urgency: String,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            enabled: true,
            evaluation_interval: HumanDuration::from_secs(60),
            query_offset: HumanDuration::ZERO,
            resend_delay: HumanDuration::from_secs(60),
            max_concurrent_evaluations: 4,
            catch_up: HumanDuration::from_days(1),
            parquet_location: String::new(),
            max_table_bytes: ByteSize::mib(10 << 10),
            incidents: false,
            hints: true,
            log_lines: 0,
            services: Vec::new(),
            inspection_interval: HumanDuration::from_secs(60),
            incident_notifications: IncidentNotifications::Critical,
        }
    }
}

impl Config {
    /// Returns whether this process takes part in continuous inspection.
    #[must_use]
    pub fn inspects_tenants(&self) -> bool {
        self.enabled && !self.inspection_interval.is_zero()
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        if self.evaluation_interval.is_zero() {
            return Err(ConfigError(
                "setting rules.evaluation_interval must be greater than 0; use a duration such as 30s or 1m"
                    .to_owned(),
            ));
        }
        if self.max_concurrent_evaluations == 0 {
            return Err(ConfigError(
                "setting rules.max_concurrent_evaluations must be at least 1".to_owned(),
            ));
        }
        if self.inspection_interval.as_millis() > MAX_INSPECTION_INTERVAL_MS {
            return Err(ConfigError("setting rules.inspection_interval must be at most 2m".to_owned()));
        }
        if self.log_lines > MAX_LOG_LINES {
            return Err(ConfigError(format!("setting rules.log_lines must be at most {MAX_LOG_LINES}")));
        }
        if self.services.iter().any(|entry| entry.service.is_empty()) {
            return Err(ConfigError("setting rules.services has an entry without a service name".to_owned()));
        }
        Ok(())
    }
}
