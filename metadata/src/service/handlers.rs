//! RPC handlers of the metadata service. Only the leader serves calls that change the state or need its
//! latest version. The longer handlers are in the sibling modules.

use std::time::Instant;

use tricord_auth::audit_detail;
use tricord_metadata_client::namespaces::INGESTER_WRITABLE;
use tricord_model::NodeId;
use tricord_routing::{FORMAT_LEVEL, PREVIOUS_FORMAT_LEVEL, short_cluster_id};
use tricord_wire::proto::metadata as pb;
use tricord_wire::proto::metadata::raft_request::Kind;
use tricord_wire::{Error, ErrorKind, Metadata, ResponseStream};

use super::MetadataMember;
use super::requests::MAX_STRING_BYTES;
use crate::raft::MemberIdentity;
use crate::state::MetadataCommand;

/// Maximum number of unusable jobs in a scraper's lease. It must exceed the number of scrape jobs that a tenant can store.
const MAX_UNUSABLE_JOBS: usize = 1024;

#[deny(clippy::missing_trait_methods)]
#[async_trait::async_trait]
impl Metadata for MetadataMember {
    async fn register(&self, request: pb::RegisterRequest) -> Result<pb::RegisterResponse, Error> {
        self.register_node(request).await
    }

    async fn heartbeat(&self, request: pb::HeartbeatRequest) -> Result<pb::HeartbeatResponse, Error> {
        self.record_heartbeat(request)
    }

    async fn visit(&self, request: pb::HeartbeatRequest) -> Result<pb::HeartbeatResponse, Error> {
        self.record_stateless_heartbeat(request)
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
        self.decide_proposal(request).await
    }

    async fn status(&self, _request: pb::MetadataStatusRequest) -> Result<pb::MetadataStatusResponse, Error> {
        self.fetch_status().await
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
        self.drain_node(request).await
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
        self.update_limits(request).await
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
        self.update_write_rules(request).await
    }

    async fn set_credential(
        &self,
        request: pb::SetCredentialRequest,
    ) -> Result<pb::SetCredentialResponse, Error> {
        self.update_credential(request).await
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
        if !INGESTER_WRITABLE.iter().any(|namespace| namespace.contains(&request.collection)) {
            return Err(Error::new(
                ErrorKind::Invalid,
                "this call can change only pushed groups and the shard counts of log streams",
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

    async fn finalize_upgrade(
        &self,
        _request: pb::FinalizeUpgradeRequest,
    ) -> Result<pb::FinalizeUpgradeResponse, Error> {
        self.require_leader()?;
        audit_detail("format_level", &FORMAT_LEVEL.to_string());
        let has_changed =
            self.run_to_completion(|member| async move { member.finalize("command").await }).await?;
        Ok(pb::FinalizeUpgradeResponse { has_changed })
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

        // Without a level in the request, the previous release cannot be distinguished from older ones.
        self.check_peer("the calling metadata member", request.format_level.max(PREVIOUS_FORMAT_LEVEL))?;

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
        let message = format!(
            "the caller belongs to cluster {}, but this is cluster {}",
            short_cluster_id(cluster_id),
            short_cluster_id(&state.cluster_id)
        );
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
