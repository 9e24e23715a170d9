//! Describes the deletion of a tenant.

use tricord_wire::proto::metadata as pb;
use tricord_wire::proto::metadata::tenant_deletion::Phase;

use crate::format::format_duration;

/// Maximum number of nodes that a description names.
const MAX_LISTED_NODES: usize = 3;

/// Returns `scheduled`, `deleting` or `deleted`.
#[must_use]
pub fn deletion_state(deletion: &pb::TenantDeletion) -> &'static str {
    match deletion.phase() {
        Phase::Scheduled => "scheduled",
        Phase::Fencing | Phase::Purging => "deleting",
        Phase::Deleted => "deleted",
    }
}

/// Returns a sentence about the progress of a deletion.
#[must_use]
pub fn describe_deletion(deletion: &pb::TenantDeletion) -> String {
    let pb::TenantDeletion { tenant, waits_for, .. } = deletion;

    match deletion.phase() {
        Phase::Scheduled => format!(
            "tenant {tenant} will be deleted in {}; to keep it, run `tricord tenant delete {tenant} --cancel`",
            format_duration(deletion.remaining_ms)
        ),
        Phase::Fencing | Phase::Purging => {
            let mut parts = vec![format!("tenant {tenant} is being deleted")];
            parts.extend(waits_for.iter().take(MAX_LISTED_NODES).cloned());
            if waits_for.len() > MAX_LISTED_NODES {
                parts.push(format!("and {} more", waits_for.len() - MAX_LISTED_NODES));
            }
            parts.join("; ")
        }
        Phase::Deleted => format!(
            "tenant {tenant} is deleted and its bytes are gone; to use the name again, run `tricord tenant delete \
             {tenant} --release`"
        ),
    }
}
