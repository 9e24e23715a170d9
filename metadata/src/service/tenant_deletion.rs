//! Drives tenant deletions. The leader counts down the grace periods, and starts the next phase when all nodes have
//! finished the current one. Every member removes the deleted configuration from its own Raft log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tricord_auth::audit_detail;
use tricord_metadata_client::convert;
use tricord_model::{NodeId, Tenant};
use tricord_routing::{DeletionPhase, TenantDeletion};
use tricord_wire::proto::metadata as pb;
use tricord_wire::proto::metadata::delete_tenant_request::Action;
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use crate::raft::RaftGroup;
use crate::state::{ClusterState, DeletionChange, MetadataCommand};

const PASS_INTERVAL: Duration = Duration::from_millis(250);
/// The leader records the waited time after a tenth of the remaining grace period, within these bounds. A restart
/// extends the grace period by the time that was not recorded.
const MIN_COUNTDOWN_STEP_MS: u64 = 1_000;
const MAX_COUNTDOWN_STEP_MS: u64 = 60_000;

/// The progress of deletions that is not replicated.
#[derive(Default)]
pub(super) struct DeletionProgress {
    /// This member's disk has no configuration that was removed up to this version of the shard map.
    pub(super) scrubbed_version: u64,
    /// The nodes and members for which each deletion waits.
    waits_for: BTreeMap<String, Vec<String>>,
}

/// The state of each deletion, and the time on the monotonic clock at which this member first saw it.
type ObservedDeletions = BTreeMap<String, (TenantDeletion, Instant)>;

impl MetadataMember {
    pub(super) async fn request_deletion(&self, request: pb::DeleteTenantRequest) -> Result<(), Error> {
        let group = self.require_leader()?;
        audit_detail("request", &format!("{request:?}"));

        // In a token, `*` stands for all tenants.
        if Tenant::new(&request.tenant)? == Tenant::self_monitoring() || request.tenant == "*" {
            let message = "cannot delete Tricord's self-monitoring tenant or the name *";
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        self.require_open_store()?;

        let change = match request.action() {
            Action::Schedule => DeletionChange::Schedule { grace_ms: request.grace_ms },
            Action::Cancel => DeletionChange::Cancel,
            Action::Release => DeletionChange::Release,
            Action::Unspecified => {
                return Err(Error::new(ErrorKind::Invalid, "the request has no known action"));
            }
        };
        group.write(MetadataCommand::DeleteTenant { tenant: request.tenant.clone(), change }).await?;
        tracing::warn!(tenant = request.tenant, ?change, "an operator changed the deletion of a tenant");
        Ok(())
    }

    /// Returns the shard map for a status response.
    pub(super) fn map_with_deletion_progress(&self, state: &ClusterState) -> pb::ShardMap {
        let mut map = convert::map_to_proto(&state.map());
        let progress = self.deletions.lock();
        for deletion in &mut map.tenant_deletions {
            deletion.waits_for = progress.waits_for.get(&deletion.tenant).cloned().unwrap_or_default();
        }
        map
    }

    /// Runs passes while a deletion needs work, until shutdown.
    pub(super) async fn run_deletions(self: Arc<Self>) {
        let mut states = self.states.subscribe();
        let mut observed = ObservedDeletions::new();
        let has_work = |state: &Arc<ClusterState>| {
            let is_running = |deletion: &TenantDeletion| deletion.phase != DeletionPhase::Deleted;
            state.tenant_deletions.values().any(is_running) || self.needs_scrub(state)
        };

        let passes = async {
            while states.wait_for(has_work).await.is_ok() {
                if let Err(error) = self.run_deletion_pass(&mut observed).await {
                    tracing::debug!(%error, "cannot advance the deletion of a tenant; will retry");
                }
                tokio::time::sleep(PASS_INTERVAL).await;
            }
        };

        tokio::select! {
            () = self.shutdown.cancelled() => {}
            () = passes => {}
        }
    }

    fn needs_scrub(&self, state: &ClusterState) -> bool {
        let scrubbed_version = self.deletions.lock().scrubbed_version;
        state
            .tenant_deletions
            .values()
            .any(|deletion| deletion.has_started() && deletion.version > scrubbed_version)
    }

    async fn run_deletion_pass(&self, observed: &mut ObservedDeletions) -> Result<(), Error> {
        let group = self.require_group()?;
        let state = self.state();
        if self.needs_scrub(&state) {
            group.purge_log().await?;
            let disk = Arc::clone(&self.disk);
            tricord_runtime::blocking(move || disk.compact()).await?;
            self.deletions.lock().scrubbed_version = state.version;
        }

        observed.retain(|tenant, (deletion, _)| state.tenant_deletions.get(tenant) == Some(&*deletion));
        self.deletions.lock().waits_for.retain(|tenant, _| observed.contains_key(tenant));
        self.require_open_store()?;

        for (tenant, deletion) in &state.tenant_deletions {
            let seen_at = observed.entry(tenant.clone()).or_insert_with(|| (*deletion, Instant::now())).1;
            let change = match deletion.phase {
                DeletionPhase::Scheduled => count_down(deletion, seen_at.elapsed()),
                DeletionPhase::Fencing | DeletionPhase::Purging => {
                    let waits_for = self.find_unfinished(&group, &state, tenant, deletion).await;
                    let is_finished = waits_for.is_empty();
                    self.deletions.lock().waits_for.insert(tenant.clone(), waits_for);
                    is_finished.then_some(DeletionChange::Advance { map_version: state.version })
                }
                DeletionPhase::Deleted => None,
            };
            let Some(change) = change else { continue };

            group.write(MetadataCommand::DeleteTenant { tenant: tenant.clone(), change }).await?;
            let phase = self.state().tenant_deletions.get(tenant).map(|deletion| deletion.phase);
            if let Some(phase) = phase.filter(|phase| *phase != deletion.phase) {
                tracing::info!(tenant, ?phase, "the deletion of a tenant has reached its next phase");
            }
        }
        Ok(())
    }

    /// Describes the data nodes and members that have not finished the current phase.
    async fn find_unfinished(
        &self,
        group: &RaftGroup,
        state: &ClusterState,
        tenant: &str,
        deletion: &TenantDeletion,
    ) -> Vec<String> {
        let is_purging = deletion.phase == DeletionPhase::Purging;
        let is_primary = |node: &NodeId| state.shards.iter().any(|shard| shard.primary == Some(*node));
        let nodes = state.data_nodes().map(|node| node.id).filter(|node| is_purging || is_primary(node));
        let mut unfinished: Vec<String> =
            nodes.filter_map(|node| self.describe_remaining_work(state, node, tenant)).collect();

        if is_purging && unfinished.is_empty() {
            for (member, address, _) in group.members() {
                let response = if member == group.identity().member {
                    Ok(self.identity_response())
                } else {
                    self.query_identity(&address).await
                };
                let is_scrubbed = |response: pb::RaftResponse| {
                    response.member == member && response.scrubbed_version >= deletion.version
                };
                if !response.is_ok_and(is_scrubbed) {
                    unfinished.push(format!("metadata member {member} has not purged its log"));
                }
            }
        }
        unfinished
    }

    fn describe_remaining_work(&self, state: &ClusterState, node: NodeId, tenant: &str) -> Option<String> {
        let controller = self.controller.lock();
        let heartbeat = controller.last_heartbeats().get(&node);
        let report =
            heartbeat.and_then(|last| last.request.tenant_purges.iter().find(|purge| purge.tenant == tenant));

        // A report for an older map may omit a replica that has since moved to the node.
        let work = match report {
            Some(report) if report.waits_for.is_empty() && report.map_version >= state.version => {
                return None;
            }
            _ if !state.is_alive(node) => "is unreachable",
            Some(report) if !report.waits_for.is_empty() => report.waits_for.as_str(),
            _ => "is working on it",
        };
        Some(format!("data node {node} {work}"))
    }
}

/// Returns the change that records `waited`, if one is due. The wall clock has no influence.
fn count_down(deletion: &TenantDeletion, waited: Duration) -> Option<DeletionChange> {
    let waited_ms = waited.as_millis() as u64;
    let remaining_ms = deletion.remaining_ms.saturating_sub(waited_ms);
    let step_ms = (deletion.remaining_ms / 10).clamp(MIN_COUNTDOWN_STEP_MS, MAX_COUNTDOWN_STEP_MS);

    let is_due = remaining_ms == 0 || waited_ms >= step_ms;
    is_due.then_some(DeletionChange::CountDown { version: deletion.version, remaining_ms })
}
