//! The record of a silence.

use serde::{Deserialize, Serialize};
use tricord_alert_routing::{LabelMatcher, LabelSet};
use tricord_api::types::alertmanager::SilenceState;

/// Mutes the alerts that match all matchers, from `starts_ms` until `ends_ms`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Silence {
    pub(crate) id: String,
    pub(crate) matchers: Vec<LabelMatcher>,
    pub(crate) starts_ms: i64,
    pub(crate) ends_ms: i64,
    pub(crate) updated_ms: i64,
    pub(crate) created_by: String,
    pub(crate) comment: String,
}

impl Silence {
    pub(crate) fn state(&self, now_ms: i64) -> SilenceState {
        if now_ms >= self.ends_ms {
            SilenceState::Expired
        } else if now_ms < self.starts_ms {
            SilenceState::Pending
        } else {
            SilenceState::Active
        }
    }

    pub(crate) fn matches(&self, labels: &LabelSet) -> bool {
        self.matchers.iter().all(|matcher| matcher.matches(labels))
    }
}
