//! Evaluation settings shared by all rule groups.

use std::collections::BTreeMap;

/// Defaults and template inputs shared by all rule groups.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The interval of groups that name none, in milliseconds.
    pub interval_ms: i64,
    /// How far in the past groups are evaluated that do not say so themselves, in milliseconds.
    pub query_offset_ms: i64,
    /// How long a firing alert is not sent again, in milliseconds.
    pub resend_delay_ms: i64,
    /// For templates.
    pub external_labels: BTreeMap<String, String>,
    /// Where people reach this system, for templates and for the links of notices.
    pub external_url: String,
}

impl Default for Settings {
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
