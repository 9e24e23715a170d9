//! RPC handlers of the metadata service. Only the leader serves calls that change the state or need its
//! latest version.

use std::time::Instant;

use tricord_auth::audit_detail;
use tricord_metadata_client::convert;
use tricord_metadata_client::namespaces::SPREAD_STREAMS;
use tricord_model::{Epoch, NodeId, ShardId, Tenant};
use tricord_routing::{FORMAT_LEVEL, RestoreState, StoredWriteRules};
use tricord_wire::proto::metadata as pb;
use tricord_wire::proto::metadata::raft_request::Kind;
use tricord_wire::{Error, ErrorKind, Metadata, ResponseStream};

use super::requests::{MAX_STRING_BYTES, credential_change, node_info};
use super::{MetadataMember, members};
use crate::drain;
use crate::process_registry;
use crate::raft::MemberIdentity;
use crate::state::{CommandReply, MetadataCommand};

/// The format level from which all members store the origins of browser tokens.
const BROWSER_TOKENS_FORMAT_LEVEL: u32 = 5;
/// Maximum number of registered processes.
const MAX_NODES: usize = 4096;
/// Maximum number of unusable jobs in a scraper's lease. It must exceed the number of scrape jobs that a tenant can store.
const MAX_UNUSABLE_JOBS: usize = 1024;

#[async_trait::async_trait]
impl Metadata for MetadataMember {
    async fn register(&self, request: pb::RegisterRequest) -> Result<pb::RegisterResponse, Error> {
        self.record_foreign_call(&request.cluster_id, None);
        let group = self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;

        let info = node_info(&request)?;
        if request.node == 0 && self.state().nodes.len() >= MAX_NODES {
            return Err(Error::new(
                ErrorKind::Limit,
                format!("the limit of {MAX_NODES} registered processes has been reached"),
            ));
        }

        self.check_registration(&info)?;

        let CommandReply::Node(node) =
            self.write_batched(&group, MetadataCommand::Register { token: request.token, info }).await?
        else {
            return Err(Error::internal("unexpected reply to a registration"));
        };
        self.controller.lock().on_register(node, Instant::now());
        self.wake.notify_one();

        let state = self.state();
        let shards = state.shards.len() as u32;
        Ok(pb::RegisterResponse { node: node.0, cluster_id: state.cluster_id.clone(), shards })
    }

    async fn heartbeat(&self, request: pb::HeartbeatRequest) -> Result<pb::HeartbeatResponse, Error> {
        self.record_foreign_call(&request.cluster_id, None);
        self.step_down_if_superseded(&request.cluster_id, request.followed_version)?;
        self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;
        let state = self.state();
        let node = NodeId(request.node);
        let Some(registered) = state.nodes.get(&node) else {
            return Err(Error::new(ErrorKind::NotFound, format!("node {node} is not registered")));
        };
        let liveness_changed = request.leaving == registered.info.alive;
        self.metrics.heartbeats.inc();
        self.controller.lock().on_heartbeat(node, request, Instant::now());
        if liveness_changed {
            self.wake.notify_one();
        }
        Ok(pb::HeartbeatResponse { map_version: state.version, lease_ms: self.config.node_lease.as_millis() })
    }

    async fn visit(&self, request: pb::HeartbeatRequest) -> Result<pb::HeartbeatResponse, Error> {
        self.record_foreign_call(&request.cluster_id, None);
        self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;

        if let Some(address) = request.address.as_ref().filter(|_| request.leaving) {
            self.controller.lock().health.remove_report(&address.rpc);
        }
        self.controller.lock().processes.on_heartbeat(request, Instant::now());
        let lease_ms = self.config.node_lease.as_millis();
        Ok(pb::HeartbeatResponse { map_version: self.state().version, lease_ms })
    }

    async fn report_health(&self, report: pb::HealthReport) -> Result<pb::HealthResponse, Error> {
        self.require_leader()?;
        self.check_cluster(&report.cluster_id)?;
        self.controller.lock().on_health_report(report, Instant::now());
        Ok(pb::HealthResponse {})
    }

    async fn demote(&self, request: pb::DemoteRequest) -> Result<pb::DemoteResponse, Error> {
        self.require_leader()?;
        audit_detail("request", &format!("{request:?}"));
        self.demote_manually(NodeId(request.node), request.undo).await?;
        Ok(pb::DemoteResponse {})
    }

    async fn propose(&self, request: pb::ProposeRequest) -> Result<pb::ProposeResponse, Error> {
        let group = self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;

        let from = NodeId(request.from_node);
        let expected = Epoch(request.expected_epoch);
        let command = if request.restore {
            MetadataCommand::Restore { from, expected, shard: ShardId(request.shard) }
        } else {
            let proposed = request
                .wish
                .ok_or_else(|| Error::new(ErrorKind::Invalid, "the proposal has no shard configuration"))?;
            if proposed.shard != request.shard || proposed.in_sync.len() + proposed.joining.len() > MAX_NODES
            {
                return Err(Error::new(
                    ErrorKind::Invalid,
                    "the proposal is for a different shard or lists too many nodes",
                ));
            }

            let proposed = convert::config_from_proto(&proposed);
            let state = self.state();
            if self.controller.lock().health.should_defer(&state, &proposed) {
                let message =
                    "the follower stays in sync for now, because the primary's network seems to be at fault";
                return Err(Error::new(ErrorKind::Conflict, message));
            }
            MetadataCommand::Propose { from, expected, proposed }
        };

        match self.write_batched(&group, command).await? {
            CommandReply::Proposal { accepted, config, message } => {
                let counter = if accepted {
                    &self.metrics.proposals_accepted
                } else {
                    &self.metrics.proposals_rejected
                };
                counter.inc();
                tracing::debug!(%from, shard = request.shard, accepted, message, "processed shard configuration proposal");
                self.wake.notify_one();
                if !accepted && config.epoch == expected {
                    self.check_may_confirm_epoch()?;
                }

                let config = Some(convert::config_to_proto(&config));
                let min_insync = Some(self.state().min_insync);
                Ok(pb::ProposeResponse { accepted, config, message, min_insync })
            }
            _ => Err(Error::internal("unexpected reply to a proposal")),
        }
    }

    async fn status(&self, _request: pb::MetadataStatusRequest) -> Result<pb::MetadataStatusResponse, Error> {
        let group = self.require_leader()?;
        group.ensure_linearizable().await?;

        let status = group.leader_status();
        let now = Instant::now();
        let state = self.state();
        let upgrade_blockers = self.upgrade_blockers(&group, &state);
        let targets = state.target_nodes.iter();
        let targets = targets
            .map(|targets| pb::ShardHomes { nodes: targets.iter().map(|node| node.0).collect() })
            .collect();

        let controller = self.controller.lock();
        let draining = state.data_nodes().filter(|node| node.draining);
        let input = controller.placement_input(&state, now);
        let drains = draining
            .map(|node| drain::progress(&state, &input, node.id, controller.initial_drain_replicas(node.id)));

        let dead_nodes = controller.dead_nodes(now);
        let dead_nodes = dead_nodes.map(|(node, remaining)| pb::AbsentNode {
            node: node.0,
            gone_in_ms: remaining.as_millis() as u64,
        });

        let reports = controller.last_heartbeats().iter().map(|(node, heartbeat)| pb::NodeReport {
            node: node.0,
            heartbeat_age_ms: now.duration_since(heartbeat.received_at).as_millis() as u64,
            replicas: heartbeat.request.replicas.clone(),
            disk_used_bytes: heartbeat.request.disk_used_bytes,
            disk_free_bytes: heartbeat.request.disk_free_bytes,
            disk_total_bytes: heartbeat.request.disk_total_bytes,
        });

        Ok(pb::MetadataStatusResponse {
            map: Some(self.map_with_deletion_progress(&state)),
            leader: status.leader,
            members: members::member_statuses(&group),
            reports: reports.collect(),
            raft_term: status.term,
            raft_applied: status.applied,
            homes: targets,
            drains: drains.collect(),
            absent: dead_nodes.collect(),
            processes: controller.processes.processes(now),
            without_inspection: controller.processes.without_inspection(),
            tenants: process_registry::aggregate_tenant_usage(controller.all_heartbeats()),
            credentials: controller.processes.credential_usage(),
            behind: upgrade_blockers,
            warnings: [
                controller.processes.setting_conflicts(),
                process_registry::collect_warnings(controller.all_heartbeats()),
            ]
            .concat(),
            problems: controller
                .health
                .problems()
                .chain(controller.all_heartbeats().flat_map(|heartbeat| heartbeat.problems.clone()))
                .take(process_registry::MAX_WARNINGS)
                .collect(),
            pending_min_insync: state.pending_min_insync,
        })
    }

    async fn init(&self, request: pb::InitRequest) -> Result<pb::InitResponse, Error> {
        audit_detail("members", &request.members.join(","));
        let cluster_id =
            self.run_to_completion(|member| async move { member.bootstrap_cluster(request).await }).await?;
        Ok(pb::InitResponse { cluster_id })
    }

    async fn change_member(
        &self,
        request: pb::ChangeMemberRequest,
    ) -> Result<pb::ChangeMemberResponse, Error> {
        self.require_leader()?;
        audit_detail("request", &format!("{request:?}"));
        let members =
            self.run_to_completion(|member| async move { member.change_members(request).await }).await?;
        Ok(pb::ChangeMemberResponse { members })
    }

    async fn drain(&self, request: pb::DrainRequest) -> Result<pb::DrainResponse, Error> {
        let group = self.require_leader()?;
        let node = NodeId(request.node);
        let draining = self.state().nodes.get(&node).map(|node| node.info.draining);
        let draining =
            draining.ok_or_else(|| Error::new(ErrorKind::NotFound, format!("node {node} not found")))?;

        if draining == request.undo {
            audit_detail("request", &format!("{request:?}"));
            if !request.undo {
                let state = self.state();
                let now = Instant::now();
                let input = self.controller.lock().placement_input(&state, now);
                drain::validate(&state, &input, node, request.allow_fewer_copies)?;
            }
            group.write(MetadataCommand::Drain { node, undo: request.undo }).await?;
            self.wake.notify_one();
        }

        let state = self.state();
        let input = self.controller.lock().placement_input(&state, Instant::now());
        let waits_for = drain::describe_blockers(&state, &input, node);
        Ok(pb::DrainResponse { remaining: state.replica_count(node), waits_for })
    }

    async fn gone(&self, request: pb::GoneRequest) -> Result<pb::GoneResponse, Error> {
        let group = self.require_leader()?;
        audit_detail("request", &format!("{request:?}"));
        group.ensure_linearizable().await?;
        self.declare_gone(NodeId(request.node)).await
    }

    async fn set_replication(
        &self,
        request: pb::SetReplicationRequest,
    ) -> Result<pb::SetReplicationResponse, Error> {
        self.require_leader()?;
        audit_detail("request", &format!("{request:?}"));
        self.run_to_completion(|member| async move { member.change_replication(request).await }).await
    }

    async fn set_limits(&self, request: pb::SetLimitsRequest) -> Result<pb::SetLimitsResponse, Error> {
        let group = self.require_leader()?;
        audit_detail("tenant", &request.tenant);
        let tenant = Tenant::new(&request.tenant)?;
        if tenant == Tenant::self_monitoring() {
            return Err(Error::new(
                ErrorKind::Invalid,
                "cannot set limits for Tricord's self-monitoring tenant",
            ));
        }

        let limits = convert::limits_from_proto(&request.limits.unwrap_or_default());
        if limits.profile_rate.is_some() {
            self.require_level(&group, tricord_routing::PROFILES_FORMAT_LEVEL)?;
        }
        if !limits.fits_format_level_1() {
            self.require_level_2(&group)?;
        }

        let command =
            MetadataCommand::Limits { tenant: request.tenant.clone(), limits, clear: request.clear };
        group.write(command).await?;

        let state = self.state();
        let limits = state.limits.get(&request.tenant).map(convert::limits_to_proto);
        Ok(pb::SetLimitsResponse { limits })
    }

    async fn delete_tenant(
        &self,
        request: pb::DeleteTenantRequest,
    ) -> Result<pb::DeleteTenantResponse, Error> {
        self.request_deletion(request).await?;
        Ok(pb::DeleteTenantResponse {})
    }

    async fn set_write_rules(
        &self,
        request: pb::SetWriteRulesRequest,
    ) -> Result<pb::SetWriteRulesResponse, Error> {
        let group = self.require_leader()?;
        let pb::SetWriteRulesRequest { tenant, text, expected } = request;
        if Tenant::new(&tenant)? == Tenant::self_monitoring() {
            let message = "cannot set write relabeling rules for Tricord's self-monitoring tenant";
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        self.require_level(&group, StoredWriteRules::FORMAT_LEVEL)?;
        match group.write(MetadataCommand::WriteRules { tenant, text, expected }).await? {
            CommandReply::Revision(revision) => {
                Ok(pb::SetWriteRulesResponse { revision, map_version: self.state().version })
            }
            _ => Err(Error::internal("unexpected reply to a change of write relabeling rules")),
        }
    }

    async fn set_credential(
        &self,
        request: pb::SetCredentialRequest,
    ) -> Result<pb::SetCredentialResponse, Error> {
        let group = self.require_leader()?;
        let pb::SetCredentialRequest { name, tenants, rights, remove, .. } = &request;
        // `withdraw` is omitted, because an operator may have passed the secret instead of its ID.
        let revokes = *remove || !request.withdraw.is_empty();
        audit_detail("token", &format!("{name} tenants={tenants:?} rights={rights:?} revokes={revokes}"));

        self.require_level_2(&group)?;
        if !request.origins.is_empty() {
            self.require_level(&group, BROWSER_TOKENS_FORMAT_LEVEL)?;
        }
        let name = request.name.clone();
        group.write(MetadataCommand::Credential(credential_change(request)?)).await?;
        let state = self.state();
        let credential =
            state.credentials.get(&name).map(|credential| convert::credential_to_proto(&name, credential));
        Ok(pb::SetCredentialResponse { credential })
    }

    async fn rule_groups(&self, request: pb::RuleGroupsRequest) -> Result<pb::RuleGroupsResponse, Error> {
        self.fetch_rule_groups(&request).await
    }

    async fn set_rule_group(
        &self,
        request: pb::SetRuleGroupRequest,
    ) -> Result<pb::SetRuleGroupResponse, Error> {
        self.require_open_store()?;
        Ok(pb::SetRuleGroupResponse { revision: self.update_rule_group(request).await? })
    }

    async fn lease_rules(&self, request: pb::LeaseRulesRequest) -> Result<pb::LeaseRulesResponse, Error> {
        self.grant_rule_leases(&request).await
    }

    async fn lease_scraper(
        &self,
        request: pb::LeaseScraperRequest,
    ) -> Result<pb::LeaseScraperResponse, Error> {
        let group = self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;
        let is_valid = |value: &str| !value.is_empty() && value.len() <= MAX_STRING_BYTES;
        if request.scraper.iter().any(|scraper| !is_valid(&scraper.tenant) || !is_valid(&scraper.address)) {
            let message =
                format!("a scraper's tenant and address must each have 1 to {MAX_STRING_BYTES} bytes");
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        if request.scraper.iter().any(|scraper| scraper.unusable_jobs.len() > MAX_UNUSABLE_JOBS) {
            let message = format!("a scraper can report at most {MAX_UNUSABLE_JOBS} unusable jobs");
            return Err(Error::new(ErrorKind::Invalid, message));
        }

        // A deposed leader would report the scrapers that have moved to its successor as expired.
        group.ensure_linearizable().await?;
        self.scraper_leases.lock().handle(request, Instant::now())
    }

    async fn read_records(&self, request: pb::ReadRecordsRequest) -> Result<pb::RecordChanges, Error> {
        self.fetch_records(&request).await
    }

    async fn commit_records(
        &self,
        request: pb::CommitRecordsRequest,
    ) -> Result<pb::CommitRecordsResponse, Error> {
        self.update_records(request).await
    }

    async fn commit_spread_streams(
        &self,
        request: pb::CommitRecordsRequest,
    ) -> Result<pb::CommitRecordsResponse, Error> {
        if !SPREAD_STREAMS.contains(&request.collection) {
            return Err(Error::new(
                ErrorKind::Invalid,
                "this call can change only the shard counts of log streams",
            ));
        }
        self.update_records(request).await
    }

    async fn list_record_tenants(
        &self,
        request: pb::ListRecordTenantsRequest,
    ) -> Result<pb::ListRecordTenantsResponse, Error> {
        self.list_collections(&request.cluster_id).await
    }

    async fn import_records(
        &self,
        request: pb::ImportRecordsRequest,
    ) -> Result<pb::ImportRecordsResponse, Error> {
        self.import_batch(request).await?;
        Ok(pb::ImportRecordsResponse {})
    }

    async fn set_restoring(
        &self,
        request: pb::SetRestoringRequest,
    ) -> Result<pb::SetRestoringResponse, Error> {
        let group = self.require_leader()?;
        audit_detail("request", &format!("{request:?}"));
        self.require_level(&group, RestoreState::FORMAT_LEVEL)?;
        let pb::SetRestoringRequest { backup, restoring, derives_instances } = request;
        if backup.len() > MAX_STRING_BYTES {
            return Err(Error::new(
                ErrorKind::Invalid,
                format!("the backup name exceeds {MAX_STRING_BYTES} bytes"),
            ));
        }
        group
            .write(MetadataCommand::SetRestoring { backup: backup.clone(), restoring, derives_instances })
            .await?;
        tracing::info!(backup, restoring, "restoring state changed");
        Ok(pb::SetRestoringResponse {})
    }

    async fn raft(&self, request: pb::RaftRequest) -> Result<pb::RaftResponse, Error> {
        let kind = Kind::try_from(request.kind)
            .map_err(|_| Error::new(ErrorKind::Invalid, "unknown Raft message kind"))?;
        if kind == Kind::Identify {
            return self
                .run_to_completion(|member| async move { member.accept_identity(&request).await })
                .await;
        }
        if kind == Kind::Who {
            return Ok(self.identity_response());
        }

        self.record_foreign_call(&request.cluster_id, Some(request.to_member));
        let group = self.require_group()?;
        let identity = group.identity();
        // Responding on behalf of another member could cast a second vote, or report a lost log as present.
        if (identity.member, &identity.bootstrap.cluster_id) != (request.to_member, &request.cluster_id) {
            let message = format!(
                "wrong recipient: this is member {} of cluster {}",
                identity.member, identity.bootstrap.cluster_id
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }

        let body = group.receive(kind, &request.body).await?;
        Ok(pb::RaftResponse {
            body: body.into(),
            member: identity.member,
            format_level: FORMAT_LEVEL,
            ..Default::default()
        })
    }

    async fn watch(&self, request: pb::WatchRequest) -> Result<ResponseStream<pb::ShardMap>, Error> {
        self.watch_map(&request)
    }
}

impl MetadataMember {
    /// Rejects callers from another cluster. Accepts a caller that has no cluster ID yet.
    pub(super) fn check_cluster(&self, cluster_id: &str) -> Result<(), Error> {
        let state = self.state();
        if cluster_id.is_empty() || cluster_id == state.cluster_id {
            return Ok(());
        }
        if self.is_cluster_unused() {
            return Err(self.unused_cluster_error(cluster_id));
        }
        let message =
            format!("the caller belongs to cluster {cluster_id}, but this is cluster {}", state.cluster_id);
        Err(Error::new(ErrorKind::Invalid, message))
    }

    async fn accept_identity(&self, request: &pb::RaftRequest) -> Result<pb::RaftResponse, Error> {
        let identity: MemberIdentity = serde_json::from_slice(&request.body).map_err(|error| {
            Error::new(ErrorKind::Invalid, format!("cannot parse the member identity: {error}"))
        })?;
        if (identity.member, &identity.bootstrap.cluster_id) != (request.to_member, &request.cluster_id) {
            return Err(Error::new(
                ErrorKind::Invalid,
                "the identity does not match the request's member and cluster",
            ));
        }
        let _guard = self.membership_lock.lock().await;
        let group = self.adopt_identity(identity).await?;
        Ok(pb::RaftResponse { member: group.identity().member, ..Default::default() })
    }
}
