//! Minimal regression tests for protocol bugs that the simulator found, and tests of the handover rules.

use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{
    AckResult, AppendAck, AppendMessage, AppendVerdict, BootState, EpochLookup, HeartbeatAck,
    HeartbeatVerdict, LogPosition, ProposalOutcome, ReplicaAction, ReplicaConfig, ReplicaRole,
    ReplicationTiming, ResyncAction, ShardStateMachine, SnapshotVerdict,
};

const TIMING: ReplicationTiming = ReplicationTiming {
    lease_ms: 2_000,
    grace_ms: 2_500,
    heartbeat_interval_ms: 250,
    follower_timeout_ms: 2_000,
    retry_ms: 200,
    confirm_ms: 5_000,
    settle_ms: 1_000,
};

/// A WAL whose entries have all been trimmed.
struct TrimmedLog;

impl EpochLookup for TrimmedLog {
    fn epoch_at(&self, _: Seq) -> Option<Epoch> {
        None
    }
}

fn position(seq: u64, epoch: u64) -> LogPosition {
    LogPosition { seq: Seq(seq), epoch: Epoch(epoch) }
}

fn view(epoch: u64, primary: u64, in_sync: &[u64], joining: &[u64]) -> ReplicaConfig {
    let ids = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect();
    ReplicaConfig {
        epoch: Epoch(epoch),
        primary: Some(NodeId(primary)),
        in_sync: ids(in_sync),
        joining: ids(joining),
    }
}

fn heartbeat_ack(number: u64, sent_ms: u64) -> HeartbeatAck {
    HeartbeatAck { number, sent_ms, leaving: false, needs_reconciliation: false }
}

/// A state machine with a minimal driver.
struct TestReplica {
    machine: ShardStateMachine,
    heartbeats: u64,
}

impl TestReplica {
    fn new(node: u64) -> Self {
        Self::restarted(node, LogPosition::default(), 0)
    }

    /// Creates a replica whose process has just started with this log end and epoch on disk.
    fn restarted(node: u64, end: LogPosition, stored_epoch: u64) -> Self {
        let boot = BootState {
            node: NodeId(node),
            shard: ShardId(0),
            end,
            committed: Seq(0),
            stored_epoch: Epoch(stored_epoch),
            now_ms: 10_000,
            epoch_lookup: Box::new(TrimmedLog),
        };
        Self { machine: ShardStateMachine::new(boot, TIMING), heartbeats: 0 }
    }

    fn configure(&mut self, now_ms: u64, view: ReplicaConfig) {
        self.machine.on_epoch_stored(view.epoch);
        assert!(self.machine.configure(now_ms, view, 2));
    }

    /// Simulates `followers` acking heartbeats, storing all pending entries and receiving read leases.
    fn ack_from_followers(&mut self, now_ms: u64, followers: &[u64]) {
        for _ in 0..2 {
            self.heartbeats += 1;
            for follower in followers.iter().copied().map(NodeId) {
                let _ = self.machine.prepare_heartbeat(now_ms, follower, self.heartbeats - 1);
                self.machine.on_heartbeat_ack(now_ms, follower, heartbeat_ack(self.heartbeats, now_ms));
                if let Some(plan) = self.machine.next_message(now_ms, follower) {
                    let durable = LogPosition { seq: plan.last, epoch: plan.epoch };
                    let ack =
                        AppendAck { epoch: plan.epoch, result: AckResult::Ok, durable, committed: Seq(0) };
                    self.machine.on_append_ack(now_ms, follower, plan.ticket, ack);
                }
            }
        }
        for follower in followers.iter().copied().map(NodeId) {
            let _ = self.machine.prepare_heartbeat(now_ms, follower, self.heartbeats);
        }
    }

    fn write(&mut self, now_ms: u64) -> Seq {
        assert_eq!(self.machine.check_writable(now_ms, self.machine.view().epoch), Ok(()));
        let seq = self.machine.append(now_ms).seq;
        self.machine.on_durable(now_ms, seq);
        seq
    }

    fn acknowledges(&mut self, now_ms: u64, seq: Seq) -> bool {
        self.machine.tick(now_ms);
        self.machine.take_actions().contains(&ReplicaAction::Acknowledge(seq))
    }

    fn role(&self, now_ms: u64) -> ReplicaRole {
        self.machine.status(now_ms).role
    }
}

/// Returns the primary of nodes 1 to 3. It serves at 10,000 ms and has granted both followers read leases
/// until 12,000 ms.
fn serving_primary() -> TestReplica {
    let mut replica = TestReplica::new(1);
    replica.configure(10_000, view(1, 1, &[1, 2, 3], &[]));
    replica.ack_from_followers(10_000, &[2, 3]);
    assert_eq!(replica.role(10_000), ReplicaRole::Primary);
    drop(replica.machine.take_actions());
    replica
}

#[test]
fn joiner_continues_after_snapshot_within_epoch() {
    let mut joiner = TestReplica::new(3);
    joiner.configure(10_000, view(4, 1, &[1, 2], &[3]));
    let (primary, epoch) = (NodeId(1), Epoch(4));
    assert_eq!(joiner.machine.validate_snapshot(primary, epoch, Seq(10)), SnapshotVerdict::Install);
    joiner.machine.on_snapshot_installed(position(10, 4));
    let next = AppendMessage {
        epoch,
        epoch_start: Seq(5),
        previous: position(10, 4),
        entries: vec![position(11, 4)],
        committed: Seq(10),
    };
    assert_eq!(joiner.machine.on_append(primary, &next), AppendVerdict::Append(0));
    joiner.machine.append_as_follower(&next.entries);
    joiner.machine.on_durable(10_000, Seq(11));
    // A delayed duplicate of that snapshot must not roll back entries.
    assert_eq!(
        joiner.machine.validate_snapshot(primary, epoch, Seq(10)),
        SnapshotVerdict::AlreadyStored(Seq(11))
    );
    assert_eq!(joiner.machine.validate_snapshot(primary, epoch, Seq(12)), SnapshotVerdict::Install);
}

#[test]
fn removal_wait_includes_clock_drift() {
    let mut primary = serving_primary();
    primary.configure(10_100, view(2, 1, &[1, 2], &[3]));
    primary.ack_from_followers(10_100, &[2]);
    let seq = primary.write(10_100);
    for now_ms in [11_000, 11_900, 12_400] {
        primary.ack_from_followers(now_ms, &[2]);
        assert!(
            !primary.acknowledges(now_ms, seq),
            "the removed follower may still serve queries at {now_ms}"
        );
    }
    primary.ack_from_followers(12_500, &[2]);
    assert!(primary.acknowledges(12_500, seq));
}

#[test]
fn reappointed_primary_waits_for_its_earlier_grants() {
    let mut primary = serving_primary();
    primary.configure(10_100, view(2, 2, &[1, 2, 3], &[]));
    assert_eq!(primary.role(10_100), ReplicaRole::Follower);
    primary.configure(10_200, view(3, 1, &[1, 2], &[]));
    primary.ack_from_followers(10_200, &[2]);
    let seq = primary.write(10_200);
    primary.ack_from_followers(12_400, &[2]);
    assert!(!primary.acknowledges(12_400, seq), "node 3 holds a read lease until 12,000");
    primary.ack_from_followers(12_500, &[2]);
    assert!(primary.acknowledges(12_500, seq));
}

#[test]
fn primary_reconciles_again_after_missed_epoch() {
    let mut consecutive = serving_primary();
    consecutive.configure(10_100, view(2, 1, &[1, 2, 3], &[]));
    assert_eq!(
        consecutive.role(10_100),
        ReplicaRole::Primary,
        "no other replica can have been primary in between"
    );
    let mut missed = serving_primary();
    missed.configure(10_100, view(3, 1, &[1, 2, 3], &[]));
    assert_eq!(missed.role(10_100), ReplicaRole::Reconciling);
    missed.ack_from_followers(10_100, &[2, 3]);
    assert_eq!(missed.role(10_100), ReplicaRole::Primary);
}

#[test]
fn successor_skips_grace_period_after_release() {
    let mut old_primary = serving_primary();
    old_primary.configure(10_100, view(2, 2, &[1, 2, 3], &[]));
    assert!(old_primary.machine.take_actions().contains(&ReplicaAction::Release(NodeId(2), Epoch(2))));

    let successor = || {
        let mut successor = TestReplica::new(2);
        successor.configure(9_000, view(1, 1, &[1, 2, 3], &[]));
        successor.machine.on_heartbeat(10_000, NodeId(1), Epoch(1), Seq(0), None);
        successor
    };
    let mut unreleased = successor();
    unreleased.configure(10_100, view(2, 2, &[1, 2, 3], &[]));
    unreleased.ack_from_followers(10_100, &[1, 3]);
    assert_eq!(unreleased.role(12_400), ReplicaRole::Reconciling);
    assert_eq!(unreleased.role(12_500), ReplicaRole::Primary);
    // The release may arrive before or after the configuration.
    let (mut before, mut after) = (successor(), successor());
    before.machine.on_leases_released(10_050, Epoch(2));
    for replica in [&mut before, &mut after] {
        replica.configure(10_100, view(2, 2, &[1, 2, 3], &[]));
        replica.ack_from_followers(10_100, &[1, 3]);
    }
    after.machine.on_leases_released(10_150, Epoch(2));
    assert_eq!((before.role(10_150), after.role(10_150)), (ReplicaRole::Primary, ReplicaRole::Primary));
    // The release applies even if the successor never sees the configuration of the released epoch, because
    // no other replica was primary in that epoch.
    let mut missed = successor();
    missed.machine.on_leases_released(10_050, Epoch(2));
    missed.configure(10_100, view(3, 2, &[1, 2, 3], &[]));
    missed.ack_from_followers(10_100, &[1, 3]);
    assert_eq!(missed.role(10_150), ReplicaRole::Primary);
    // A release from an older handover is ignored.
    let mut stale = successor();
    stale.machine.on_leases_released(10_050, Epoch(2));
    stale.configure(10_100, view(4, 2, &[1, 2, 3], &[]));
    stale.ack_from_followers(10_100, &[1, 3]);
    assert_eq!(stale.role(10_150), ReplicaRole::Reconciling);
}

#[test]
fn no_release_while_removed_replica_holds_lease() {
    let mut old_primary = serving_primary();
    old_primary.configure(10_100, view(2, 2, &[1, 2], &[3]));
    let released =
        old_primary.machine.take_actions().iter().any(|action| matches!(action, ReplicaAction::Release(..)));
    assert!(!released, "node 3 holds a read lease until 12,000");
}

#[test]
fn resigning_replica_leaves_without_lease_wait() {
    let mut primary = serving_primary();
    primary.machine.resign();
    assert!(primary.machine.is_resigning());
    primary.machine.tick(10_050);
    let proposals: Vec<ReplicaConfig> = primary
        .machine
        .take_actions()
        .into_iter()
        .filter_map(|action| match action {
            ReplicaAction::Propose(proposed) => Some(proposed),
            _ => None,
        })
        .collect();
    assert!(
        matches!(&proposals[..], [proposed] if proposed.primary != Some(NodeId(1)) && proposed.in_sync.len() == 2)
    );

    // A follower that reports that it is leaving serves no more queries, so writes do not wait for its lease.
    let mut primary = self::serving_primary();
    let leaving_ack = HeartbeatAck { leaving: true, ..heartbeat_ack(9, 10_100) };
    primary.machine.on_heartbeat_ack(10_100, NodeId(3), leaving_ack);
    primary.machine.tick(10_100);
    let proposed = view(1, 1, &[1, 2], &[3]);
    assert!(primary.machine.take_actions().contains(&ReplicaAction::Propose(proposed)));
    primary.configure(10_150, view(2, 1, &[1, 2], &[3]));
    primary.ack_from_followers(10_150, &[2]);
    let seq = primary.write(10_150);
    primary.ack_from_followers(10_150, &[2]);
    assert!(
        primary.machine.take_actions().contains(&ReplicaAction::Acknowledge(seq))
            || primary.acknowledges(10_160, seq)
    );
}

#[test]
fn wal_failure_rejects_writes_and_proposes_successor() {
    let mut primary = serving_primary();
    primary.machine.on_log_failed();
    assert!(primary.machine.check_writable(10_050, Epoch(1)).is_err());
    primary.machine.tick(10_050);
    assert!(primary.machine.take_actions().iter().any(|action| matches!(action, ReplicaAction::Propose(_))));
}

#[test]
fn admission_is_uncertain_until_rejected_or_superseded() {
    let mut primary = TestReplica::new(1);
    primary.configure(10_000, view(1, 1, &[1], &[2]));
    let run_until_proposal =
        |primary: &mut TestReplica, from_ms: u64| {
            (from_ms..from_ms + 20_000).step_by(100).find(|now_ms| {
                primary.ack_from_followers(*now_ms, &[2]);
                primary.machine.tick(*now_ms);
                let has_both_nodes = |proposed: &ReplicaConfig| proposed.in_sync == [NodeId(1), NodeId(2)];
                primary.machine.take_actions().iter().any(
                    |action| matches!(action, ReplicaAction::Propose(proposed) if has_both_nodes(proposed)),
                )
            })
        };
    assert!(!primary.machine.is_admission_pending());
    let now_ms = run_until_proposal(&mut primary, 10_000).expect("a proposal");
    assert!(primary.machine.is_admission_pending(), "the proposal is in flight");
    primary.machine.on_proposal_outcome(now_ms, ProposalOutcome::Rejected);
    assert!(!primary.machine.is_admission_pending());

    let now_ms = run_until_proposal(&mut primary, now_ms).expect("another proposal");
    primary.machine.on_proposal_outcome(now_ms, ProposalOutcome::Unknown);
    assert!(primary.machine.is_admission_pending(), "the proposal may have been accepted");
    let now_ms = run_until_proposal(&mut primary, now_ms).expect("a third proposal");
    primary.machine.on_proposal_outcome(now_ms, ProposalOutcome::Rejected);
    assert!(primary.machine.is_admission_pending(), "the second proposal may still be accepted");
    primary.configure(now_ms, view(2, 1, &[1], &[2]));
    assert!(!primary.machine.is_admission_pending(), "the proposal's epoch has ended");
}

/// The successor's first heartbeat often arrives before the new configuration does.
#[test]
fn releases_leases_if_successor_heartbeat_arrives_first() {
    for (in_sync, releases) in [(&[1, 2, 3][..], true), (&[1, 2][..], false)] {
        let mut replica = serving_primary();
        assert_eq!(
            replica.machine.on_heartbeat(10_100, NodeId(2), Epoch(2), Seq(0), None),
            HeartbeatVerdict::StoreEpoch
        );
        replica.machine.on_epoch_stored(Epoch(2));
        assert_eq!(
            replica.machine.on_heartbeat(10_120, NodeId(2), Epoch(2), Seq(0), None),
            HeartbeatVerdict::Accepted
        );
        assert_ne!(replica.role(10_120), ReplicaRole::Primary);
        drop(replica.machine.take_actions());
        assert!(replica.machine.configure(10_200, view(2, 2, in_sync, &[]), 2));
        // Node 3 still holds a read lease. If it is not in sync, writes could be acknowledged without it.
        let released = replica.machine.take_actions().contains(&ReplicaAction::Release(NodeId(2), Epoch(2)));
        assert_eq!(released, releases, "{in_sync:?}");
        replica.machine.on_epoch_stored(Epoch(3));
        assert!(replica.machine.configure(10_300, view(3, 3, in_sync, &[]), 2));
        assert!(
            replica.machine.take_actions().iter().all(|action| !matches!(action, ReplicaAction::Release(..))),
            "leases are released only once"
        );
    }
}

#[test]
fn acks_resume_when_removed_follower_stores_new_epoch() {
    for (stored, is_acknowledged) in [(1, false), (2, true), (3, true)] {
        let mut replica = serving_primary();
        replica.configure(10_100, view(2, 1, &[1, 2], &[]));
        let targets: Vec<NodeId> = replica.machine.heartbeat_targets().collect();
        assert!(targets.contains(&NodeId(3)), "the removed follower still gets heartbeats: {targets:?}");
        assert_eq!(replica.machine.prepare_heartbeat(10_100, NodeId(3), 0), Some((Epoch(2), Seq(0), 0)));
        replica.ack_from_followers(10_150, &[2]);
        let seq = replica.write(10_200);
        replica.ack_from_followers(10_200, &[2]);
        assert!(replica.machine.is_waiting_for_lease(10_200), "heartbeats should be sent early");
        replica.machine.on_peer_epoch_stored(10_250, NodeId(3), Epoch(stored));
        assert_eq!(
            replica.acknowledges(10_300, seq),
            is_acknowledged,
            "the removed follower has stored epoch {stored}"
        );
    }
}

/// A node may learn that it is a replica again from the primary's entries, before its shard map is updated.
#[test]
fn keeps_replica_whose_epoch_is_newer_than_map() {
    let mut replica = TestReplica::new(3);
    replica.configure(10_000, view(4, 1, &[1, 2], &[]));
    assert!(replica.machine.may_be_dropped(Epoch(4)));
    assert!(!replica.machine.may_be_dropped(Epoch(3)), "the replica knows a newer configuration");
    let entries = AppendMessage {
        epoch: Epoch(5),
        epoch_start: Seq(0),
        previous: LogPosition::default(),
        entries: vec![position(1, 5)],
        committed: Seq(0),
    };
    assert_eq!(replica.machine.on_append(NodeId(1), &entries), AppendVerdict::StoreEpoch);
    assert!(replica.machine.may_be_dropped(Epoch(4)));
    replica.machine.on_epoch_stored(Epoch(5));
    assert!(matches!(replica.machine.on_append(NodeId(1), &entries), AppendVerdict::Append(0)));
    assert!(!replica.machine.may_be_dropped(Epoch(4)), "the primary of epoch 5 relies on this replica");
    replica.configure(10_000, view(5, 1, &[1, 2], &[3]));
    assert!(!replica.machine.may_be_dropped(Epoch(5)));
}

#[test]
fn replaced_primary_releases_its_leases_before_it_stores_the_epoch() {
    let mut primary = serving_primary();
    primary.machine.step_down(10_100, &view(2, 1, &[1, 2], &[3]));
    assert!(primary.machine.may_read(10_100));

    primary.machine.step_down(10_100, &view(2, 2, &[2, 3], &[1]));
    assert!(primary.machine.take_actions().contains(&ReplicaAction::Release(NodeId(2), Epoch(2))));

    primary.machine.configure(10_100, view(1, 1, &[1, 2, 3], &[]), 2);
    assert!(!primary.machine.may_read(10_100), "an outdated map must not restore the role");
}

#[test]
fn demoted_replica_is_admitted_only_if_writes_would_stop() {
    let mut primary = serving_primary();
    primary.machine.set_demoted(&[NodeId(3)]);
    primary.machine.on_epoch_stored(Epoch(2));
    primary.machine.configure(10_100, view(2, 1, &[1, 2], &[3]), 2);

    let mut propose_after = |start_ms: u64, followers: &[u64]| {
        for now_ms in (start_ms..start_ms + 4_000).step_by(250) {
            primary.ack_from_followers(now_ms, followers);
            primary.machine.tick(now_ms);
        }
        take_proposals(&mut primary).pop()
    };
    assert_eq!(propose_after(10_200, &[2, 3]), None);
    assert_eq!(propose_after(14_200, &[3]), Some(view(2, 1, &[1, 3], &[2])));
}

/// The replica does not know what it acknowledged before the restart, and the primary may already have
/// proposed to admit it.
#[test]
fn joiner_discards_nothing_under_boot_epoch() {
    let mut joiner = TestReplica::restarted(3, position(9, 4), 4);
    joiner.configure(10_000, view(4, 1, &[1, 2], &[3]));
    assert!(!joiner.machine.may_resync());
    assert_eq!(
        (joiner.machine.resync_action(), joiner.machine.epoch_to_replace()),
        (ResyncAction::RequestEpoch, None)
    );
    // A snapshot that predates those entries may arrive late.
    assert_eq!(joiner.machine.validate_snapshot(NodeId(1), Epoch(4), Seq(5)), SnapshotVerdict::Rejected);
    assert_eq!(joiner.machine.epoch_to_replace(), Some(Epoch(4)));
    assert!(joiner.machine.should_defer_append(Epoch(4)), "a corrupt replica must not be admitted");
    joiner.configure(10_100, view(5, 1, &[1, 2], &[3]));
    assert_eq!(
        (joiner.machine.resync_action(), joiner.machine.epoch_to_replace()),
        (ResyncAction::Resync, None)
    );
    assert_eq!(joiner.machine.validate_snapshot(NodeId(1), Epoch(5), Seq(5)), SnapshotVerdict::Install);
    joiner.machine.on_snapshot_installed(LogPosition::default());
    assert_eq!(joiner.machine.resync_action(), ResyncAction::Wait);
    assert!(!joiner.machine.should_defer_append(Epoch(5)));
    // An in-sync replica must leave the in-sync set first.
    let mut member = TestReplica::restarted(3, position(9, 4), 4);
    member.configure(10_000, view(4, 1, &[1, 2, 3], &[]));
    assert_eq!(
        (member.machine.resync_action(), member.machine.epoch_to_replace()),
        (ResyncAction::Leave, None)
    );
}

fn take_proposals(replica: &mut TestReplica) -> Vec<ReplicaConfig> {
    let proposed = |action| match action {
        ReplicaAction::Propose(proposed) => Some(proposed),
        _ => None,
    };
    replica.machine.take_actions().into_iter().filter_map(proposed).collect()
}

#[test]
fn primary_proposes_requested_epoch_before_admitting_joiner() {
    let mut primary = TestReplica::new(1);
    primary.configure(10_000, view(1, 1, &[1, 2], &[3]));
    primary.ack_from_followers(10_000, &[2, 3]);
    primary.machine.on_epoch_requested(NodeId(3), Epoch(7));
    primary.machine.on_epoch_requested(NodeId(2), Epoch(1));
    primary.machine.tick(10_100);
    assert_eq!(
        take_proposals(&mut primary),
        [],
        "requests for another epoch or from an in-sync replica are ignored"
    );
    primary.machine.on_epoch_requested(NodeId(3), Epoch(1));
    primary.machine.tick(10_200);
    assert_eq!(take_proposals(&mut primary), [view(1, 1, &[1, 2], &[3])]);
    primary.machine.on_proposal_outcome(10_200, ProposalOutcome::Unknown);
    for now_ms in (10_400..14_000).step_by(100) {
        primary.ack_from_followers(now_ms, &[2, 3]);
        primary.machine.tick(now_ms);
        assert!(
            take_proposals(&mut primary).iter().all(|proposed| proposed.in_sync.len() == 2),
            "the joiner must not be admitted"
        );
        primary.machine.on_proposal_outcome(now_ms, ProposalOutcome::Unknown);
    }
    primary.configure(14_000, view(2, 1, &[1, 2], &[3]));
    let is_admitted = (14_000..20_000).step_by(100).any(|now_ms| {
        primary.ack_from_followers(now_ms, &[2, 3]);
        primary.machine.tick(now_ms);
        take_proposals(&mut primary).iter().any(|proposed| proposed.in_sync.len() == 3)
    });
    assert!(is_admitted, "the joiner is admitted in the next epoch");
}

/// The joining replica that requests a new epoch may be needed to replace the failed replica.
#[test]
fn joiner_gets_new_epoch_despite_unremovable_failed_replica() {
    let mut primary = TestReplica::new(1);
    primary.configure(10_000, view(1, 1, &[1, 2], &[3]));
    primary.ack_from_followers(10_000, &[2, 3]);
    primary.machine.on_epoch_requested(NodeId(3), Epoch(1));
    primary.ack_from_followers(13_000, &[3]);
    primary.machine.tick(13_000);
    assert_eq!(take_proposals(&mut primary), [view(1, 1, &[1, 2], &[3])]);
}

/// Once a follower has reported that it is leaving, the primary no longer waits for its read lease.
#[test]
fn canceled_resignation_voids_earlier_read_leases() {
    let mut follower = TestReplica::new(2);
    follower.configure(10_000, view(1, 1, &[1, 2, 3], &[]));
    let first = AppendMessage {
        epoch: Epoch(1),
        epoch_start: Seq(0),
        previous: LogPosition::default(),
        entries: Vec::new(),
        committed: Seq(0),
    };
    assert_eq!(follower.machine.on_append(NodeId(1), &first), AppendVerdict::Append(0));
    let mut heartbeat = |now_ms: u64, granted_at_ms: u64| {
        let grant = Some((granted_at_ms, 2_000));
        assert_eq!(
            follower.machine.on_heartbeat(now_ms, NodeId(1), Epoch(1), Seq(0), grant),
            HeartbeatVerdict::Accepted
        );
        if now_ms == 10_100 {
            assert!(follower.machine.may_read(now_ms));
            follower.machine.resign();
            assert!(!follower.machine.may_read(now_ms));
            follower.machine.cancel_resignation(10_200);
        }
        follower.machine.may_read(now_ms + 150)
    };
    assert!(!heartbeat(10_100, 10_050), "the existing lease is void");
    assert!(!heartbeat(10_300, 10_150), "a lease that was in transit is void");
    assert!(heartbeat(10_400, 10_300), "a lease based on an ack after the cancellation is valid");
}

/// A release does not revoke the read leases of in-sync replicas, because those replicas must accept the new
/// primary before any write is acknowledged. If a replica is removed before it accepts the new primary, the
/// primary must wait for that replica's lease to expire.
#[test]
fn successor_waits_for_replica_removed_before_confirming() {
    let successor = || {
        let mut successor = TestReplica::new(2);
        successor.configure(9_000, view(1, 1, &[1, 2, 3], &[]));
        successor.machine.on_heartbeat(10_000, NodeId(1), Epoch(1), Seq(0), None);
        successor
    };
    let acknowledges_at = |replica: &mut TestReplica, follower: u64| {
        replica.ack_from_followers(10_200, &[follower]);
        let seq = replica.write(10_200);
        (10_200..20_000).step_by(100).find(|now_ms| {
            replica.ack_from_followers(*now_ms, &[follower]);
            replica.acknowledges(*now_ms, seq)
        })
    };
    for has_confirmed in [false, true] {
        let mut replica = successor();
        replica.machine.on_leases_released(10_050, Epoch(2));
        replica.configure(10_100, view(2, 2, &[1, 2, 3], &[]));
        replica.ack_from_followers(10_100, if has_confirmed { &[1, 3] } else { &[1] });
        // Node 3 reported a storage failure in the previous epoch.
        replica.configure(10_150, view(3, 2, &[1, 2], &[3]));
        let expected_ms = if has_confirmed { 10_200 } else { 12_600 };
        let at_ms = acknowledges_at(&mut replica, 1).expect("the write should eventually be acknowledged");
        // The new primary still waits for the read leases that it granted itself, so `expected_ms` is only a
        // lower bound if node 3 has confirmed.
        assert!(
            if has_confirmed { at_ms >= expected_ms } else { at_ms == expected_ms },
            "{at_ms} {has_confirmed}"
        );
    }
    // The successor missed the epoch in which it was appointed, and in which node 3 was still in sync.
    let mut missed = successor();
    missed.machine.on_leases_released(10_050, Epoch(2));
    missed.configure(10_100, view(3, 2, &[1, 2], &[]));
    assert_eq!(acknowledges_at(&mut missed, 1), Some(12_600));
    // The wait ends once node 3 has stored the new epoch.
    let mut confirmed = successor();
    confirmed.machine.on_leases_released(10_050, Epoch(2));
    confirmed.configure(10_100, view(3, 2, &[1, 2], &[]));
    confirmed.machine.on_peer_epoch_stored(10_150, NodeId(3), Epoch(3));
    assert_eq!(acknowledges_at(&mut confirmed, 1), Some(10_200));
}

/// The node may have been the primary in the released epoch before it restarted, and granted leases that are
/// now unknown.
#[test]
fn ignores_release_for_epoch_before_restart() {
    for (stored, role) in [(1, ReplicaRole::Primary), (2, ReplicaRole::Reconciling)] {
        let mut successor = TestReplica::restarted(2, LogPosition::default(), stored);
        successor.configure(10_000, view(2, 2, &[1, 2, 3], &[]));
        successor.machine.on_leases_released(10_050, Epoch(2));
        successor.configure(10_100, view(3, 2, &[1, 2], &[]));
        successor.ack_from_followers(10_100, &[1]);
        assert_eq!(successor.role(10_150), role, "epoch {stored} was stored at startup");
    }
}

/// The task that waits for an append to become durable may be scheduled late.
#[test]
fn late_sync_of_truncated_entry_is_ignored() {
    let mut follower = TestReplica::new(2);
    follower.configure(10_000, view(1, 1, &[1, 2, 3], &[]));
    follower.machine.append_as_follower(&[position(1, 1), position(2, 1)]);
    follower.machine.on_position_durable(10_000, position(2, 1));
    follower.machine.on_truncated(Seq(0));
    follower.machine.append_as_follower(&[position(1, 2), position(2, 2)]);
    follower.machine.on_position_durable(10_100, position(1, 1));
    assert_eq!(follower.machine.durable_seq(), Seq(0));
    follower.machine.on_position_durable(10_100, position(2, 2));
    assert_eq!(follower.machine.durable_seq(), Seq(2));
}

/// Without a new epoch or a write, the follower would otherwise get no append message to reconcile with.
#[test]
fn primary_probes_restarted_follower() {
    let mut primary = serving_primary();
    let seq = primary.write(10_100);
    primary.ack_from_followers(10_100, &[2, 3]);
    assert!(primary.acknowledges(10_100, seq) && primary.machine.next_message(10_200, NodeId(3)).is_none());
    let ack = HeartbeatAck { needs_reconciliation: true, ..heartbeat_ack(99, 10_200) };
    primary.machine.on_heartbeat_ack(10_200, NodeId(3), ack);
    let plan =
        primary.machine.next_message(10_220, NodeId(3)).expect("the restarted follower should get a probe");
    assert_eq!((plan.previous.seq, plan.last), (seq, seq));
    assert!(primary.machine.next_message(10_220, NodeId(2)).is_none());
    // The probe is enough for the restarted follower to reconcile.
    let mut follower = TestReplica::restarted(3, position(1, 1), 1);
    follower.configure(10_150, view(1, 1, &[1, 2, 3], &[]));
    assert_eq!(
        follower.machine.on_heartbeat(10_200, NodeId(1), Epoch(1), seq, None),
        HeartbeatVerdict::Accepted
    );
    assert!(follower.machine.needs_reconciliation());
    let probe = AppendMessage {
        epoch: Epoch(1),
        epoch_start: plan.epoch_start,
        previous: plan.previous,
        entries: Vec::new(),
        committed: plan.committed,
    };
    assert_eq!(follower.machine.on_append(NodeId(1), &probe), AppendVerdict::Append(0));
    assert!(!follower.machine.needs_reconciliation());
}

/// The follower has lost entries that the primary has trimmed, and cannot be removed. Only a probe can detect
/// that it has recovered them.
#[test]
fn follower_missing_trimmed_entries_is_probed_from_log_end() {
    let mut primary = serving_primary();
    let seq = primary.write(10_100);
    let plan = primary.machine.next_message(10_100, NodeId(3)).expect("the entry");
    assert_eq!((plan.previous.seq, plan.last), (Seq(seq.0 - 1), seq));
    primary.machine.on_entries_trimmed(NodeId(3), plan.ticket);
    let probe = primary.machine.next_message(10_400, NodeId(3)).expect("the follower should get a probe");
    assert_eq!((probe.previous.seq, probe.last), (seq, seq), "the probe must not include trimmed entries");
    let ack =
        AppendAck { epoch: Epoch(1), result: AckResult::Ok, durable: position(seq.0, 1), committed: Seq(0) };
    primary.machine.on_append_ack(10_400, NodeId(3), probe.ticket, ack);
    primary.ack_from_followers(10_400, &[2, 3]);
    assert!(primary.acknowledges(10_420, seq), "the follower has the entry");
}

/// A client may request a flush as soon as its write is acknowledged, and only committed entries are flushed.
#[test]
fn entry_is_committed_before_it_is_acknowledged() {
    let mut primary = serving_primary();
    let seq = primary.write(10_000);
    primary.ack_from_followers(10_000, &[2, 3]);

    let mut actions = primary.machine.take_actions();
    actions.retain(|action| !matches!(action, ReplicaAction::Send(_)));
    assert_eq!(actions, [ReplicaAction::Commit(seq), ReplicaAction::Acknowledge(seq)]);
}
