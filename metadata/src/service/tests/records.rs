//! Tests of the record RPCs.

use tricord_metadata_client::RecordChange;
use tricord_model::Tenant;

use super::*;

fn put(key: &str, value: &str) -> Vec<RecordChange> {
    vec![RecordChange { key: key.to_owned(), value: Some(value.to_owned()) }]
}

#[tokio::test(flavor = "multi_thread")]
async fn records_detect_conflicts_and_survive_the_leader() {
    let mut fixture = Fixture::bootstrapped().await;
    let (cluster, tenant) = (fixture.client(), Tenant::DEFAULT.to_owned());
    cluster.wait_for_newer_map(0, TIMEOUT).await.unwrap();
    assert_eq!(cluster.read_records(&tenant, 0, true).await.unwrap().revision, 0);
    let base = cluster.commit_records(&tenant, 0, 1, put("a", "1")).await.unwrap().1.revision;

    let (is_committed, changes) = cluster.commit_records(&tenant, base, 2, put("a", "2")).await.unwrap();
    assert!(is_committed && changes.records.is_empty() && changes.revision == base + 1);
    let (is_committed, changes) = cluster.commit_records(&tenant, base, 3, put("a", "3")).await.unwrap();
    assert_eq!((is_committed, changes.records), (false, put("a", "2")));
    let large = put("b", &"x".repeat(3 << 20));
    assert_eq!(cluster.commit_records(&tenant, base, 4, large).await.unwrap_err().kind, ErrorKind::Limit);

    let leader = fixture.leader(&cluster).await;
    fixture.stop(&leader);
    assert_eq!(cluster.list_collections(TIMEOUT).await.unwrap().revisions[&tenant], base + 1);
    assert!(cluster.commit_records(&tenant, base, 2, put("a", "2")).await.unwrap().0, "a retry must succeed");
    let changes = cluster.read_records(&tenant, base, false).await.unwrap();
    assert_eq!((changes.revision, changes.is_complete, changes.records), (base + 1, false, put("a", "2")));
}

#[tokio::test(flavor = "multi_thread")]
async fn large_commits_purge_the_log_before_the_entry_limit() {
    let fixture = Fixture::bootstrapped().await;
    let cluster = fixture.client();
    cluster.wait_for_newer_map(0, TIMEOUT).await.unwrap();

    let value = "x".repeat(8 << 10);
    let disk = fixture.network.members.lock()[MEMBERS[0]].disk.clone();
    let mut base = 0;
    for id in 1..=600 {
        let response = cluster.commit_records(Tenant::DEFAULT, base, id, put("a", &value)).await.unwrap();
        base = response.1.revision;
        if disk.get::<serde_json::Value>(MetaKey::Purged).unwrap().is_some() {
            return;
        }
    }
    panic!("the log was not purged");
}
