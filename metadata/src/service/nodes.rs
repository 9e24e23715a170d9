//! RPC handlers for registrations, heartbeats, drains and the shard configurations that primaries propose.

use std::time::Instant;

use tricord_auth::audit_detail;
use tricord_metadata_client::convert;
use tricord_model::{Epoch, NodeId, ShardId};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use super::format_level::registered_format_level;
use super::requests::node_info;
use crate::drain;
use crate::state::{CommandReply, MetadataCommand};

/// Maximum number of registered processes.
const MAX_NODES: usize = 4096;

impl MetadataMember {
    pub(super) async fn register_node(
        &self,
        request: pb::RegisterRequest,
    ) -> Result<pb::RegisterResponse, Error> {
        self.record_foreign_call(&request.cluster_id, None);
        self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;

        let info = node_info(&request)?;
        self.check_peer(&format!("data node {}", info.rpc), registered_format_level(&request))?;
        if request.node == 0 && self.state().nodes.len() >= MAX_NODES {
            return Err(Error::new(
                ErrorKind::Limit,
                format!("the limit of {MAX_NODES} registered processes has been reached"),
            ));
        }

        self.check_registration(&info)?;

        let CommandReply::Node(node) =
            self.write_batched(MetadataCommand::Register { token: request.token, info }).await?
        else {
            return Err(Error::internal("unexpected reply to a registration"));
        };
        self.controller.lock().on_register(node, Instant::now());
        self.wake.notify_one();

        let state = self.state();
        let shards = state.shards.len() as u32;
        Ok(pb::RegisterResponse { node: node.0, cluster_id: state.cluster_id.clone(), shards })
    }

    pub(super) fn record_heartbeat(
        &self,
        request: pb::HeartbeatRequest,
    ) -> Result<pb::HeartbeatResponse, Error> {
        self.record_foreign_call(&request.cluster_id, None);
        self.step_down_if_superseded(&request.cluster_id, request.followed_version)?;
        self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;
        let state = self.state();
        let node = NodeId(request.node);
        let Some(registered) = state.nodes.get(&node) else {
            return Err(Error::new(ErrorKind::NotFound, format!("node {node} is not registered")));
        };
        self.check_peer(&format!("data node {node} ({})", registered.info.rpc), request.format_level)?;

        let liveness_changed = request.leaving == registered.info.alive;
        self.metrics.heartbeats.inc();
        self.controller.lock().on_heartbeat(node, request, Instant::now());
        if liveness_changed {
            self.wake.notify_one();
        }
        Ok(pb::HeartbeatResponse { map_version: state.version, lease_ms: self.config.node_lease.as_millis() })
    }

    pub(super) fn record_stateless_heartbeat(
        &self,
        request: pb::HeartbeatRequest,
    ) -> Result<pb::HeartbeatResponse, Error> {
        self.record_foreign_call(&request.cluster_id, None);
        self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;

        if let Some(address) = request.address.as_ref().filter(|_| request.leaving) {
            self.controller.lock().health.remove_report(&address.rpc);
        }

        // A refused process is recorded too, because only the cluster status shows the refusal to the operator.
        let admission = self.check_peer("the calling process", request.format_level);
        self.controller.lock().processes.on_heartbeat(request, Instant::now());
        admission?;

        let lease_ms = self.config.node_lease.as_millis();
        Ok(pb::HeartbeatResponse { map_version: self.state().version, lease_ms })
    }

    pub(super) async fn decide_proposal(
        &self,
        request: pb::ProposeRequest,
    ) -> Result<pb::ProposeResponse, Error> {
        self.require_leader()?;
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

        match self.write_batched(command).await? {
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
                let min_insync = self.state().min_insync;
                Ok(pb::ProposeResponse { accepted, config, message, min_insync })
            }
            _ => Err(Error::internal("unexpected reply to a proposal")),
        }
    }

    pub(super) async fn drain_node(&self, request: pb::DrainRequest) -> Result<pb::DrainResponse, Error> {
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
}
