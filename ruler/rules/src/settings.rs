//! Evaluation settings shared by all rule groups.

use std::collections::BTreeMap;

/// Defaults and template inputs shared by all rule groups.
#[derive(Clone, Debug, PartialEq)]
pub struct EvaluationSettings {
    /// The evaluation interval of groups that do not set their own, in milliseconds.
    pub interval_ms: i64,
    /// The query offset of groups that do not set their own, in milliseconds.
    pub query_offset_ms: i64,
    /// The minimum delay before a firing alert is resent, in milliseconds.
    pub resend_delay_ms: i64,
    /// The external labels that alert templates can read.
    pub external_labels: BTreeMap<String, String>,
    /// The public URL of this installation, used in alert templates and generator URLs.
    pub external_url: String,
}

impl Default for EvaluationSettings {
    fn default() -> Self {
        Self {
            interval_ms: 60_000,
            query_offset_ms: 0,
            resend_delay_ms: 60_000,
            external_labels: BTreeMap::new(),
            external_url: String::new(),
        }
    }
}
