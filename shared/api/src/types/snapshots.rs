//! The types of `/api/v1/snapshots`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::parameters::parameters;
use crate::time::TimeParam;

parameters! {
    /// The data that a new snapshot preserves.
    pub struct SnapshotParams {
        /// The name by which queries refer to the snapshot. Required.
        pub name: String,
        /// An existing snapshot that gets the name, instead of copying data. It excludes the other parameters.
        pub rename: String,
        /// The service names. Required.
        pub services as "service": Vec<String>,
        /// Defaults to all namespaces.
        pub namespace: String,
        /// Defaults to all environments.
        pub environment: String,
        /// The start of the time range. Required.
        pub start: Option<TimeParam>,
        /// Defaults to now.
        pub end: Option<TimeParam>,
    }
}

/// The description of a snapshot. Its JSON is both the stored document and the API's response.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Snapshot {
    /// The name by which queries refer to the snapshot.
    pub name: String,
    /// The name of the archive and of the document. It is never reused.
    pub id: String,
    /// Whether the snapshot can be queried.
    pub state: SnapshotState,
    /// Whether an incident or a hook created the snapshot and no user has renamed it. Only then does retention apply. It is
    /// absent if release 0.3.0 or earlier created the snapshot and its origin is unknown.
    #[serde(rename = "automatic", default, skip_serializing_if = "Option::is_none")]
    pub is_automatic: Option<bool>,
    /// The sorted service names.
    pub services: Vec<String>,
    /// The namespace of the services, or empty for all namespaces.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The environment of the services, or empty for all environments.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub environment: String,
    /// The first second of the time range.
    #[serde(rename = "start")]
    pub start_s: i64,
    /// The last second of the time range, which is included entirely.
    #[serde(rename = "end")]
    pub end_s: i64,
    /// The time at which the copy started, in Unix seconds.
    #[serde(rename = "created")]
    pub created_s: i64,
    /// The amount of data. It is zero until the copy has finished.
    pub size: SnapshotSize,
    /// The ways in which the snapshot may lack requested data.
    pub warnings: Vec<String>,
}

/// The state of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SnapshotState {
    /// All data is durable, and the snapshot can be queried.
    Ready,
    /// The copy may still be running.
    Copying,
    /// The copy or the deletion has not finished. The snapshot can only be deleted.
    Incomplete,
    /// Tricord created the snapshot, and its data is past the retention. It will be deleted unless it is renamed.
    Expired,
}

/// The amount of data in a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotSize {
    /// The number of samples.
    pub samples: u64,
    /// The number of log lines, including change events.
    pub lines: u64,
    /// The number of spans.
    pub spans: u64,
    /// The number of profiles. It is omitted if it is 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub profiles: u64,
    /// The uncompressed size of the samples, exemplars, lines, spans and profile rows, for one replica.
    pub bytes: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}
