//! Tests of the cluster status cache.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Semaphore;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error as WireError, ErrorKind, Metadata, ResponseStream};

use super::*;
use crate::http_status::HttpStatus;

/// A metadata member that counts status calls. Each call waits for a permit before it responds.
struct CountingMetadata {
    calls: AtomicUsize,
    running: AtomicUsize,
    permits: Semaphore,
}

fn unused<T>() -> Result<T, WireError> {
    Err(WireError::new(ErrorKind::Invalid, "not part of this test"))
}

macro_rules! unused {
    ($($method:ident($request:ident) -> $response:ident;)*) => {
        #[async_trait::async_trait]
        impl Metadata for CountingMetadata {
            $(async fn $method(&self, _: pb::$request) -> Result<pb::$response, WireError> {
                unused()
            })*

            async fn status(
                &self,
                _: pb::MetadataStatusRequest,
            ) -> Result<pb::MetadataStatusResponse, WireError> {
                self.calls.fetch_add(1, Ordering::SeqCst);
                assert_eq!(self.running.fetch_add(1, Ordering::SeqCst), 0, "status calls must not overlap");
                self.permits.acquire().await.unwrap().forget();
                self.running.fetch_sub(1, Ordering::SeqCst);
                Ok(pb::MetadataStatusResponse { raft_term: 5, ..Default::default() })
            }

            async fn watch(&self, _: pb::WatchRequest) -> Result<ResponseStream<pb::ShardMap>, WireError> {
                unused()
            }
        }
    };
}
unused! {
    register(RegisterRequest) -> RegisterResponse;
    heartbeat(HeartbeatRequest) -> HeartbeatResponse;
    visit(HeartbeatRequest) -> HeartbeatResponse;
    propose(ProposeRequest) -> ProposeResponse;
    init(InitRequest) -> InitResponse;
    finalize_upgrade(FinalizeUpgradeRequest) -> FinalizeUpgradeResponse;
    change_member(ChangeMemberRequest) -> ChangeMemberResponse;
    drain(DrainRequest) -> DrainResponse;
    gone(GoneRequest) -> GoneResponse;
    set_replication(SetReplicationRequest) -> SetReplicationResponse;
    set_limits(SetLimitsRequest) -> SetLimitsResponse;
    delete_tenant(DeleteTenantRequest) -> DeleteTenantResponse;
    set_write_rules(SetWriteRulesRequest) -> SetWriteRulesResponse;
    set_credential(SetCredentialRequest) -> SetCredentialResponse;
    rule_groups(RuleGroupsRequest) -> RuleGroupsResponse;
    set_rule_group(SetRuleGroupRequest) -> SetRuleGroupResponse;
    lease_rules(LeaseRulesRequest) -> LeaseRulesResponse;
    lease_scraper(LeaseScraperRequest) -> LeaseScraperResponse;
    read_records(ReadRecordsRequest) -> RecordChanges;
    commit_records(CommitRecordsRequest) -> CommitRecordsResponse;
    demote(DemoteRequest) -> DemoteResponse;
    report_health(HealthReport) -> HealthResponse;
    commit_spread_streams(CommitRecordsRequest) -> CommitRecordsResponse;
    list_record_tenants(ListRecordTenantsRequest) -> ListRecordTenantsResponse;
    import_records(ImportRecordsRequest) -> ImportRecordsResponse;
    set_restoring(SetRestoringRequest) -> SetRestoringResponse;
    raft(RaftRequest) -> RaftResponse;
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
