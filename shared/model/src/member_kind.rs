//! The kinds of federation members, which the configuration, the query engine and the HTTP API share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The warning of the APIs that are not federated. The web UI matches its text.
pub const LOCAL_ONLY_WARNING: &str =
    "this result covers only the local cluster, not the other members of the federation";

/// The product that a federation member runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MemberKind {
    /// Tricord, which returns aggregation states.
    #[default]
    Tricord,
    /// A server with the Prometheus query API.
    Prometheus,
    /// A server with the Loki query API.
    Loki,
    /// A server with the Tempo query API.
    Tempo,
}
