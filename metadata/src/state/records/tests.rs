//! Tests of the record store.

use tricord_metadata_client::namespaces::NOTIFICATIONS;

use super::*;
use crate::state::{ClusterState, MetadataCommand};

const FIRST_REVISION: u64 = 5_000;

fn commit(base_revision: u64, commit_id: u64, changes: &[(&str, Option<&str>)]) -> RecordCommit {
    let changes = changes.iter().map(|(key, value)| (Arc::from(*key), value.map(Arc::from))).collect();
    RecordCommit {
        collection: "shop".into(),
        base_revision,
        commit_id,
        first_revision: FIRST_REVISION,
        changes,
    }
}

/// Formats the changes as `a=1 -b`, with the prefix `all:` if they are complete.
fn read(store: &RecordStore, since: u64, own_commit_id: Option<u64>) -> String {
    let changes = store.changes_since("shop", since, own_commit_id);
    let records = changes.records.iter().map(|record| match &record.value {
        Some(value) => format!("{}={value}", record.key),
        None => format!("-{}", record.key),
    });
    changes.is_complete.then(|| "all:".to_owned()).into_iter().chain(records).collect::<Vec<_>>().join(" ")
}

#[test]
fn only_commits_that_write_the_same_key_conflict() {
    let mut store = RecordStore::default();
    assert!(store.commit(commit(0, 1, &[("a", Some("1")), ("b", Some("1"))])));
    assert!(!store.commit(commit(0, 2, &[("b", Some("2")), ("c", Some("2"))])));
    assert!(store.commit(commit(0, 3, &[("c", Some("3"))])));
    assert!(store.commit(commit(FIRST_REVISION, 4, &[("a", None)])));
    assert!(!store.commit(commit(FIRST_REVISION + 1, 5, &[("a", Some("5"))])), "a deletion is a write");
    assert_eq!(read(&store, 0, None), "all: b=1 c=3");
    assert_eq!(read(&store, FIRST_REVISION, None), "-a c=3");
    assert_eq!(read(&store, FIRST_REVISION + 2, None), "");
    assert_eq!(store.bytes(&NOTIFICATIONS), 2 * (2 + KEY_OVERHEAD_BYTES));
    assert!(store.changes_since("pay", 0, None).records.is_empty());
}

#[test]
fn retry_is_not_applied_again_and_reads_only_the_changes_of_others() {
    let mut store = RecordStore::default();
    assert!(store.commit(commit(0, 1, &[("a", Some("1"))])));
    let retried = commit(FIRST_REVISION, 2, &[("a", Some("2")), ("b", Some("2"))]);
    assert!(store.commit(retried.clone()));
    assert!(store.commit(commit(FIRST_REVISION + 1, 3, &[("b", Some("3"))])));
    assert!(store.commit(retried));
    assert_eq!(read(&store, FIRST_REVISION, Some(2)), "b=3");
    assert_eq!(read(&store, 0, Some(2)), "all: a=2 b=3");
}

#[test]
fn revision_of_another_cluster_is_rejected_and_reads_everything() {
    let mut store = RecordStore::default();
    assert!(!store.commit(commit(7, 1, &[("a", Some("1"))])));
    assert!(store.is_empty() && read(&store, 7, None) == "all:");
    assert!(store.commit(commit(0, 2, &[("a", Some("2"))])));
    for revision in [7, FIRST_REVISION - 1, FIRST_REVISION + 1, u64::MAX] {
        assert!(!store.commit(commit(revision, 3, &[("b", Some("3"))])), "{revision}");
        assert_eq!(read(&store, revision, None), "all: a=2", "{revision}");
    }
}

#[test]
fn changelog_is_bounded_by_commits_and_by_bytes() {
    let long_key = "k".repeat(MAX_CHANGELOG_BYTES / 4 - KEY_OVERHEAD_BYTES);
    for (key, retained) in [("k", MAX_CHANGELOG_COMMITS as u64), (long_key.as_str(), 4)] {
        let mut store = RecordStore::default();
        for commit_id in 0..retained + 2 {
            assert!(store.commit(commit(store.revision("shop"), commit_id, &[(key, None)])));
        }
        let oldest = store.revision("shop") - retained;
        assert!(!store.changes_since("shop", oldest, None).is_complete);
        assert!(store.changes_since("shop", oldest - 1, None).is_complete);
        assert!(!store.commit(commit(0, u64::MAX, &[("other", None)])));
        assert!(!store.commit(commit(oldest - 1, u64::MAX, &[("other", None)])));
        assert!(store.commit(commit(oldest, u64::MAX, &[("other", None)])));
    }
}

#[test]
fn limits_reject_growth_but_not_replacement() {
    let mut store = RecordStore::default();
    // With a key of two bytes, each record is charged 1 MiB.
    let value: Arc<str> = "v".repeat((1 << 20) - KEY_OVERHEAD_BYTES - 2).into();
    let mut commit_ids = 0..;
    let mut put = |tenant: &str, keys: std::ops::Range<usize>| {
        let commit = RecordCommit {
            collection: tenant.into(),
            changes: keys.map(|key| (format!("{key:02}").into(), Some(value.clone()))).collect(),
            ..commit(store.revision(tenant), commit_ids.next().unwrap(), &[])
        };
        store.check_limits(&commit).map(|()| assert!(store.commit(commit))).map_err(|error| error.message)
    };
    assert!(put("a", 0..3).unwrap_err().contains("per request"));
    for (tenant, count) in [("a", 48), ("b", 48), ("c", 32)] {
        (0..count).for_each(|key| put(tenant, key..key + 1).unwrap());
    }
    assert!(put("a", 48..49).unwrap_err().contains("of tenant a"));
    assert!(put("c", 32..33).unwrap_err().contains("of all tenants"));
    assert_eq!(put("a", 0..2), Ok(()));

    assert_eq!(put("edit-locks/a", 0..1), Ok(()), "each namespace has its own quotas");
    assert!(put("edit-locks/a", 1..2).unwrap_err().contains("edit locks of tenant a"));
    assert!(put("other/a", 0..1).unwrap_err().contains("unknown namespace"));
}

#[test]
fn snapshot_has_records_only_after_a_commit_and_debug_output_never() {
    let mut state = ClusterState::default();
    assert!(!serde_json::to_string(&state).unwrap().contains("records"));
    let command = MetadataCommand::CommitRecords(commit(0, u64::MAX, &[("a", Some("confidential"))]));
    state.apply(command.clone());
    assert!(!format!("{state:?} {command:?}").contains("confidential"));
    let restored: ClusterState = serde_json::from_str(&serde_json::to_string(&state).unwrap()).unwrap();
    assert_eq!(restored, state);
    assert_eq!(read(&restored.records, 0, None), "all: a=confidential");
}

#[test]
fn released_snapshot_and_log_entry_load_as_notification_state() {
    let snapshot = r#"{"shop": {"revision": 7, "pruned_revision": 0, "record_bytes": 34, "changelog_bytes": 33,
        "records": {"a": "1"}, "changelog": {"7": {"commit_id": 1, "keys": ["a"]}}}}"#;
    let entry = serde_json::json!({"CommitRecords": {
        "tenant": "shop", "base_revision": 7, "commit_id": 2, "first_revision": 9, "changes": {"b": "2"},
    }});

    let command: MetadataCommand = serde_json::from_value(entry.clone()).unwrap();
    assert_eq!(
        serde_json::to_value(&command).unwrap(),
        entry,
        "members of the previous release must be able to read it"
    );

    let mut state =
        ClusterState { records: serde_json::from_str(snapshot).unwrap(), ..ClusterState::default() };
    state.apply(command);
    assert_eq!(read(&state.records, 0, None), "all: a=1 b=2");
    assert_eq!(state.records.bytes(&NOTIFICATIONS), 68);
}
