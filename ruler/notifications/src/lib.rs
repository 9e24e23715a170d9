//! Notifications and on-call: routes alerts as Alertmanager does, escalates pages, and sends notifications.
//!
//! A tenant's `state` is a set of records in the metadata group. Every proxy has a copy (`tenant`), and
//! changes it with the pure functions in `operations`, which are committed with write-conflict detection. Any
//! proxy therefore serves any request of the `api`.
//!
//! One proxy holds the tenant's lease and runs the timers. It commits each notification to the outbox before
//! `dispatch` sends it, and commits the result afterwards. No notification is lost, and one that is repeated
//! after a crash has the same idempotency key. `docs/internals/notifications.md` describes the design.

mod acknowledgement_link;
mod api;
mod backend;
mod config;
mod digest;
mod dispatch;
mod error;
mod grouping;
mod health;
mod history;
mod metrics;
mod muting;
mod noise;
mod notifier;
mod operations;
mod state;
mod tenant;
#[cfg(test)]
mod testing;

pub use api::routes;
pub use backend::{CommitOutcome, HistoryLine, NotificationBackend, RecordChange, RecordUpdate, StateStore};
pub use config::{
    AlertmanagerConfig, ConfigSource, EscalationChain, EscalationStep, OnCallConfig, Person, RemediationHook,
    TenantConfig, UNROUTED_RECEIVER, is_incident_selected, template_patterns,
};
pub use error::Error;
pub use history::HISTORY_LABEL;
pub use notifier::Notifier;
pub use operations::alerts::IncomingAlert;
pub use tenant::NotifierDeps;
pub use tricord_receivers::{IncidentContext, NotifiedAlert};
