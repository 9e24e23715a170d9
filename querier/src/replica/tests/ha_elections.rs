//! Tests of HA elections across changes of primary, without the copies that ingesters send.

use super::*;

/// Claims the samples of one target from the current primary, and returns whether the replica must wait.
async fn must_wait(cluster: &ClusterHandle, replica: &str, target: u64, max_time_ms: i64) -> bool {
    let shard = tricord_routing::ha_cluster_shard(&Tenant::default(), "eu", SHARDS);
    let request = pb::ClaimSamplesRequest {
        cluster_id: "test".to_owned(),
        shard: shard.0,
        tenant: Tenant::DEFAULT.to_owned(),
        ha_cluster: "eu".to_owned(),
        replica: replica.to_owned(),
        max_time_ms,
        failover_timeout_ms: 3_600_000,
        targets: vec![pb::HaTarget { hash: target, group: None }],
        ..Default::default()
    };

    let started = Instant::now();
    loop {
        let config = cluster.map().shard(shard).unwrap().clone();
        let primary = cluster.data_node(config.primary.unwrap()).unwrap();
        let request = pb::ClaimSamplesRequest { epoch: config.epoch.0, ..request.clone() };
        match primary.claim_samples(request).await {
            Ok(response) => return response.must_wait,
            Err(error) => assert!(started.elapsed() < DEADLINE, "{error:?}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn election_survives_a_crash_and_a_move_of_the_primary() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1, 2, 3], &[], 3, 2));
    let first = start(&cluster, dir.path(), 1).await;
    let second = start(&cluster, dir.path(), 2).await;
    let third = start(&cluster, dir.path(), 3).await;

    // A follower saves each new election.
    assert!(!must_wait(&cluster, "north-0", 1, 10).await);
    let file = dir.path().join("node-2/querier/ha-elections.json");
    wait_until(|| std::fs::read_to_string(&file).is_ok_and(|json| json.contains("north-0"))).await;

    kill(&cluster, first, 1).await;
    assert!(cluster.set_map(shard_map(100, &[2, 3], &[], 3, 2)));
    assert!(must_wait(&cluster, "north-1", 1, 20).await);

    // These claims trigger no copy, so the next primary has to read them.
    assert!(!must_wait(&cluster, "north-0", 1, 30).await);
    assert!(!must_wait(&cluster, "south-0", 2, 30).await);
    assert!(cluster.set_map(shard_map(200, &[3, 2], &[], 3, 2)));
    assert!(!must_wait(&cluster, "north-1", 1, 20).await);
    assert!(must_wait(&cluster, "south-1", 2, 40).await);

    kill(&cluster, second, 2).await;
    kill(&cluster, third, 3).await;
}
