//! RPC handlers of the metadata service. Only the leader serves calls that change the state or need its
//! latest version.

use std::time::Instant;

use tricord_metadata_client::convert;
use tricord_model::{Epoch, NodeId, Right, ShardId, Tenant};
use tricord_routing::{FORMAT_LEVEL, NodeInfo, NodeRole, RestoreState};
use tricord_runtime::now_ms;
use tricord_wire::proto::metadata as pb;
use tricord_wire::proto::metadata::raft_request::Kind;
use tricord_wire::{Error, ErrorKind, Metadata, ResponseStream};

use super::{Member, members};
use crate::drain;
use crate::raft::Identity;
use crate::state::{Command, CredentialChange, Reply};
use crate::visitors;

/// Maximum number of registered processes.
const MAX_NODES: usize = 4096;
/// Maximum length of an address, token, zone or name.
pub(super) const MAX_TEXT: usize = 256;

#[async_trait::async_trait]
impl Metadata for Member {
    async fn register(&self, request: pb::RegisterRequest) -> Result<pb::RegisterResponse, Error> {
        self.note_call(&request.cluster_id, None);
        let group = self.leading()?;
        self.check_cluster(&request.cluster_id)?;
        let info = node_info(&request)?;
        if request.node == 0 && self.state().nodes.len() >= MAX_NODES {
            return Err(Error::new(
                ErrorKind::Limit,
                format!("{MAX_NODES} processes are registered already"),
            ));
        }
        let Reply::Node(node) = group.write(Command::Register { token: request.token, info }).await? else {
            return Err(Error::internal("a registration came to something else"));
        };
        self.controller.lock().greet(node, Instant::now());
        self.wake.notify_one();
        let state = self.state();
        let shards = state.shards.len() as u32;
        Ok(pb::RegisterResponse { node: node.0, cluster_id: state.cluster_id.clone(), shards })
    }

    async fn heartbeat(&self, request: pb::HeartbeatRequest) -> Result<pb::HeartbeatResponse, Error> {
        self.note_call(&request.cluster_id, None);
        self.give_way(&request.cluster_id, request.followed_version)?;
        self.leading()?;
        self.check_cluster(&request.cluster_id)?;
        let (state, node) = (self.state(), NodeId(request.node));
        let Some(known) = state.nodes.get(&node) else {
            return Err(Error::new(ErrorKind::NotFound, format!("node {node} is not registered")));
        };
        let news = request.leaving == known.info.alive;
        self.metrics.heartbeats.inc();
        self.controller.lock().hear(node, request, Instant::now());
        if news {
            self.wake.notify_one();
        }
        Ok(pb::HeartbeatResponse { map_version: state.version, lease_ms: self.config.node_lease.as_millis() })
    }

    async fn visit(&self, request: pb::HeartbeatRequest) -> Result<pb::HeartbeatResponse, Error> {
        self.note_call(&request.cluster_id, None);
        self.leading()?;
        self.check_cluster(&request.cluster_id)?;
        self.controller.lock().visitors.hear(request, Instant::now());
        let lease_ms = self.config.node_lease.as_millis();
        Ok(pb::HeartbeatResponse { map_version: self.state().version, lease_ms })
    }

    async fn propose(&self, request: pb::ProposeRequest) -> Result<pb::ProposeResponse, Error> {
        let group = self.leading()?;
        self.check_cluster(&request.cluster_id)?;
        let (from, expected) = (NodeId(request.from_node), Epoch(request.expected_epoch));
        let command = if request.restore {
            Command::Restore { from, expected, shard: ShardId(request.shard) }
        } else {
            let proposed = request
                .wish
                .ok_or_else(|| Error::new(ErrorKind::Invalid, "a proposal that proposes nothing"))?;
            if proposed.shard != request.shard || proposed.in_sync.len() + proposed.joining.len() > MAX_NODES
            {
                return Err(Error::new(
                    ErrorKind::Invalid,
                    "the proposal is for another shard, or too large",
                ));
            }
            Command::Propose { from, expected, proposed: convert::config_from_proto(&proposed) }
        };
        match group.write(command).await? {
            Reply::Proposal { accepted, config, message } => {
                let counter = if accepted { &self.metrics.accepted } else { &self.metrics.refused };
                counter.inc();
                tracing::debug!(%from, shard = request.shard, accepted, message, "a primary proposed");
                self.wake.notify_one();
                Ok(pb::ProposeResponse { accepted, config: Some(convert::config_to_proto(&config)), message })
            }
            _ => Err(Error::internal("a proposal came to something else")),
        }
    }

    async fn status(&self, _request: pb::MetadataStatusRequest) -> Result<pb::MetadataStatusResponse, Error> {
        let group = self.leading()?;
        group.catch_up().await?;
        let leadership = group.leadership();
        let (now, state) = (Instant::now(), self.state());
        let behind = self.behind(&group, &state);
        let homes = state.homes.iter();
        let homes =
            homes.map(|homes| pb::ShardHomes { nodes: homes.iter().map(|node| node.0).collect() }).collect();
        let controller = self.controller.lock();
        let draining = state.data_nodes().filter(|node| node.draining);
        let facts = controller.facts(&state, now);
        let drains =
            draining.map(|node| drain::progress(&state, &facts, node.id, controller.began_with(node.id)));
        let absent = controller.absent(now);
        let absent =
            absent.map(|(node, left)| pb::AbsentNode { node: node.0, gone_in_ms: left.as_millis() as u64 });
        let reports = controller.heard().iter().map(|(node, heard)| pb::NodeReport {
            node: node.0,
            heartbeat_age_ms: now.duration_since(heard.at).as_millis() as u64,
            replicas: heard.said.replicas.clone(),
            disk_used_bytes: heard.said.disk_used_bytes,
            disk_free_bytes: heard.said.disk_free_bytes,
            disk_total_bytes: heard.said.disk_total_bytes,
        });
        Ok(pb::MetadataStatusResponse {
            map: Some(convert::map_to_proto(&state.map())),
            leader: leadership.leader,
            members: members::list(&group),
            reports: reports.collect(),
            raft_term: leadership.term,
            raft_applied: leadership.applied,
            homes,
            drains: drains.collect(),
            absent: absent.collect(),
            processes: controller.visitors.processes(now),
            tenants: visitors::tenants(controller.said()),
            credentials: controller.visitors.credentials(),
            behind,
        })
    }

    async fn init(&self, request: pb::InitRequest) -> Result<pb::InitResponse, Error> {
        let cluster_id = self.finish(|own| async move { own.bootstrap_cluster(request).await }).await?;
        Ok(pb::InitResponse { cluster_id })
    }

    async fn change_member(
        &self,
        request: pb::ChangeMemberRequest,
    ) -> Result<pb::ChangeMemberResponse, Error> {
        self.leading()?;
        let members = self.finish(|own| async move { own.change_members(request).await }).await?;
        Ok(pb::ChangeMemberResponse { members })
    }

    async fn drain(&self, request: pb::DrainRequest) -> Result<pb::DrainResponse, Error> {
        let group = self.leading()?;
        let node = NodeId(request.node);
        let known = self.state().nodes.get(&node).map(|node| node.info.draining);
        let draining =
            known.ok_or_else(|| Error::new(ErrorKind::NotFound, format!("there is no node {node}")))?;
        if draining == request.undo {
            if !request.undo {
                let (state, now) = (self.state(), Instant::now());
                let facts = self.controller.lock().facts(&state, now);
                drain::check(&state, &facts, node, request.allow_fewer_copies)?;
            }
            group.write(Command::Drain { node, undo: request.undo }).await?;
            self.wake.notify_one();
        }
        let state = self.state();
        let facts = self.controller.lock().facts(&state, Instant::now());
        let waits_for = drain::waits_for(&state, &facts, node);
        Ok(pb::DrainResponse { remaining: state.copies_on(node), waits_for })
    }

    async fn gone(&self, request: pb::GoneRequest) -> Result<pb::GoneResponse, Error> {
        let group = self.leading()?;
        group.catch_up().await?;
        self.give_up(NodeId(request.node)).await
    }

    async fn set_limits(&self, request: pb::SetLimitsRequest) -> Result<pb::SetLimitsResponse, Error> {
        let group = self.leading()?;
        let tenant = Tenant::new(&request.tenant)?;
        if tenant == Tenant::own() {
            return Err(Error::new(ErrorKind::Invalid, "Tricord's own tenant has no limits"));
        }
        let limits = convert::limits_from_proto(&request.limits.unwrap_or_default());
        if !limits.is_of_first_level() {
            self.check_level(&group)?;
        }
        let command = Command::Limits { tenant: request.tenant.clone(), limits, clear: request.clear };
        group.write(command).await?;
        let state = self.state();
        let limits = state.limits.get(&request.tenant).map(convert::limits_to_proto);
        Ok(pb::SetLimitsResponse { limits })
    }

    async fn set_credential(
        &self,
        request: pb::SetCredentialRequest,
    ) -> Result<pb::SetCredentialResponse, Error> {
        let group = self.leading()?;
        self.check_level(&group)?;
        let name = request.name.clone();
        group.write(Command::Credential(credential_change(request)?)).await?;
        let state = self.state();
        let credential = state.credentials.get(&name).map(|of| convert::credential_to_proto(&name, of));
        Ok(pb::SetCredentialResponse { credential })
    }

    async fn rule_groups(&self, request: pb::RuleGroupsRequest) -> Result<pb::RuleGroupsResponse, Error> {
        self.tell_rules(&request).await
    }

    async fn set_rule_group(
        &self,
        request: pb::SetRuleGroupRequest,
    ) -> Result<pb::SetRuleGroupResponse, Error> {
        Ok(pb::SetRuleGroupResponse { revision: self.change_rules(request).await? })
    }

    async fn lease_rules(&self, request: pb::LeaseRulesRequest) -> Result<pb::LeaseRulesResponse, Error> {
        self.lend_rules(&request).await
    }

    async fn set_restoring(
        &self,
        request: pb::SetRestoringRequest,
    ) -> Result<pb::SetRestoringResponse, Error> {
        let group = self.leading()?;
        self.require_level(&group, RestoreState::FORMAT_LEVEL)?;
        let pb::SetRestoringRequest { backup, restoring } = request;
        if backup.len() > MAX_TEXT {
            return Err(Error::new(ErrorKind::Invalid, format!("the backup name exceeds {MAX_TEXT} bytes")));
        }
        group.write(Command::SetRestoring { backup: backup.clone(), restoring }).await?;
        tracing::info!(backup, restoring, "restoring state changed");
        Ok(pb::SetRestoringResponse {})
    }

    async fn raft(&self, request: pb::RaftRequest) -> Result<pb::RaftResponse, Error> {
        let kind = Kind::try_from(request.kind)
            .map_err(|_| Error::new(ErrorKind::Invalid, "a raft message of an unknown kind"))?;
        if kind == Kind::Identify {
            return self.finish(|own| async move { own.learn_identity(&request).await }).await;
        }
        if kind == Kind::Who {
            return Ok(self.say_who());
        }
        self.note_call(&request.cluster_id, Some(request.to_member));
        let group = self.joined()?;
        let own = group.identity();
        // Responding on behalf of another member could cast a second vote, or report a lost log as present.
        if (own.member, &own.bootstrap.cluster_id) != (request.to_member, &request.cluster_id) {
            let text = format!(
                "this is member {} of cluster {}, another one is meant",
                own.member, own.bootstrap.cluster_id
            );
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        let body = group.receive(kind, &request.body).await?;
        Ok(pb::RaftResponse {
            body: body.into(),
            member: own.member,
            format_level: FORMAT_LEVEL,
            ..Default::default()
        })
    }

    async fn watch(&self, request: pb::WatchRequest) -> Result<ResponseStream<pb::ShardMap>, Error> {
        self.follow(&request)
    }
}

impl Member {
    /// Rejects callers from another cluster. Accepts a caller that has no cluster ID yet.
    pub(super) fn check_cluster(&self, cluster_id: &str) -> Result<(), Error> {
        let state = self.state();
        if cluster_id.is_empty() || cluster_id == state.cluster_id {
            return Ok(());
        }
        if self.is_cluster_unused() {
            return Err(self.unused_cluster_error(cluster_id));
        }
        let text = format!("the caller belongs to cluster {cluster_id}, this is {}", state.cluster_id);
        Err(Error::new(ErrorKind::Invalid, text))
    }

    async fn learn_identity(&self, request: &pb::RaftRequest) -> Result<pb::RaftResponse, Error> {
        let identity: Identity = serde_json::from_slice(&request.body).map_err(|error| {
            Error::new(ErrorKind::Invalid, format!("an identity that cannot be read: {error}"))
        })?;
        if (identity.member, &identity.bootstrap.cluster_id) != (request.to_member, &request.cluster_id) {
            return Err(Error::new(ErrorKind::Invalid, "the identity is not the one that is meant"));
        }
        let _one = self.changing.lock().await;
        let group = self.adopt(identity).await?;
        Ok(pb::RaftResponse { member: group.identity().member, ..Default::default() })
    }
}

/// Validates a token change. The timestamp is taken here and stored in the command, so that all members apply
/// the same value.
fn credential_change(request: pb::SetCredentialRequest) -> Result<CredentialChange, Error> {
    let invalid = |text: String| Error::new(ErrorKind::Invalid, text);
    let is_name = |name: &str| !name.is_empty() && name.len() <= MAX_TEXT && !name.contains(char::is_control);
    if !is_name(&request.name) {
        return Err(invalid("a token needs a name of at most 256 bytes".to_owned()));
    }
    for tenant in request.tenants.iter().filter(|tenant| *tenant != "*") {
        Tenant::new(tenant).map_err(|error| invalid(format!("tenant {tenant:?}: {error}")))?;
    }
    let right = |name: &String| {
        Right::from_name(name).ok_or_else(|| invalid(format!("{name:?} is none of read, write, admin")))
    };
    let rights = request.rights.iter().map(right).collect::<Result<_, _>>()?;
    let is_hash = |text: &str| text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !request.add_sha256.is_empty() && !is_hash(&request.add_sha256) {
        return Err(invalid("a secret is known by 64 hex digits of its SHA-256".to_owned()));
    }
    let says_nothing =
        request.tenants.is_empty() && request.rights.is_empty() && request.add_sha256.is_empty();
    if says_nothing && request.withdraw.is_empty() && !request.remove {
        return Err(invalid("nothing is said of the token that could change".to_owned()));
    }
    let given = |text: String| Some(text.to_ascii_lowercase()).filter(|text| !text.is_empty());
    Ok(CredentialChange {
        name: request.name,
        tenants: request.tenants.into_iter().collect(),
        rights,
        add: given(request.add_sha256).map(|sha256| (sha256, now_ms() / 1000)),
        withdraw: given(request.withdraw),
        remove: request.remove,
    })
}

fn node_info(request: &pb::RegisterRequest) -> Result<NodeInfo, Error> {
    let invalid = |text: &str| Error::new(ErrorKind::Invalid, text);
    let address = request.address.clone().ok_or_else(|| invalid("a registration without an address"))?;
    let texts = [&request.token, &address.rpc, &address.http, &address.zone, &address.version];
    if request.token.is_empty() || texts.iter().any(|text| text.len() > MAX_TEXT) {
        return Err(invalid("a registration without a token, or with a text of more than 256 bytes"));
    }
    let role = convert::role_from_name(&address.role)?;
    if matches!(role, NodeRole::Querier | NodeRole::All) && address.rpc.is_empty() {
        return Err(invalid("a data node needs an address for the other roles; set --advertise"));
    }
    Ok(NodeInfo {
        id: NodeId(request.node),
        role,
        rpc: address.rpc,
        http: address.http,
        zone: address.zone,
        version: address.version,
        alive: true,
        draining: false,
    })
}
