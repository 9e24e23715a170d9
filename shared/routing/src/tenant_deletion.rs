//! The state of tenant deletions, which the shard map carries to every process.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The phases of a deletion, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionPhase {
    /// The grace period. The tenant works as usual, and the deletion can be canceled.
    Scheduled,
    /// The configuration is removed and requests are rejected. Each shard's primary appends a delete entry.
    Fencing,
    /// Every shard has committed its delete entry. The nodes remove the bytes from their disks and the bucket.
    Purging,
    /// All bytes are gone. Requests are rejected until an operator releases the name.
    Deleted,
}

/// The deletion of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantDeletion {
    /// The current phase.
    pub phase: DeletionPhase,
    /// The version of the shard map in which the grace period started or, in later phases, ended.
    pub version: u64,
    /// The rest of the grace period. It decreases without a new version of the shard map.
    pub remaining_ms: u64,
}

impl TenantDeletion {
    /// Returns whether the grace period has ended.
    #[must_use]
    pub fn has_started(&self) -> bool {
        self.phase != DeletionPhase::Scheduled
    }

    /// Returns the error message for a request of `tenant` after its grace period.
    #[must_use]
    pub fn rejection(tenant: &str) -> String {
        format!(
            "tenant {tenant} was deleted; to use the name again, an operator must run `tricord tenant delete \
             {tenant} --release`"
        )
    }
}

/// Deletions by tenant name.
pub type TenantDeletions = BTreeMap<String, TenantDeletion>;
