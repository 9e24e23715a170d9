//! Tests of the shard map watch.

use futures::StreamExt;
use tricord_metadata_client::convert;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn only_watchers_that_accept_deltas_receive_them() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config { shards: 4, ..Config::single(dir.path().to_owned()) };
    let shutdown = Shutdown::new();
    let member = start(config, MemberDeps::new(Metrics::new()), shutdown.clone()).await.unwrap();
    let client = ClusterHandle::local(member.clone()).unwrap();
    let node = FakeDataNode::new(&client, "a").await;
    let is_ready = |map: &tricord_routing::ShardMap| {
        map.is_placed() && map.format_level == tricord_routing::FORMAT_LEVEL
    };
    client.wait_for(TIMEOUT, is_ready).await.unwrap();

    for (accepts_deltas, expected_shards) in [(false, 4), (true, 1)] {
        let mut maps = member.watch(pb::WatchRequest { accepts_deltas, ..Default::default() }).await.unwrap();
        let first = maps.next().await.unwrap().unwrap();
        assert_eq!((first.shards.len(), first.base_version), (4, 0));

        let config = convert::config_from_proto(&first.shards[2]);
        assert!(client.propose(node.id(), config.epoch, &config, TIMEOUT).await.unwrap().accepted);
        let second = maps.next().await.unwrap().unwrap();
        let expected_base = if accepts_deltas { first.version } else { 0 };
        assert_eq!((second.shards.len(), second.base_version), (expected_shards, expected_base));
    }
    shutdown.trigger();
}
