//! The state of an upgrade, and the sentence that describes it.

use schemars::JsonSchema;
use serde::Serialize;
use tricord_wire::proto::metadata as pb;

use crate::format::format_duration;

/// Whether the cluster can go back to the previous release.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct UpgradeView {
    /// The stage of the upgrade.
    pub state: UpgradeState,
    /// The running time of the upgraded cluster that remains until the automatic finalization, in milliseconds. `None` if that
    /// is disabled or has happened, or if the metadata leader runs the previous release.
    pub finalizes_in_ms: Option<u64>,
    /// A human-readable description.
    pub message: String,
}

/// The stage of an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum UpgradeState {
    /// A process last reported the previous release.
    Mixed,
    /// All running processes are upgraded, and the previous release can still read all data.
    Reversible,
    /// The previous release cannot run the cluster. A new cluster starts in this state.
    Finalized,
}

impl UpgradeView {
    pub(crate) fn new(status: &pb::MetadataStatusResponse) -> Self {
        let state = match &status.upgrade {
            Some(upgrade) if upgrade.is_finalized => UpgradeState::Finalized,
            Some(_) if status.behind.is_empty() => UpgradeState::Reversible,
            _ => UpgradeState::Mixed,
        };
        let finalizes_in_ms = status.upgrade.as_ref().and_then(|upgrade| upgrade.finalizes_in_ms);

        let message = match state {
            UpgradeState::Mixed => {
                "the upgrade is not finalized, and cannot be until every process runs the new release"
                    .to_owned()
            }
            UpgradeState::Reversible => {
                let deadline =
                    finalizes_in_ms.map(|ms| format!(", or automatically in {}", format_duration(ms)));
                format!(
                    "all running processes are upgraded, and you can go back to the previous release until the upgrade \
                     is finalized by `tricord cluster finalize`{}",
                    deadline.unwrap_or_default()
                )
            }
            UpgradeState::Finalized => {
                "the cluster is finalized, so earlier releases cannot run it".to_owned()
            }
        };
        Self { state, finalizes_in_ms, message }
    }
}
