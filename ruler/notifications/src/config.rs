//! A tenant's configuration: the Alertmanager file, its templates, the on-call file and the stored receivers.
//!
//! Both files contain secrets, so no error quotes a value that may be one, and no type here prints the text.

mod alertmanager;
mod fingerprints;
mod on_call;
mod validation;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use tricord_alert_routing::{LabelSet, RouteOptions, RouteTree};
use tricord_api::types::incidents::{INCIDENT_ALERT_NAME, SLO_BURN_LABEL};
use tricord_api::types::inspection::Severity;
use tricord_receivers::{Integration, Receiver};

use crate::error::Error;
use fingerprints::IntegrationFingerprints;

pub use alertmanager::{AlertmanagerConfig, template_patterns};
pub use on_call::{EscalationChain, EscalationStep, OnCallConfig, Person, RemediationHook};

/// The receiver of the alerts that no stored receiver selects, if the tenant has no Alertmanager file.
pub const UNROUTED_RECEIVER: &str = "nobody";
/// Distinguishes a stored receiver, whose name cannot contain parentheses, from those of an Alertmanager file.
const STORED_SUFFIX: &str = " (stored)";

/// The content of a configuration file.
#[derive(Clone, PartialEq, Eq)]
pub struct ConfigSource {
    /// The decoded text.
    pub text: String,
    /// The directory against which the relative paths in the file are resolved.
    pub dir: PathBuf,
}

impl fmt::Debug for ConfigSource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ConfigSource").field("dir", &self.dir).finish_non_exhaustive()
    }
}

/// Where an Alertmanager configuration comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConfigOrigin {
    File,
    /// API clients have chosen its addresses.
    Store,
}

/// The validated configuration of a tenant.
#[derive(Clone)]
pub struct TenantConfig {
    /// Routes, inhibit rules, time intervals and receivers.
    pub alertmanager: AlertmanagerConfig,
    /// Escalation and schedules. Empty if the tenant has no on-call file.
    pub on_call: OnCallConfig,
    /// Whether the Alertmanager file has an integration, or a stored receiver selects alerts of rules.
    pub routes_alerts: bool,
    /// Whether stored receivers select from all incidents, regardless of `rules.incident_notifications`.
    pub routes_incidents: bool,
    /// The value of `rules.incident_notifications`, which keeps those further incidents from the routes of the file.
    pub min_incident_severity: Option<Severity>,
    pub(crate) fingerprints: IntegrationFingerprints,
    origin: ConfigOrigin,
    /// The routes of the stored receivers, if `alertmanager` has those of a file.
    stored_routes: Option<RouteTree>,
}

/// Returns whether the alert of an incident has at least the severity `min` or a burning SLO. `None` selects no incident.
#[must_use]
pub fn is_incident_selected(labels: &LabelSet, min: Option<Severity>) -> bool {
    let is_critical = labels.get("severity").is_some_and(|name| name == Severity::Critical.as_str());
    min.is_some_and(|min| is_critical || labels.contains_key(SLO_BURN_LABEL) || min < Severity::Critical)
}

impl TenantConfig {
    fn new(
        source: &ConfigSource,
        templates: &[(String, String)],
        origin: ConfigOrigin,
    ) -> Result<Self, Error> {
        let alertmanager = AlertmanagerConfig::parse(source, templates, origin).map_err(Error::Invalid)?;
        Ok(Self {
            routes_alerts: alertmanager.receivers.values().any(|receiver| !receiver.integrations.is_empty()),
            alertmanager,
            on_call: OnCallConfig::default(),
            routes_incidents: false,
            min_incident_severity: None,
            fingerprints: IntegrationFingerprints::new(&source.text),
            origin,
            stored_routes: None,
        })
    }

    /// Adds the on-call file. Stored receivers can change at any time, so a missing one is not an error of the file. A
    /// failing placeholder represents each, and keeps its notifications waiting.
    fn with_on_call(mut self, source: &ConfigSource) -> Result<Self, Error> {
        // A misplaced URL may be a secret, so it must not become a name.
        let has_file = self.origin == ConfigOrigin::File;
        let is_stored = |name: &String| !name.contains('/') && (!has_file || name.ends_with(STORED_SUFFIX));
        for name in on_call::receiver_names(source).into_iter().filter(is_stored) {
            let reason = "the on-call file names this receiver, but it does not exist; add it".to_owned();
            let integrations = vec![Arc::new(Integration::unavailable("missing", reason))];
            self.alertmanager.receivers.entry(name.clone()).or_insert(Receiver { name, integrations });
        }

        let on_call = OnCallConfig::parse(source, &self.alertmanager.receivers)
            .map_err(|error| Error::Invalid(format!("invalid on-call file: {error}")))?;
        Ok(Self { on_call, ..self })
    }

    /// Returns the routes that notify about an alert: those of the file, and then those of the stored receivers.
    pub(crate) fn matching_routes(&self, labels: &LabelSet) -> Vec<&Arc<RouteOptions>> {
        let Some(stored) = &self.stored_routes else { return self.alertmanager.routes.matching(labels) };

        let is_incident = labels.get("alertname").is_some_and(|name| name == INCIDENT_ALERT_NAME);
        let is_for_file = !is_incident || is_incident_selected(labels, self.min_incident_severity);
        let mut routes = if is_for_file { self.alertmanager.routes.matching(labels) } else { Vec::new() };
        routes.extend(stored.matching_descendants(labels));
        routes
    }

    /// Combines the configuration of a tenant's files with that of its stored receivers.
    pub(crate) fn with_stored(&self, stored: &Self) -> Self {
        let own_receivers = &self.alertmanager.receivers;
        if self.origin == ConfigOrigin::Store {
            let mut config = Self { on_call: self.on_call.clone(), ..stored.clone() };
            for (name, placeholder) in own_receivers {
                config.alertmanager.receivers.entry(name.clone()).or_insert_with(|| placeholder.clone());
            }
            return config;
        }

        let rename = |name: &str| {
            let suffixed = format!("{name}{STORED_SUFFIX}");
            let needs_suffix = own_receivers.contains_key(name) || own_receivers.contains_key(&suffixed);
            if needs_suffix { suffixed } else { name.to_owned() }
        };
        let mut routes = stored.alertmanager.routes.clone();
        routes.rename_receivers(&rename);

        let mut config = Self {
            routes_alerts: self.routes_alerts || stored.routes_alerts,
            routes_incidents: stored.routes_incidents,
            stored_routes: Some(routes),
            ..self.clone()
        };
        for receiver in stored.alertmanager.receivers.values().filter(|one| one.name != UNROUTED_RECEIVER) {
            let name = rename(&receiver.name);
            config.fingerprints.copy_receiver(&stored.fingerprints, &receiver.name, &name);
            config.alertmanager.receivers.insert(name.clone(), Receiver { name, ..receiver.clone() });
        }
        config
    }

    /// Returns the integrations of a receiver. An unknown receiver has none.
    pub(crate) fn integrations(&self, receiver: &str) -> &[Arc<Integration>] {
        self.alertmanager.receivers.get(receiver).map_or(&[], |receiver| &receiver.integrations)
    }

    /// Parses and validates a tenant's files. `templates` has the name and text of each file that matches
    /// [`template_patterns`]. Files that the configuration refers to may be read with blocking I/O.
    ///
    /// # Errors
    /// The errors of the Alertmanager file or the first one of the on-call file, with their positions.
    pub fn parse(
        alertmanager: &ConfigSource,
        templates: &[(String, String)],
        on_call: Option<&ConfigSource>,
    ) -> Result<Self, Error> {
        let config = Self::new(alertmanager, templates, ConfigOrigin::File)?;
        match on_call {
            Some(source) => config.with_on_call(source),
            None => Ok(config),
        }
    }

    /// Parses the on-call file of a tenant that has only stored receivers.
    ///
    /// # Errors
    /// The first error of the file, with its position.
    pub fn parse_on_call(source: &ConfigSource) -> Result<Self, Error> {
        let text = format!(
            "{{route: {{receiver: {UNROUTED_RECEIVER}}}, receivers: [{{name: {UNROUTED_RECEIVER}}}]}}"
        );
        Self::parse_stored(&text)?.with_on_call(source)
    }

    /// Parses an Alertmanager file that was generated from the configuration store. Its integrations refuse link-local
    /// addresses.
    ///
    /// # Errors
    /// The errors of the file.
    pub fn parse_stored(text: &str) -> Result<Self, Error> {
        Self::new(&ConfigSource { text: text.to_owned(), dir: PathBuf::new() }, &[], ConfigOrigin::Store)
    }

    /// Gives a receiver one integration that always fails with `reason`, so that its notifications are kept and retried.
    pub fn mark_unavailable(&mut self, receiver: &str, kind: &'static str, reason: String) {
        if let Some(receiver) = self.alertmanager.receivers.get_mut(receiver) {
            receiver.integrations = vec![Arc::new(Integration::unavailable(kind, reason))];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = "
route: {receiver: nobody, routes: [{receiver: team, matchers: [service=shop], continue: true}]}
receivers: [{name: nobody}, {name: team, webhook_configs: [{url: 'http://127.0.0.1:1/'}]}]
";

    fn source(text: &str) -> ConfigSource {
        ConfigSource { text: text.to_owned(), dir: PathBuf::new() }
    }

    #[test]
    fn stored_receivers_are_routed_in_addition_to_the_file() {
        let file = source("{route: {receiver: team}, receivers: [{name: team}]}");
        let on_call = source("people: {substitute: {receivers: [team (stored)]}}");
        let mut files = TenantConfig::parse(&file, &[], Some(&on_call)).unwrap();
        files.min_incident_severity = Some(Severity::Critical);
        let config = files.with_stored(&TenantConfig::parse_stored(STORED).unwrap());
        assert!(config.integrations("team").is_empty());
        assert_eq!(config.integrations("team (stored)")[0].kind(), "webhook");

        for (values, expected) in [
            (["Down", "bank", "warning"], "team"),
            (["Down", "shop", "warning"], "team, team (stored)"),
            ([INCIDENT_ALERT_NAME, "shop", "critical"], "team, team (stored)"),
            ([INCIDENT_ALERT_NAME, "shop", "warning"], "team (stored)"),
        ] {
            let names = ["alertname", "service", "severity"].map(str::to_owned);
            let labels: LabelSet = names.into_iter().zip(values.map(str::to_owned)).collect();
            let routes = config.matching_routes(&labels);
            let receivers: Vec<&str> = routes.iter().map(|route| route.receiver.as_str()).collect();
            assert_eq!(receivers.join(", "), expected);
        }
    }

    #[test]
    fn on_call_file_alone_refers_to_stored_receivers() {
        let files =
            TenantConfig::parse_on_call(&source("people: {substitute: {receivers: [team, phone]}}")).unwrap();
        let config = files.with_stored(&TenantConfig::parse_stored(STORED).unwrap());
        assert_eq!(["team", "phone"].map(|name| config.integrations(name)[0].kind()), ["webhook", "missing"]);
        assert_eq!(config.on_call.people.len(), 1);
        assert!(config.routes_alerts && !files.routes_alerts, "a placeholder is not a receiver");
    }
}
