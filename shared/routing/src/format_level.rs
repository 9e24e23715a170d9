//! Format levels, which version the metadata group's state and everything that processes store or exchange.
//!
//! A release supports two levels. An upgraded cluster stays at the previous release's level, and writes only what that release
//! reads, until the upgrade is finalized. A new cluster starts finalized.

/// The format level of a finalized cluster.
pub const FORMAT_LEVEL: u32 = 8;

/// The format level of the previous release, which is the oldest that can share a cluster with this one.
pub const PREVIOUS_FORMAT_LEVEL: u32 = 7;
const PREVIOUS_RELEASE: &str = "0.3.0";

/// Checks that `peer`, which supports `peer_level`, can work with this release in a cluster at `cluster_level`.
///
/// # Errors
/// A user-facing message that starts with `peer`.
pub fn check_peer_level(peer: &str, peer_level: u32, cluster_level: u32) -> Result<(), String> {
    if peer_level < PREVIOUS_FORMAT_LEVEL {
        return Err(format!(
            "{peer} runs a release older than {PREVIOUS_RELEASE}; upgrade to {PREVIOUS_RELEASE} first, or stop all \
             processes and start the new release on their data"
        ));
    }
    if peer_level < cluster_level {
        return Err(format!(
            "{peer} runs release {PREVIOUS_RELEASE}, but the cluster's upgrade is finalized; restart it with the new release"
        ));
    }
    Ok(())
}

/// Checks that this release can work in a cluster at `cluster_level`.
///
/// # Errors
/// A user-facing message.
pub fn check_cluster_level(cluster_level: u32) -> Result<(), String> {
    check_peer_level("a metadata member or data node of the cluster", cluster_level, cluster_level)
}

/// Returns the error message for a feature that needs a finalized cluster. `feature` is a noun phrase.
#[must_use]
pub fn not_finalized_message(feature: &str) -> String {
    format!(
        "cannot use {feature} until the upgrade is finalized; upgrade all processes and run `tricord cluster finalize`, \
         after which you cannot go back to {PREVIOUS_RELEASE}"
    )
}
