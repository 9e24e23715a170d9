//! Checks that every shard keeps accepting writes while one node or one-way link is faulty forever.

use rand::Rng;
use rand::seq::{IndexedRandom, IteratorRandom};
use tricord_model::NodeId;

use crate::cluster::SimCluster;
use crate::network::{INGESTER, METADATA};
use crate::node::SimNode;
use crate::probes::SimProbes;

/// From this seed on, runs have health probes and end with a permanent fault.
pub(crate) const FIRST_LIVENESS_SEED: u64 = 2_000_000;
/// The longest time without an acknowledged write. Simulated timeouts are a fifth of the real ones.
const MAX_STALL_MS: u64 = 2_500;
const FAULT_DURATION_MS: u64 = 4_000;
const ELECTION_MS: u64 = 700;

#[derive(Clone, Copy, Debug)]
enum PermanentFault {
    Pause,
    PauseWithLeader,
    HungDisk,
    SlowDisk,
    WalFailure,
    SlowLink,
    SmallMtu,
    CutFromPeers,
    InboundBlocked,
    CutTo(NodeId),
    CutFrom(NodeId),
}

impl SimCluster {
    /// Returns false while the only follower is still restarting, or a delayed proposal or a late demotion may remove
    /// it. Each would add a second fault to the permanent one.
    pub(crate) fn is_ready_for_permanent_fault(&self) -> bool {
        self.metadata.state.shards[0].in_sync.len() > 1
            && !self.network.has_proposals()
            && !self.probes.as_ref().is_some_and(SimProbes::has_slow_probe)
    }

    /// Injects a permanent fault into a healthy cluster. The safety invariants are still checked at every step.
    pub(crate) fn check_liveness(&mut self) -> Result<(), String> {
        let (victim, fault) = self.choose_permanent_fault();
        self.inject_permanent_fault(victim, fault);

        let end_ms = self.now_ms + FAULT_DURATION_MS;
        let mut last_writes = vec![(0, self.now_ms); self.params.shards as usize];
        while self.now_ms < end_ms {
            self.step()?;

            for (shard, (count, time_ms)) in self.shards().zip(&mut last_writes) {
                if self.checker.acknowledged(shard) > *count {
                    *count = self.checker.acknowledged(shard);
                    *time_ms = self.now_ms;
                }

                let stall_ms = self.now_ms - *time_ms;
                self.stats.longest_stall_ms = self.stats.longest_stall_ms.max(stall_ms);
                if stall_ms > MAX_STALL_MS {
                    return Err(format!("shard {shard} accepts no writes after {fault:?} on node {victim}"));
                }
            }
        }
        Ok(())
    }

    fn choose_permanent_fault(&mut self) -> (NodeId, PermanentFault) {
        let config = &self.metadata.state.shards[0];
        let primary = config.primary.filter(|_| self.rng.random_bool(0.5));
        let victim = primary.or(config.in_sync.choose(&mut self.rng).copied()).unwrap();

        let peers = config.in_sync.iter().copied().filter(|id| *id != victim);
        let peer = peers.choose(&mut self.rng).unwrap();
        let mut faults = vec![
            PermanentFault::Pause,
            PermanentFault::PauseWithLeader,
            PermanentFault::HungDisk,
            PermanentFault::SlowDisk,
            PermanentFault::WalFailure,
            PermanentFault::SlowLink,
            PermanentFault::SmallMtu,
            PermanentFault::CutFromPeers,
            PermanentFault::InboundBlocked,
        ];
        for other in [peer, INGESTER, METADATA] {
            faults.extend([PermanentFault::CutTo(other), PermanentFault::CutFrom(other)]);
        }
        (victim, *faults.choose(&mut self.rng).unwrap())
    }

    fn inject_permanent_fault(&mut self, victim: NodeId, fault: PermanentFault) {
        let delay_ms = self.rng.random_range(40..700);
        let peers = self.nodes.keys().copied();
        match fault {
            PermanentFault::Pause => self.on_node(victim, |node| node.paused_until_ms = u64::MAX),
            PermanentFault::PauseWithLeader => {
                self.on_node(victim, |node| node.paused_until_ms = u64::MAX);
                self.metadata.unavailable_until_ms = self.now_ms + ELECTION_MS;
            }
            PermanentFault::HungDisk => self.on_node(victim, |node| node.sync_ms = u32::MAX.into()),
            PermanentFault::SlowDisk => self.on_node(victim, |node| node.sync_ms = delay_ms),
            PermanentFault::WalFailure => self.on_node(victim, SimNode::fail_wal),
            PermanentFault::SlowLink => self.network.slow_down(victim, delay_ms),
            PermanentFault::SmallMtu => self.network.small_mtu_node = Some(victim),
            PermanentFault::CutFromPeers => peers.for_each(|peer| self.network.cut(victim, peer)),
            PermanentFault::InboundBlocked => {
                peers.chain([INGESTER]).for_each(|peer| self.network.cut(peer, victim))
            }
            PermanentFault::CutTo(other) => self.network.cut(victim, other),
            PermanentFault::CutFrom(other) => self.network.cut(other, victim),
        }
    }
}
