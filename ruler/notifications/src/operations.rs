//! The changes to a tenant's state, as pure functions on a [`Transaction`].
//!
//! An operation runs on a copy of the state. If it returns an error, its changes are discarded. If its commit
//! conflicts with that of another proxy, it runs again on the newer state.

pub(crate) mod alerts;
pub(crate) mod cleanup;
mod clock;
pub(crate) mod escalation;
pub(crate) mod flush;
mod group_pages;
pub(crate) mod outbox;
pub(crate) mod override_renames;
pub(crate) mod overrides;
mod page_alerts;
pub(crate) mod pages;
mod reconfiguration;
pub(crate) mod scheduler;
mod shortening;
pub(crate) mod silences;
pub(crate) mod webhook_pages;

use std::sync::Arc;

use jiff::Timestamp;
use tricord_model::Tenant;

use crate::config::TenantConfig;
use crate::error::Error;
use crate::history::HistoryEvent;
use crate::state::TenantState;

/// Work that can be split stops at this size, so that Raft entries stay small.
const TARGET_COMMIT_BYTES: usize = 256 << 10;
/// The estimated size of a history event after compression.
const EVENT_BYTES: usize = 64;
/// Maximum size of the names of users.
const MAX_NAME_BYTES: usize = 256;
/// Maximum size of a comment.
const MAX_COMMENT_BYTES: usize = 8 << 10;

/// A working copy of a tenant's state, and the inputs of an operation.
#[derive(Clone)]
pub(crate) struct Transaction {
    pub(crate) tenant: Tenant,
    pub(crate) state: TenantState,
    pub(crate) config: Arc<TenantConfig>,
    pub(crate) now_ms: i64,
    /// Whether the metadata service is unreachable. The state may then be stale, and changes are applied only
    /// to this process's memory.
    pub(crate) is_detached: bool,
    events: rpds::VectorSync<HistoryEvent>,
}

impl Transaction {
    pub(crate) fn new(tenant: Tenant, state: TenantState, config: Arc<TenantConfig>, now_ms: i64) -> Self {
        Self { tenant, state, config, now_ms, is_detached: false, events: rpds::VectorSync::new_sync() }
    }

    /// Adds an event to the history, with the current time.
    pub(crate) fn record(&mut self, mut event: HistoryEvent) {
        event.time = Timestamp::from_millisecond(self.now_ms).unwrap_or_default();
        self.events.push_back_mut(event);
    }

    /// Returns the recorded events in order.
    pub(crate) fn events(&self) -> impl Iterator<Item = &HistoryEvent> {
        self.events.iter()
    }

    /// Returns whether further work should go into the next commit.
    pub(crate) fn is_full(&mut self) -> bool {
        self.state.changed_bytes() + self.events.len() * EVENT_BYTES >= TARGET_COMMIT_BYTES
    }

    /// Returns the seconds since `start_ms`.
    fn seconds_since(&self, start_ms: i64) -> f64 {
        self.now_ms.saturating_sub(start_ms).max(0) as f64 / 1000.0
    }
}

/// Checks the sizes of a user's name and of a comment.
pub(crate) fn check_author(name: &str, comment: &str) -> Result<(), Error> {
    for (field, text, limit) in [("name", name, MAX_NAME_BYTES), ("comment", comment, MAX_COMMENT_BYTES)] {
        if text.len() > limit {
            return Err(Error::Invalid(format!(
                "the {field} has {} bytes, which exceeds the limit of {limit}",
                text.len()
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
