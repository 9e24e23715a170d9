//! Tests of the metadata state machine.

use tricord_model::LimitOverrides;

use super::limits::MAX_TENANT_OVERRIDES;
use super::*;

fn bootstrap() -> BootstrapParams {
    BootstrapParams {
        cluster_id: "c".into(),
        derives_instances: true,
        format_level: None,
        shards: 2,
        replicas: 3,
        min_insync: 2,
        members: vec!["m:1".into()],
    }
}

fn node(id: u64) -> NodeInfo {
    NodeInfo { alive: false, ..NodeInfo::querier(NodeId(id), &format!("n{id}:1")) }
}

fn nodes(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn config(primary: u64, in_sync: &[u64], joining: &[u64]) -> ShardConfig {
    ShardConfig {
        shard: ShardId(0),
        epoch: Epoch(0),
        primary: Some(NodeId(primary)),
        in_sync: nodes(in_sync),
        joining: nodes(joining),
    }
}

/// Returns a cluster of four nodes in which shard 0 has the given configuration.
fn placed_cluster(proposed: ShardConfig) -> ClusterState {
    let mut state = ClusterState::default();
    state.apply(MetadataCommand::Bootstrap(bootstrap()));
    for id in 1..=4 {
        let reply = state.apply(MetadataCommand::Register { token: format!("t{id}"), info: node(0) });
        assert_eq!(reply, CommandReply::Node(NodeId(id)));
    }
    let joining = proposed.joining.clone();
    let first = ShardConfig { joining: vec![], ..proposed.clone() };
    assert_eq!(
        state.apply(MetadataCommand::Plan(vec![PlacementChange::Configure {
            expected: Epoch(0),
            config: first
        }])),
        CommandReply::AppliedCount(1)
    );
    let second = ShardConfig { joining, ..proposed };
    state.apply(MetadataCommand::Plan(vec![PlacementChange::Configure {
        expected: Epoch(1),
        config: second,
    }]));
    assert_eq!(state.shards[0].epoch, Epoch(2));
    state
}

fn propose(
    state: &mut ClusterState,
    from: u64,
    expected: u64,
    proposed: ShardConfig,
) -> (bool, ShardConfig, String) {
    match state.apply(MetadataCommand::Propose { from: NodeId(from), expected: Epoch(expected), proposed }) {
        CommandReply::Proposal { accepted, config, message } => (accepted, config, message),
        other => panic!("{other:?}"),
    }
}

#[test]
fn rejects_second_bootstrap() {
    let mut state = ClusterState::default();
    assert_eq!(state.apply(MetadataCommand::Bootstrap(bootstrap())), CommandReply::Done);
    let again =
        state.apply(MetadataCommand::Bootstrap(BootstrapParams { cluster_id: "d".into(), ..bootstrap() }));
    assert!(matches!(again, CommandReply::Rejected { kind, .. } if kind == "conflict"));
    assert_eq!(state.cluster_id, "c");
}

#[test]
fn registration_is_idempotent_and_ids_are_unique() {
    let mut state = ClusterState::default();
    state.apply(MetadataCommand::Bootstrap(bootstrap()));
    let register = |token: &str, id| MetadataCommand::Register { token: token.into(), info: node(id) };
    assert_eq!(state.apply(register("a", 0)), CommandReply::Node(NodeId(1)));
    assert_eq!(state.apply(register("b", 0)), CommandReply::Node(NodeId(2)));
    let version = state.version;
    assert_eq!(state.apply(register("a", 0)), CommandReply::Node(NodeId(1)));
    assert_eq!(state.nodes.len(), 2);
    // The test address contains the node ID, so this registration changes the address. Repeating it changes
    // nothing.
    assert_eq!(state.apply(register("a", 1)), CommandReply::Node(NodeId(1)));
    assert_eq!(state.version, version + 1);
    assert_eq!(state.apply(register("a", 1)), CommandReply::Node(NodeId(1)));
    assert_eq!(state.version, version + 1);
    assert!(
        matches!(state.apply(register("x", 1)), CommandReply::Rejected { kind, .. } if kind == "conflict")
    );
    assert!(
        matches!(state.apply(register("x", 9)), CommandReply::Rejected { kind, .. } if kind == "invalid")
    );
}

#[test]
fn removed_node_keeps_its_id() {
    let mut state = ClusterState::default();
    state.apply(MetadataCommand::Bootstrap(bootstrap()));
    let register = |token: &str, id| MetadataCommand::Register { token: token.into(), info: node(id) };
    state.apply(register("a", 0));
    state.apply(MetadataCommand::RemoveNodes(nodes(&[1])));
    assert_eq!(state.nodes.len(), 1, "a live node must not be removed");
    state.apply(MetadataCommand::Liveness(vec![(NodeId(1), false)]));
    state.apply(MetadataCommand::RemoveNodes(nodes(&[1])));
    assert!(state.nodes.is_empty());
    assert_eq!(state.apply(register("b", 0)), CommandReply::Node(NodeId(2)));
    assert_eq!(state.apply(register("a", 1)), CommandReply::Node(NodeId(1)));
}

#[test]
fn proposal_is_compare_and_set() {
    let mut state = placed_cluster(config(1, &[1, 2, 3], &[]));
    let (accepted, current, _) = propose(&mut state, 1, 2, config(1, &[1, 2], &[]));
    assert!(accepted);
    assert_eq!((current.epoch, current.in_sync), (Epoch(3), nodes(&[1, 2])));
    // A rejected proposal returns the current configuration.
    let (accepted, current, message) = propose(&mut state, 1, 2, config(1, &[1, 3], &[]));
    assert!(!accepted);
    assert_eq!((current.epoch, message.as_str()), (Epoch(3), "the epoch of shard 0 is 3, not 2"));
    // The accepted proposal can be retried if its response was lost.
    let (accepted, current, _) = propose(&mut state, 1, 2, config(1, &[1, 2], &[]));
    assert!(accepted);
    assert_eq!(current.epoch, Epoch(3));
}

#[test]
fn rejects_invalid_proposals() {
    let cases: &[(u64, ShardConfig, &str)] = &[
        (2, config(2, &[1, 2, 3], &[]), "node 2 is not the primary of shard 0"),
        (1, config(1, &[1], &[]), "1 in-sync replicas would be fewer than min_insync 2"),
        (1, config(4, &[1, 2], &[4]), "the primary is not in the in-sync set"),
        (1, config(1, &[1, 2, 2], &[]), "a node is listed twice"),
        (1, config(1, &[1, 2], &[2]), "a node is listed twice"),
        (1, config(1, &[1, 2, 9], &[]), "node 9 not found"),
        (1, config(1, &[1, 3, 5], &[]), "node 5 not found"),
    ];
    for (from, proposed, expected) in cases {
        let mut state = placed_cluster(config(1, &[1, 2, 3], &[]));
        let before = state.clone();
        let (accepted, _, message) = propose(&mut state, *from, 2, proposed.clone());
        assert!(!accepted, "{proposed:?}");
        assert_eq!(message, *expected);
        assert_eq!(state, before);
    }
    let mut state = placed_cluster(config(1, &[1, 2, 3], &[]));
    let (_, _, message) = propose(&mut state, 1, 2, config(1, &[1, 2, 3, 4], &[]));
    assert_eq!(message, "node 4 has no complete replica");
    let (_, _, message) = propose(&mut state, 1, 2, config(1, &[1, 2, 3], &[4]));
    assert_eq!(message, "node 4 has no replica to catch up");
}

#[test]
fn only_the_primary_promotes_a_joiner() {
    let mut state = placed_cluster(config(1, &[1, 2, 3], &[4]));
    let promoted = config(1, &[1, 2, 3, 4], &[]);
    let plan = MetadataCommand::Plan(vec![PlacementChange::Configure {
        expected: Epoch(2),
        config: promoted.clone(),
    }]);
    assert_eq!(state.apply(plan), CommandReply::AppliedCount(0));
    // The same proposal may also remove dead replicas.
    let (accepted, current, _) = propose(&mut state, 1, 2, config(1, &[1, 4], &[]));
    assert!(accepted);
    assert_eq!(current.in_sync, nodes(&[1, 4]));
}

#[test]
fn state_round_trips_through_json() {
    let state = placed_cluster(config(1, &[1, 2, 3], &[4]));
    let text = serde_json::to_string(&state).unwrap();
    assert_eq!(serde_json::from_str::<ClusterState>(&text).unwrap(), state);
}

#[test]
fn restore_makes_primary_the_only_in_sync_replica() {
    let mut state = placed_cluster(config(1, &[1, 2], &[3]));
    assert_eq!(state.min_insync, 2);
    let mut restore = |from, expected| match state.apply(MetadataCommand::Restore {
        from: NodeId(from),
        expected: Epoch(expected),
        shard: ShardId(0),
    }) {
        CommandReply::Proposal { accepted, config, .. } => (accepted, config),
        other => panic!("{other:?}"),
    };
    assert!(!restore(2, 2).0, "only the primary knows that the shard is empty");
    assert!(!restore(1, 1).0, "the epoch is stale");
    let (accepted, restored) = restore(1, 2);
    assert!(accepted);
    assert_eq!(
        (restored.epoch, &restored.in_sync, &restored.joining),
        (Epoch(3), &nodes(&[1]), &nodes(&[2, 3]))
    );
    assert_eq!(restore(1, 2), (true, restored), "a retry must succeed");

    // The in-sync set may keep its size or grow. After it reaches `min_insync`, it cannot shrink again.
    assert!(
        propose(&mut state, 1, 3, config(1, &[1], &[2, 3])).0,
        "a restarted primary may propose the same in-sync set"
    );
    let (accepted, _, message) = propose(&mut state, 1, 4, config(2, &[2], &[1, 3]));
    assert!(accepted, "the primary may hand over to a joiner: {message}");
    let grown = propose(&mut state, 2, 5, config(2, &[2, 1], &[3]));
    assert!(grown.0, "{}", grown.2);
    let (accepted, _, message) = propose(&mut state, 2, 6, config(2, &[2], &[1, 3]));
    assert!(!accepted && message.contains("min_insync"), "{message}");
    let missing = MetadataCommand::Restore { from: NodeId(1), expected: Epoch(1), shard: ShardId(9) };
    assert!(matches!(state.apply(missing), CommandReply::Rejected { kind, .. } if kind == "not_found"));
}

#[test]
fn merges_and_clears_tenant_limits() {
    let mut state = ClusterState::default();
    let set_limits = |state: &mut ClusterState, tenant: &str, rate, burst, clear| {
        let limits = LimitOverrides { rate, burst, ..LimitOverrides::default() };
        state.apply(MetadataCommand::Limits { tenant: tenant.to_owned(), limits, clear })
    };
    set_limits(&mut state, "shop", Some(5), None, false);
    set_limits(&mut state, "shop", None, Some(50), false);
    let shop = LimitOverrides { rate: Some(5), burst: Some(50), ..LimitOverrides::default() };
    assert_eq!((state.map().limits.get("shop"), state.version), (Some(&shop), 2));
    set_limits(&mut state, "shop", Some(5), None, false);
    assert_eq!(state.version, 2, "unchanged limits must not change the version");
    set_limits(&mut state, "shop", Some(7), None, true);
    assert_eq!(state.limits["shop"].burst, None, "earlier overrides must be cleared");
    set_limits(&mut state, "shop", None, None, true);
    assert!(state.limits.is_empty());
    for tenant in 0..MAX_TENANT_OVERRIDES {
        set_limits(&mut state, &tenant.to_string(), Some(1), None, false);
    }
    let version = state.version;
    let reply = set_limits(&mut state, "one too many", Some(1), None, false);
    assert!(matches!(reply, CommandReply::Rejected { .. }) && state.version == version);
    assert_eq!(set_limits(&mut state, "0", Some(2), None, false), CommandReply::Done);
}

/// The state written by versions without per-tenant limits must remain readable.
#[test]
fn parses_state_without_limits() {
    let mut text = serde_json::to_value(ClusterState::default()).unwrap();
    text.as_object_mut().unwrap().remove("limits");
    assert_eq!(serde_json::from_value::<ClusterState>(text).unwrap(), ClusterState::default());
}
