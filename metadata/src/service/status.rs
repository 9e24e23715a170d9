//! The RPC handler for the cluster status, which combines the replicated state with the leader's observations.

use std::time::Instant;

use tricord_wire::Error;
use tricord_wire::proto::metadata as pb;

use super::{MetadataMember, members};
use crate::{drain, process_registry};

impl MetadataMember {
    pub(super) async fn fetch_status(&self) -> Result<pb::MetadataStatusResponse, Error> {
        let group = self.require_leader()?;
        group.ensure_linearizable().await?;

        let status = group.leader_status();
        let now = Instant::now();
        let state = self.state();
        let levels = self.current_format_levels(&group, &state);
        let last_levels = self.format_levels_since(&group, &state, self.started).without_unknown();
        let upgrade = self.upgrade_status(&state, status.term);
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
            behind: if state.is_finalized() { Vec::new() } else { last_levels.upgrade_blockers() },
            upgrade: Some(upgrade),
            warnings: [
                controller.processes.setting_conflicts(),
                process_registry::collect_warnings(controller.all_heartbeats()),
            ]
            .concat(),
            problems: levels
                .refusals(state.format_level)
                .chain(controller.health.problems())
                .chain(controller.all_heartbeats().flat_map(|heartbeat| heartbeat.problems.clone()))
                .take(process_registry::MAX_WARNINGS)
                .collect(),
            pending_min_insync: state.pending_min_insync,
        })
    }
}
