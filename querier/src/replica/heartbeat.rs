//! Exchanges lease heartbeats with other nodes and ticks the state machines. Heartbeats also notify a new
//! primary that older leases have expired.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, timeout};
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{HeartbeatAck, HeartbeatHeader, HeartbeatVerdict};
use tricord_runtime::sleep_aligned;
use tricord_wire::Error;
use tricord_wire::proto::datanode as pb;

use super::ReplicaManager;
use super::send::PeerState;

/// Interval between clock ticks of the state machines.
const TICK_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between ticks while all state machines are quiescent. These ticks only detect a WAL failure that
/// no write has reported.
const QUIESCENT_TICK_INTERVAL: Duration = Duration::from_secs(2);
/// Factor by which the heartbeat rate increases while a primary waits for its first lease.
const STARTUP_HEARTBEAT_FACTOR: u64 = 5;
/// Maximum number of concurrent heartbeats to one peer. A peer that reaches this limit is unresponsive
/// anyway.
const MAX_HEARTBEATS_IN_FLIGHT: usize = 4;

impl ReplicaManager {
    /// Ticks the state machines and sends lease heartbeats until shutdown.
    pub(super) async fn run_ticker(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(TICK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut next_heartbeat_ms = 0;
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                _ = ticks.tick() => {}
            }

            let wal_just_failed = self.take_new_wal_failure();
            let mut awaits_lease = false;
            for handle in self.handles() {
                awaits_lease |= self.with_machine(&handle, |machine, now_ms| {
                    if wal_just_failed {
                        machine.on_log_failed();
                    }
                    machine.tick(now_ms);
                    machine.is_waiting_for_lease(now_ms)
                });
            }

            let now_ms = self.now_ms();
            let interval_ms = self.timing.heartbeat_interval_ms;
            let is_startup_heartbeat_due = awaits_lease
                && now_ms + interval_ms >= next_heartbeat_ms + interval_ms / STARTUP_HEARTBEAT_FACTOR;
            if now_ms >= next_heartbeat_ms || is_startup_heartbeat_due {
                next_heartbeat_ms = now_ms + interval_ms;
                self.send_heartbeats();
            }

            // Ticking a state machine that is not quiescent has already requested the next tick.
            tokio::select! {
                biased;
                () = self.tick_notify.notified() => {}
                () = self.shutdown.cancelled() => return,
                () = sleep_aligned(QUIESCENT_TICK_INTERVAL) => {}
            }
        }
    }

    /// Makes the ticker tick all state machines within [`TICK_INTERVAL`].
    pub(crate) fn request_tick(&self) {
        self.tick_notify.notify_one();
    }

    /// Returns `true` once, on the first call after the WAL has failed.
    fn take_new_wal_failure(&self) -> bool {
        self.store.wal_failure().is_some() && !self.wal_failed.swap(true, Ordering::AcqRel)
    }

    /// Notifies a peer that the leases from before `epoch` have expired.
    pub(super) async fn send_release(self: Arc<Self>, peer: Arc<PeerState>, shard: ShardId, epoch: Epoch) {
        tracing::debug!(
            shard = shard.0,
            epoch = epoch.0,
            node = peer.node.0,
            "notifying the new primary that older leases have expired"
        );
        peer.releases.lock().push(pb::ReleasedShard { shard: shard.0, epoch: epoch.0 });
        self.exchange_heartbeat(&peer).await;
        self.pending_releases.fetch_sub(1, Ordering::AcqRel);
    }

    fn send_heartbeats(self: &Arc<Self>) {
        let mut peers = BTreeSet::new();
        for handle in self.handles() {
            handle.inspect_machine(|machine| peers.extend(machine.heartbeat_targets()));
        }
        for peer in peers {
            tokio::spawn(self.clone().send_heartbeat(self.peer(peer)));
        }
    }

    async fn send_heartbeat(self: Arc<Self>, peer: Arc<PeerState>) {
        if peer.heartbeats_in_flight.fetch_add(1, Ordering::AcqRel) < MAX_HEARTBEATS_IN_FLIGHT {
            self.exchange_heartbeat(&peer).await;
        }
        peer.heartbeats_in_flight.fetch_sub(1, Ordering::AcqRel);
    }

    async fn exchange_heartbeat(self: &Arc<Self>, peer: &Arc<PeerState>) {
        let now_ms = self.now_ms();
        let header = peer.heartbeat_sender.lock().send(now_ms);

        let mut shards = Vec::new();
        for handle in self.handles() {
            let prepared = self.with_machine(&handle, |machine, _| {
                machine.prepare_heartbeat(now_ms, peer.node, header.last_acked)
            });
            if let Some((epoch, committed, grant_ms)) = prepared {
                let shard = handle.id.0;
                let epoch = epoch.0;
                let committed_seq = committed.0;
                shards.push(pb::BeaconShard { shard, epoch, committed_seq, grant_ms });
            }
        }

        let released = std::mem::take(&mut *peer.releases.lock());
        if shards.is_empty() && released.is_empty() {
            return;
        }

        let request = pb::BeaconRequest {
            cluster_id: self.cluster_id.clone(),
            from_node: self.node.0,
            to_node: peer.node.0,
            shards,
            session: header.session,
            number: header.number,
            answered: header.last_acked,
            answered_by: header.acked_by,
            released,
        };

        let Ok(node) = self.cluster.data_node(peer.node) else { return };
        let lease = Duration::from_millis(self.timing.lease_ms);
        let Ok(Ok(response)) = timeout(lease, node.beacon(request)).await else {
            self.metrics.lost_heartbeats.inc();
            return;
        };

        let Some(sent_ms) = peer.heartbeat_sender.lock().record_ack(header.number, response.session) else {
            return;
        };

        self.series_guard.record_follower(peer.node, response.series_rejection.as_ref());
        for ack in &response.shards {
            if let Some(handle) = self.shard(ShardId(ack.shard)) {
                self.with_machine(&handle, |machine, now_ms| {
                    machine.on_peer_epoch_stored(now_ms, peer.node, Epoch(ack.epoch));
                    if ack.asks_after > 0 {
                        machine.on_epoch_requested(peer.node, Epoch(ack.asks_after));
                    }
                    if ack.accepted {
                        let heartbeat_ack = HeartbeatAck {
                            number: header.number,
                            sent_ms,
                            leaving: ack.leaving,
                            needs_reconciliation: ack.awaits,
                        };
                        machine.on_heartbeat_ack(now_ms, peer.node, heartbeat_ack);
                    }
                });
            }
        }
    }

    /// Handles a lease heartbeat from another node.
    pub(crate) fn handle_heartbeat(
        self: &Arc<Self>,
        request: &pb::BeaconRequest,
    ) -> Result<pb::BeaconResponse, Error> {
        self.check_recipient(&request.cluster_id, request.to_node)?;

        let from = NodeId(request.from_node);
        let pb::BeaconRequest { session, number, answered: last_acked, answered_by: acked_by, .. } = *request;
        let header = HeartbeatHeader { session, number, last_acked, acked_by };
        let now_ms = self.now_ms();
        let ack_sent_ms = self.heartbeat_receivers.lock().entry(from).or_default().record_heartbeat(
            header,
            now_ms,
            self.session,
        );

        for released in &request.released {
            if let Some(handle) = self.shard(ShardId(released.shard)) {
                self.with_machine(&handle, |machine, now_ms| {
                    machine.on_leases_released(now_ms, Epoch(released.epoch))
                });
            }
        }

        let shards = request
            .shards
            .iter()
            .map(|shard| self.handle_shard_heartbeat(from, shard, ack_sent_ms))
            .collect();
        Ok(pb::BeaconResponse {
            shards,
            session: self.session,
            series_rejection: self.series_guard.rejection(),
        })
    }

    fn handle_shard_heartbeat(
        self: &Arc<Self>,
        from: NodeId,
        shard: &pb::BeaconShard,
        ack_sent_ms: Option<u64>,
    ) -> pb::BeaconShardAck {
        let epoch = Epoch(shard.epoch);
        let grant = ack_sent_ms.filter(|_| shard.grant_ms > 0).map(|sent_ms| (sent_ms, shard.grant_ms));
        let Some(handle) = self.shard(ShardId(shard.shard)) else {
            return pb::BeaconShardAck { shard: shard.shard, ..Default::default() };
        };

        let (verdict, shard_ack) = self.with_machine(&handle, |machine, now_ms| {
            let verdict = machine.on_heartbeat(now_ms, from, epoch, Seq(shard.committed_seq), grant);
            let shard_ack = pb::BeaconShardAck {
                shard: shard.shard,
                epoch: machine.stored_epoch().0,
                accepted: verdict == HeartbeatVerdict::Accepted,
                durable_seq: machine.durable_seq().0,
                leaving: machine.is_leaving(),
                asks_after: machine.epoch_to_replace().map_or(0, |epoch| epoch.0),
                awaits: machine.needs_reconciliation(),
            };
            (verdict, shard_ack)
        });

        if verdict == HeartbeatVerdict::StoreEpoch {
            // Store the epoch in the background, in time for the next heartbeat. This response covers other
            // shards too, so it must not wait for the disk.
            let replicas = self.clone();
            tokio::spawn(async move {
                // On a hung disk, waiting tasks would accumulate. The next heartbeat tries again.
                let Ok(_message_guard) = handle.message_lock.try_lock() else { return };
                if let Err(error) = replicas.store_epoch(&handle, epoch, None).await {
                    tracing::error!(shard = handle.id.0, %error, "cannot store an epoch");
                }
            });
        }

        shard_ack
    }
}
