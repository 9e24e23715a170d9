//! Exchanges lease heartbeats with other nodes and ticks the state machines. Heartbeats also notify a new
//! primary that older leases have expired.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, timeout};
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{HeartbeatAnswer, HeartbeatVerdict, Pulse};
use tricord_wire::Error;
use tricord_wire::proto::datanode as pb;

use super::Replicas;
use super::send::Peer;

/// Interval between clock ticks of the state machines.
const TICK: Duration = Duration::from_millis(20);
/// Factor by which the heartbeat rate increases while a primary waits for its first lease.
const HURRY: u64 = 5;
/// Maximum number of concurrent heartbeats to one peer. A peer that reaches this limit is unresponsive
/// anyway.
const MAX_HEARTBEATS: usize = 4;

impl Replicas {
    /// Ticks the state machines and sends lease heartbeats until shutdown.
    pub(super) async fn drive(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut next_heartbeat_ms = 0;
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                _ = ticks.tick() => {}
            }
            let failed = self.log_has_just_failed();
            let mut hurry = false;
            for handle in self.all() {
                hurry |= self.machine(&handle, |machine, now_ms| {
                    if failed {
                        machine.log_failed();
                    }
                    machine.tick(now_ms);
                    machine.awaits_lease(now_ms)
                });
            }
            let now_ms = self.now_ms();
            let every_ms = self.timing.heartbeat_every_ms;
            if now_ms >= next_heartbeat_ms
                || (hurry && now_ms + every_ms >= next_heartbeat_ms + every_ms / HURRY)
            {
                next_heartbeat_ms = now_ms + every_ms;
                self.send_heartbeats();
            }
        }
    }

    /// Returns `true` once, on the first call after the WAL has failed.
    fn log_has_just_failed(&self) -> bool {
        self.store.log_failure().is_some() && !self.log_failed.swap(true, Ordering::AcqRel)
    }

    /// Notifies a peer that the leases from before `epoch` have expired.
    pub(super) async fn send_release(self: Arc<Self>, peer: Arc<Peer>, shard: ShardId, epoch: Epoch) {
        tracing::debug!(
            shard = shard.0,
            epoch = epoch.0,
            node = peer.node.0,
            "tells a successor that older leases are over"
        );
        peer.releases.lock().push(pb::ReleasedShard { shard: shard.0, epoch: epoch.0 });
        self.exchange_heartbeat(&peer).await;
        self.releasing.fetch_sub(1, Ordering::AcqRel);
    }

    fn send_heartbeats(self: &Arc<Self>) {
        let mut peers = BTreeSet::new();
        for handle in self.all() {
            handle.peek(|machine| peers.extend(machine.heartbeats_to()));
        }
        for peer in peers {
            tokio::spawn(self.clone().send_heartbeat(self.peer(peer)));
        }
    }

    async fn send_heartbeat(self: Arc<Self>, peer: Arc<Peer>) {
        if peer.heartbeats.fetch_add(1, Ordering::AcqRel) < MAX_HEARTBEATS {
            self.exchange_heartbeat(&peer).await;
        }
        peer.heartbeats.fetch_sub(1, Ordering::AcqRel);
    }

    async fn exchange_heartbeat(self: &Arc<Self>, peer: &Arc<Peer>) {
        let now_ms = self.now_ms();
        let pulse = peer.pulses.lock().send(now_ms);
        let mut shards = Vec::new();
        for handle in self.all() {
            let part =
                self.machine(&handle, |machine, _| machine.heartbeat_to(now_ms, peer.node, pulse.answered));
            if let Some((epoch, committed, grant_ms)) = part {
                let (shard, epoch, committed_seq) = (handle.id.0, epoch.0, committed.0);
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
            session: pulse.session,
            number: pulse.number,
            answered: pulse.answered,
            answered_by: pulse.answered_by,
            released,
        };
        let Ok(node) = self.cluster.data_node(peer.node) else { return };
        let limit = Duration::from_millis(self.timing.lease_ms);
        let Ok(Ok(answer)) = timeout(limit, node.beacon(request)).await else {
            self.metrics.lost_heartbeats.inc();
            return;
        };
        let Some(sent_ms) = peer.pulses.lock().answered(pulse.number, answer.session) else { return };
        self.links.lock().answered(self.now_ms(), peer.node, sent_ms);
        for ack in &answer.shards {
            if let Some(handle) = self.shard(ShardId(ack.shard)) {
                self.machine(&handle, |machine, now_ms| {
                    machine.peer_stored(now_ms, peer.node, Epoch(ack.epoch));
                    if ack.asks_after > 0 {
                        machine.asked_after(peer.node, Epoch(ack.asks_after));
                    }
                    if ack.accepted {
                        let answer = HeartbeatAnswer {
                            number: pulse.number,
                            sent_ms,
                            leaving: ack.leaving,
                            awaits: ack.awaits,
                            finds_slow: answer.finds_slow,
                        };
                        machine.heartbeat_answered(now_ms, peer.node, answer);
                    }
                });
            }
        }
        self.learn_format(peer, node, answer.session);
    }

    /// Handles a lease heartbeat from another node.
    pub(crate) fn answer_heartbeat(
        self: &Arc<Self>,
        request: &pb::BeaconRequest,
    ) -> Result<pb::BeaconResponse, Error> {
        self.check_meant(&request.cluster_id, request.to_node)?;
        let from = NodeId(request.from_node);
        let pb::BeaconRequest { session, number, answered, answered_by, .. } = *request;
        let pulse = Pulse { session, number, answered, answered_by };
        let now_ms = self.now_ms();
        let answered_ms = self.answers.lock().entry(from).or_default().answer(pulse, now_ms, self.session);
        let finds_slow = {
            let mut links = self.links.lock();
            answered_ms.inspect(|at| links.confirmed(now_ms, from, *at));
            links.finds_slow(now_ms, from)
        };
        for released in &request.released {
            if let Some(handle) = self.shard(ShardId(released.shard)) {
                self.machine(&handle, |machine, now_ms| machine.released(now_ms, Epoch(released.epoch)));
            }
        }
        let shards = request.shards.iter().map(|shard| self.answer_shard(from, shard, answered_ms)).collect();
        Ok(pb::BeaconResponse { shards, session: self.session, finds_slow })
    }

    fn answer_shard(
        self: &Arc<Self>,
        from: NodeId,
        shard: &pb::BeaconShard,
        answered_ms: Option<u64>,
    ) -> pb::BeaconShardAck {
        let epoch = Epoch(shard.epoch);
        let grant = answered_ms.filter(|_| shard.grant_ms > 0).map(|at| (at, shard.grant_ms));
        let Some(handle) = self.shard(ShardId(shard.shard)) else {
            return pb::BeaconShardAck { shard: shard.shard, ..Default::default() };
        };
        let (verdict, answer) = self.machine(&handle, |machine, now_ms| {
            let verdict = machine.heartbeat(now_ms, from, epoch, Seq(shard.committed_seq), grant);
            let answer = pb::BeaconShardAck {
                shard: shard.shard,
                epoch: machine.stored_epoch().0,
                accepted: verdict == HeartbeatVerdict::Accepted,
                durable_seq: machine.durable_seq().0,
                leaving: machine.is_leaving(),
                asks_after: machine.asks_after().map_or(0, |epoch| epoch.0),
                awaits: machine.awaits_primary(),
            };
            (verdict, answer)
        });
        if verdict == HeartbeatVerdict::StoreEpoch {
            // Store the epoch in the background, in time for the next heartbeat. This response covers other
            // shards too, so it must not wait for the disk.
            let replicas = self.clone();
            tokio::spawn(async move {
                let _turn = handle.turn.lock().await;
                if let Err(error) = replicas.store_epoch(&handle, epoch, None).await {
                    tracing::error!(shard = handle.id.0, %error, "cannot store an epoch");
                }
            });
        }
        answer
    }
}
