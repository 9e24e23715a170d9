//! Durability tests of the Raft log store and state machine.

use std::path::Path;

use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::{StoreBuilder, Suite, blank_ent};
use openraft::{RaftSnapshotBuilder, StorageError, Vote};
use tempfile::TempDir;

use super::log_store::LogStore;
use super::state_machine::StateMachine;
use super::*;
use crate::state::BootstrapParams;

fn open(dir: &Path) -> (LogStore, StateMachine) {
    open_stores(RaftDb::open(dir).unwrap())
}

fn open_stores(disk: RaftDb) -> (LogStore, StateMachine) {
    let disk = Arc::new(disk);
    let states = Arc::new(watch::Sender::new(Arc::default()));
    (LogStore::new(disk.clone()), StateMachine::open(disk, states).unwrap())
}

struct TestStoreBuilder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for TestStoreBuilder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<u64>> {
        let dir = tempfile::tempdir().unwrap();
        let (log, machine) = open(dir.path());
        Ok((dir, log, machine))
    }
}

#[test]
fn passes_openraft_storage_suite() {
    Suite::test_all(TestStoreBuilder).unwrap();
}

fn bootstrap() -> BootstrapParams {
    BootstrapParams {
        cluster_id: "c".into(),
        derives_instances: true,
        format_level: None,
        shards: 4,
        replicas: 1,
        min_insync: 1,
        members: vec!["m:1".into()],
    }
}

fn command_entry(index: u64, command: MetadataCommand) -> openraft::Entry<TypeConfig> {
    let payload = openraft::EntryPayload::Normal(command);
    openraft::Entry { log_id: openraft::testing::log_id(1, 1, index), payload }
}

#[tokio::test]
async fn vote_log_and_purge_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let vote = Vote::new(7, 2);
    {
        let (mut log, _) = open(dir.path());
        log.save_vote(&vote).await.unwrap();
        log.blocking_append((1..=10).map(|index| blank_ent(1, 1, index))).await.unwrap();
        log.purge(openraft::testing::log_id(1, 1, 4)).await.unwrap();
        log.truncate(openraft::testing::log_id(1, 1, 9)).await.unwrap();
        log.save_committed(Some(openraft::testing::log_id(1, 1, 8))).await.unwrap();
    }
    let (mut log, _) = open(dir.path());
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    let state = log.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id.unwrap().index, 4);
    assert_eq!(state.last_log_id.unwrap().index, 8);
    let entries = openraft::RaftLogReader::try_get_log_entries(&mut log, ..).await.unwrap();
    assert_eq!(entries.iter().map(|entry| entry.log_id.index).collect::<Vec<_>>(), [5, 6, 7, 8]);
    assert_eq!(log.read_committed().await.unwrap().unwrap().index, 8);
}

#[tokio::test]
async fn stored_snapshot_has_the_new_schema_once_the_format_level_allows_it() {
    let dir = tempfile::tempdir().unwrap();
    let (_, mut machine) = open(dir.path());
    machine.apply([command_entry(1, MetadataCommand::Bootstrap(bootstrap()))]).await.unwrap();
    machine.apply([command_entry(2, MetadataCommand::FormatLevel(5))]).await.unwrap();
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    assert_eq!(read_stored_schema(&mut machine).await, 1);

    machine.apply([command_entry(3, MetadataCommand::FormatLevel(7))]).await.unwrap();
    assert_eq!(read_stored_schema(&mut machine).await, 3);

    machine.apply([command_entry(4, MetadataCommand::FormatLevel(8))]).await.unwrap();
    assert_eq!(read_stored_schema(&mut machine).await, 4);
}

#[tokio::test]
async fn new_cluster_stores_its_schema_with_its_first_entry() {
    let dir = tempfile::tempdir().unwrap();
    let (_, mut machine) = open(dir.path());
    let params = BootstrapParams { format_level: Some(8), ..bootstrap() };
    machine.apply([command_entry(1, MetadataCommand::Bootstrap(params))]).await.unwrap();
    assert_eq!(read_stored_schema(&mut machine).await, 4);
}

async fn read_stored_schema(machine: &mut StateMachine) -> serde_json::Value {
    let snapshot = machine.get_current_snapshot().await.unwrap().unwrap();
    let applied: serde_json::Value = serde_json::from_slice(snapshot.snapshot.get_ref()).unwrap();
    applied["state"]["schema"].clone()
}

#[tokio::test]
async fn newest_snapshot_survives_restart() {
    let dir = tempfile::tempdir().unwrap();
    {
        let (_, mut machine) = open(dir.path());
        machine.apply([command_entry(1, MetadataCommand::Bootstrap(bootstrap()))]).await.unwrap();
        let mut early = machine.get_snapshot_builder().await;
        machine.apply([command_entry(2, MetadataCommand::AllocateMember)]).await.unwrap();
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        early.build_snapshot().await.unwrap();
        // This entry is in no snapshot, so it must be applied again after the restart.
        machine.apply([command_entry(3, MetadataCommand::AllocateMember)]).await.unwrap();
    }
    let (_, mut machine) = open(dir.path());
    assert_eq!(machine.applied_state().await.unwrap().0.unwrap().index, 2);
    let reply = machine.apply([command_entry(3, MetadataCommand::AllocateMember)]).await.unwrap();
    assert_eq!(reply, [CommandReply::Member(3)]);
}

/// Copies the files of an open database and opens the copy, which simulates a power loss.
fn open_crash_copy(dir: &Path) -> (TempDir, LogStore, StateMachine) {
    let copy = tempfile::tempdir().unwrap();
    for file in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap()) {
        if file.file_name() != "LOCK" {
            std::fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
        }
    }
    let (log, machine) = open(copy.path());
    (copy, log, machine)
}

#[tokio::test]
async fn acknowledged_writes_survive_power_loss() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, mut machine) = open_stores(RaftDb::open_with_buffered_writes(dir.path()).unwrap());
    // Losing this unsynced write proves that the test would detect a missing sync.
    log.save_committed(Some(openraft::testing::log_id(1, 1, 1))).await.unwrap();
    let (_copy, mut after, _) = open_crash_copy(dir.path());
    assert_eq!(after.read_committed().await.unwrap(), None);

    let vote = Vote::new(7, 2);
    log.save_vote(&vote).await.unwrap();
    let (_copy, mut after, _) = open_crash_copy(dir.path());
    assert_eq!(
        after.read_vote().await.unwrap(),
        Some(vote),
        "a lost vote would allow a second vote in the term"
    );
    let last = async |dir: &Path| {
        let (_copy, mut after, _) = open_crash_copy(dir);
        let state = after.get_log_state().await.unwrap();
        (state.last_purged_log_id.map(|id| id.index), state.last_log_id.map(|id| id.index))
    };
    log.blocking_append((1..=10).map(|index| blank_ent(1, 1, index))).await.unwrap();
    assert_eq!(last(dir.path()).await, (None, Some(10)));
    log.truncate(openraft::testing::log_id(1, 1, 9)).await.unwrap();
    assert_eq!(last(dir.path()).await, (None, Some(8)));
    log.purge(openraft::testing::log_id(1, 1, 4)).await.unwrap();
    assert_eq!(last(dir.path()).await, (Some(4), Some(8)));
    machine.apply([command_entry(9, MetadataCommand::Bootstrap(bootstrap()))]).await.unwrap();
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    let (_copy, _, mut after) = open_crash_copy(dir.path());
    assert_eq!(after.applied_state().await.unwrap().0.unwrap().index, 9);
}

#[tokio::test]
async fn corrupt_entry_fails_the_read() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Arc::new(RaftDb::open(dir.path()).unwrap());
    disk.append(&[(1, b"{\"log_id\":".to_vec())]).unwrap();
    let mut log = LogStore::new(disk);
    assert!(openraft::RaftLogReader::try_get_log_entries(&mut log, 0..9).await.is_err());
    assert!(log.get_log_state().await.is_err());
}

#[test]
fn rejects_store_locked_by_another_process() {
    let dir = tempfile::tempdir().unwrap();
    let _open_db = RaftDb::open(dir.path()).unwrap();
    let error = RaftDb::open(dir.path()).err().unwrap();
    assert!(error.message.contains("locked by another process"), "{}", error.message);
}
