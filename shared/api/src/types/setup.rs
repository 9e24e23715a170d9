//! The receivers and scrape jobs in the configuration store.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A receiver or scrape job to store.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetupDefinition {
    /// The name of one of the list's `kinds`.
    pub kind: String,
    /// The values of the kind's fields that are not secret.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// Replaces all secrets. If it is omitted, the stored secrets stay, and no address may change.
    pub secrets: Option<BTreeMap<String, String>>,
}

/// A stored receiver or scrape job, without the values of its secrets.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SetupEntry {
    pub name: String,
    pub kind: String,
    pub settings: BTreeMap<String, String>,
    /// The names of the secrets that are set.
    pub secrets: Vec<String>,
    /// The value for `If-Match`.
    pub etag: String,
    /// The reason why this process cannot use the entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The stored receivers or scrape jobs, sorted by name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SetupList {
    /// The tenant whose alerts the receivers get, or that gets the scraped samples.
    pub tenant: String,
    pub entries: Vec<SetupEntry>,
    pub kinds: Vec<SetupKind>,
    /// The reason why this client cannot make changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only_reason: Option<String>,
    /// The equivalent Alertmanager or Prometheus file. It refers to a file for each secret.
    pub export: String,
}

/// A kind of receiver or scrape job.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SetupKind {
    pub name: String,
    pub label: String,
    pub fields: Vec<SetupField>,
}

/// A setting or secret.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SetupField {
    pub name: String,
    pub label: String,
    pub example: String,
    pub required: bool,
    pub secret: bool,
    /// Whether the value has several lines.
    pub multiline: bool,
    /// If it is not empty, these are the valid values, and the first is the default.
    pub choices: Vec<String>,
}
