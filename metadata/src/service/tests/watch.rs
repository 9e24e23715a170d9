//! Tests of the shard map watch.

use futures::StreamExt;
use tricord_metadata_client::convert;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn watchers_receive_deltas_after_the_first_map() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config { shards: 4, ..Config::single(dir.path().to_owned()) };
    let shutdown = Shutdown::new();
    let member = start(config, MemberDeps::new(Metrics::new()), shutdown.clone()).await.unwrap();
    let client = ClusterHandle::local(member.clone()).unwrap();
    let node = FakeDataNode::new(&client, "a").await;
    client.wait_ready(TIMEOUT).await.unwrap();

    let mut maps = member.watch(watch_request()).await.unwrap();
    let first = maps.next().await.unwrap().unwrap();
    assert_eq!((first.shards.len(), first.base_version), (4, 0));

    let config = convert::config_from_proto(&first.shards[2]);
    assert!(client.propose(node.id(), config.epoch, &config, TIMEOUT).await.unwrap().accepted);
    let second = maps.next().await.unwrap().unwrap();
    assert_eq!((second.shards.len(), second.base_version), (1, first.version));

    let error = member.watch(pb::WatchRequest::default()).await.err().unwrap();
    assert!(error.message.contains("upgrade to 0.3.0 first"), "{error}");
    shutdown.trigger();
}
