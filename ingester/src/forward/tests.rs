//! Tests of forwarding, against in-memory data nodes with injected failures.

use std::time::Duration;

use tricord_model::{Batch, HumanDuration, Labels, Sample, SeriesBatch, Tenant};
use tricord_routing::ShardMap;
use tricord_wire::{Error as WireError, ErrorKind};

use super::*;
use crate::testing::{IngesterFixture, InjectedFault, setup, shard_map};
use crate::{Config, DecodedRequest, Error, WriteOutcome};

/// Returns a request with one sample per target. With enough targets, it covers all shards.
fn request_with_targets(targets: usize) -> DecodedRequest {
    let series = |index: usize| SeriesBatch {
        labels: Labels::from_pairs([("__name__", "up"), ("job", "j"), ("instance", &index.to_string())]),
        samples: vec![Sample::float(1, index as f64)],
        ..SeriesBatch::default()
    };
    DecodedRequest {
        batch: Batch { series: (0..targets).map(series).collect(), ..Batch::default() },
        ..DecodedRequest::default()
    }
}

async fn write(setup: &IngesterFixture, targets: usize) -> Result<WriteOutcome, Error> {
    setup.ingester.write(&Tenant::default(), request_with_targets(targets), "test").await
}

fn config_with_timeout(timeout_ms: u64) -> Config {
    Config { request_timeout: HumanDuration::from_millis(timeout_ms), ..Config::default() }
}

fn injected_error(kind: ErrorKind) -> WireError {
    WireError::new(kind, "injected failure")
}

#[tokio::test]
async fn sends_one_message_per_node() {
    let setup = setup(Config::default());
    let outcome = write(&setup, 100).await.unwrap();
    assert_eq!(
        outcome,
        WriteOutcome {
            written: WrittenCounts { samples: 100, ..WrittenCounts::default() },
            ..WriteOutcome::default()
        }
    );
    assert_eq!(setup.nodes.each_ref().map(|node| *node.calls.lock()), [1, 1]);
    assert_eq!(setup.batch().sample_count(), 100);
    for (shard, epoch, tenant, _) in setup.nodes[0].writes.lock().iter() {
        assert_eq!((shard.0 % 2, *epoch, tenant.as_str()), (0, 1, "default"));
    }
    assert!(setup.metrics.encode().contains("tricord_ingester_samples_total{protocol=\"test\"} 100"));
}

#[tokio::test]
async fn retries_transient_errors() {
    for kind in [ErrorKind::StaleEpoch, ErrorKind::NotServing, ErrorKind::Unavailable, ErrorKind::Timeout] {
        let setup = setup(Config::default());
        for _ in 0..3 {
            setup.nodes[0].inject(InjectedFault::Fail(injected_error(kind)));
        }
        setup.nodes[1].inject(InjectedFault::FailShard(3, injected_error(kind)));
        let outcome = write(&setup, 100).await.unwrap();
        assert_eq!((outcome.written.samples, setup.batch().sample_count()), (100, 100), "{kind:?}");
        assert_eq!(setup.nodes.each_ref().map(|node| *node.calls.lock()), [4, 2], "{kind:?}");
    }
}

#[tokio::test]
async fn follows_moved_shard_to_new_epoch() {
    let setup = setup(Config::default());
    setup.nodes[0].inject(InjectedFault::MoveShards(setup.cluster.clone(), shard_map(2, 8, &[2])));
    let outcome = write(&setup, 100).await.unwrap();
    assert_eq!(outcome.written.samples, 100);
    assert_eq!(setup.nodes[0].batch().sample_count(), 0);
    let epochs: Vec<u64> = setup.nodes[1].writes.lock().iter().map(|(_, epoch, ..)| *epoch).collect();
    assert!(epochs.contains(&1) && epochs.contains(&2), "{epochs:?}");
}

#[tokio::test]
async fn unavailable_shard_fails_request_with_written_counts() {
    let setup = setup(config_with_timeout(2_000));
    for _ in 0..1000 {
        setup.nodes[1].inject(InjectedFault::FailShard(3, injected_error(ErrorKind::Unavailable)));
    }
    let Err(Error::Unavailable { message, written, .. }) = write(&setup, 100).await else {
        panic!("the write must fail")
    };
    assert!(
        message.starts_with("shard 3 did not acknowledge: ") && message.ends_with(": injected failure"),
        "{message}"
    );
    assert_eq!(written.samples, setup.batch().sample_count() as u64);
    assert!(written.samples > 50 && written.samples < 100);
    // Retrying one shard does not write to the other shards again.
    assert!(*setup.nodes[1].calls.lock() > 2);
    assert!(setup.metrics.encode().contains("tricord_ingester_shard_failures_total{kind=\"unavailable\"} 1"));
}

#[tokio::test]
async fn hanging_node_fails_request_at_deadline() {
    let setup = setup(config_with_timeout(300));
    setup.nodes[0].inject(InjectedFault::Hang);
    let start = Instant::now();
    assert!(matches!(write(&setup, 100).await, Err(Error::Unavailable { .. })));
    assert!(start.elapsed() < Duration::from_millis(2000));
    assert_eq!(
        setup.nodes[0].available_permits(&setup),
        setup.ingester.forwarder.max_bytes_per_node / PERMIT_BYTES
    );
}

impl crate::testing::FakeNode {
    /// Returns the available in-flight permits of node 1.
    fn available_permits(&self, setup: &IngesterFixture) -> usize {
        setup.ingester.forwarder.node_semaphores.lock()[&NodeId(1)].available_permits()
    }
}

#[tokio::test]
async fn does_not_retry_overloaded_node() {
    let setup = setup(Config::default());
    for node in &setup.nodes {
        node.inject(InjectedFault::Fail(WireError::overloaded("memory is full", Duration::from_secs(7))));
    }
    let error = write(&setup, 100).await.unwrap_err();
    assert!(matches!(error, Error::Overloaded { .. }), "{error:?}");
    assert_eq!(error.retry_after(), Some(Duration::from_secs(7)));
    assert_eq!(setup.nodes.each_ref().map(|node| *node.calls.lock()), [1, 1]);
}

#[tokio::test]
async fn overloaded_node_stops_retries_of_other_shards() {
    let setup = setup(Config::default());
    setup.nodes[0].inject(InjectedFault::Fail(injected_error(ErrorKind::NotServing)));
    setup.nodes[1]
        .inject(InjectedFault::Fail(WireError::overloaded("memory is full", Duration::from_secs(7))));
    assert!(write(&setup, 100).await.is_err());
    assert_eq!(setup.nodes.each_ref().map(|node| *node.calls.lock()), [1, 1]);
}

#[tokio::test]
async fn counts_samples_rejected_by_shards() {
    let setup = setup(Config::default());
    setup.nodes[0].inject(InjectedFault::RejectSamples(1));
    let outcome = write(&setup, 1000).await.unwrap();
    let shards = setup.nodes[0].writes.lock().len() as u64;
    assert_eq!((outcome.written.samples, outcome.rejected.samples), (1000 - shards, shards));
    assert_eq!(outcome.rejected.reasons, ["too far in the future"]);
}

#[tokio::test]
async fn missing_shard_map_or_primary_is_retryable() {
    let setup = setup(config_with_timeout(100));
    setup.cluster.set_map(ShardMap::default());
    assert!(matches!(write(&setup, 1).await, Err(Error::Unavailable { .. })));
    let mut unplaced = shard_map(2, 8, &[1]);
    unplaced.shards.iter_mut().for_each(|shard| shard.primary = None);
    setup.cluster.set_map(unplaced);
    let error = write(&setup, 1).await.unwrap_err();
    assert!(error.retryable() && error.to_string().contains("has no primary"), "{error}");
}

#[tokio::test]
async fn batches_of_a_shard_stay_in_order() {
    let setup = setup(Config::default());
    let samples: Vec<Sample> = (0..400_000).map(|i| Sample::float(i, i as f64)).collect();
    let series =
        SeriesBatch { labels: Labels::from_pairs([("__name__", "up")]), samples, ..SeriesBatch::default() };
    let decoded = DecodedRequest {
        batch: Batch { series: vec![series], ..Batch::default() },
        ..DecodedRequest::default()
    };
    let outcome = setup.ingester.write(&Tenant::default(), decoded, "test").await.unwrap();
    assert_eq!(outcome.written.samples, 400_000);
    let times: Vec<i64> =
        setup.batch().series.iter().flat_map(|s| s.samples.iter().map(|s| s.t_ms)).collect();
    assert!(times.is_sorted() && setup.batch().series.len() > 1);
}
