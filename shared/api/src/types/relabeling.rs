//! The types of `/api/v1/write_relabel_configs`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::parameters::parameters;

parameters! {
    /// The condition for a change of write relabeling rules.
    pub struct RelabelChangeParams {
        /// The expected revision. The change fails with status 409 if the stored revision differs.
        pub revision: Option<u64>,
    }
}

parameters! {
    /// A dry run of write relabeling rules.
    pub struct RelabelDryRunParams {
        /// The rules, in YAML.
        pub rules: String,
        /// Series selectors. Defaults to all recent series.
        pub selectors as "match[]": Vec<String>,
        /// Maximum number of series. The default and maximum is 100,000.
        pub limit: Option<u64>,
    }
}

/// The write relabeling rules of a tenant.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RelabelRules {
    pub revision: u64,
    /// The YAML text, which is empty if the tenant has no rules.
    pub rules: String,
}

/// The revision of write relabeling rules after a change.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RelabelRevision {
    pub revision: u64,
}

/// The effect of write relabeling rules on a list of series.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RelabelReport {
    pub series_before: u64,
    pub series_after: u64,
    pub dropped: u64,
    /// Series with new labels, including those that collide.
    pub changed: u64,
    /// Series that merge into another series. A group of `n` merged series counts as `n - 1`.
    pub colliding: u64,
    /// Series whose samples would be rejected.
    pub invalid: u64,
    /// Whether only some of the matching series were examined.
    pub truncated: bool,
    pub examples: Vec<RelabelExample>,
}

/// A series that write relabeling rules affect.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RelabelExample {
    /// The name of the count that includes the series.
    pub result: RelabelOutcome,
    pub before: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The effect of write relabeling rules on one series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RelabelOutcome {
    Dropped,
    Changed,
    Colliding,
    Invalid,
}
