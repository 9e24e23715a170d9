//! Tests of the cluster status cache.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Semaphore;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error as WireError, Metadata};

use super::*;
use crate::http_status::HttpStatus;

/// A metadata member that counts status calls. Each call waits for a permit before it responds.
struct CountingMetadata {
    calls: AtomicUsize,
    running: AtomicUsize,
    permits: Semaphore,
}

#[async_trait::async_trait]
impl Metadata for CountingMetadata {
    async fn status(&self, _: pb::MetadataStatusRequest) -> Result<pb::MetadataStatusResponse, WireError> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        assert_eq!(self.running.fetch_add(1, Ordering::SeqCst), 0, "status calls must not overlap");
        self.permits.acquire().await.unwrap().forget();
        self.running.fetch_sub(1, Ordering::SeqCst);
        Ok(pb::MetadataStatusResponse { raft_term: 5, ..Default::default() })
    }
}

fn setup() -> (Arc<CountingMetadata>, ClusterStatusCache) {
    let zero = AtomicUsize::default;
    let member = Arc::new(CountingMetadata { calls: zero(), running: zero(), permits: Semaphore::new(0) });
    (member.clone(), ClusterStatusCache::new(ClusterHandle::local(member).unwrap()))
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_requests_share_one_call() {
    let (member, status) = setup();
    let now = Instant::now();
    let mut waiting: Vec<_> = (0..50).map(|_| status.join_or_start_call(now)).collect();
    // A call in flight is joined even after the TTL has expired.
    waiting.extend((0..50).map(|_| status.join_or_start_call(now + CACHE_TTL * 2)));
    member.permits.add_permits(1);
    for receiver in &mut waiting {
        let body = receiver.wait_for(Option::is_some).await.unwrap().clone().unwrap().unwrap().view;
        let json: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(json["term"], 5);
    }
    assert!(
        status.join_or_start_call(now + CACHE_TTL / 2).borrow().is_some(),
        "a fresh result must be served from the cache"
    );
    assert_eq!(member.calls.load(Ordering::SeqCst), 1);
    member.permits.add_permits(1);
    status.join_or_start_call(now + CACHE_TTL).wait_for(Option::is_some).await.unwrap();
    assert_eq!(member.calls.load(Ordering::SeqCst), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn call_continues_after_clients_disconnect() {
    let (member, status) = setup();
    let now = Instant::now();
    for _ in 0..50 {
        drop(status.join_or_start_call(now));
    }
    member.permits.add_permits(1);
    status.join_or_start_call(now).wait_for(Option::is_some).await.unwrap();
    assert_eq!(member.calls.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn reports_unreachable_metadata_service() {
    let status = ClusterStatusCache::new(ClusterHandle::fixed(tricord_routing::ShardMap::default()));
    let error = status.view().await.unwrap_err();
    assert_eq!(error.kind().status(), 503);
    assert!(
        error.to_string().starts_with("cannot get the cluster status from the metadata leader"),
        "{error}"
    );
}
