//! A tenant's configuration: the Alertmanager file, its templates and the on-call file.
//!
//! Both files contain secrets, so no error quotes a value that may be one, and no type here prints the text.

mod alertmanager;
mod fingerprints;
mod on_call;
mod validation;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use tricord_receivers::Integration;

use crate::error::Error;
use fingerprints::IntegrationFingerprints;

pub use alertmanager::{AlertmanagerConfig, template_patterns};
pub use on_call::{EscalationChain, EscalationStep, OnCallConfig, Person, RemediationHook};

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
pub struct TenantConfig {
    /// Routes, inhibit rules, time intervals and receivers.
    pub alertmanager: AlertmanagerConfig,
    /// Escalation and schedules. Empty if the tenant has no on-call file.
    pub on_call: OnCallConfig,
    /// Whether the routes get all incidents, regardless of `rules.incident_notifications`.
    pub routes_incidents: bool,
    pub(crate) fingerprints: IntegrationFingerprints,
}

impl TenantConfig {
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
        let fingerprints = IntegrationFingerprints::new(&alertmanager.text);
        let alertmanager =
            AlertmanagerConfig::parse(alertmanager, templates, ConfigOrigin::File).map_err(Error::Invalid)?;
        let on_call = on_call.map(|source| OnCallConfig::parse(source, &alertmanager.receivers));
        let on_call =
            on_call.transpose().map_err(|error| Error::Invalid(format!("invalid on-call file: {error}")))?;
        Ok(Self { alertmanager, on_call: on_call.unwrap_or_default(), routes_incidents: false, fingerprints })
    }

    /// Parses an Alertmanager file that was generated from the configuration store. Its integrations refuse link-local
    /// addresses.
    ///
    /// # Errors
    /// The errors of the file.
    pub fn parse_stored(text: &str) -> Result<Self, Error> {
        let source = ConfigSource { text: text.to_owned(), dir: PathBuf::new() };
        Ok(Self {
            alertmanager: AlertmanagerConfig::parse(&source, &[], ConfigOrigin::Store)
                .map_err(Error::Invalid)?,
            on_call: OnCallConfig::default(),
            routes_incidents: false,
            fingerprints: IntegrationFingerprints::new(text),
        })
    }

    /// Gives a receiver one integration that always fails with `reason`, so that its notifications are kept and retried.
    pub fn mark_unavailable(&mut self, receiver: &str, kind: &'static str, reason: String) {
        if let Some(receiver) = self.alertmanager.receivers.get_mut(receiver) {
            receiver.integrations = vec![Arc::new(Integration::unavailable(kind, reason))];
        }
    }
}
