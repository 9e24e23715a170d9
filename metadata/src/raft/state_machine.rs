//! The Raft state machine. It applies commands in memory and stores snapshots on disk. After a restart it
//! loads the last snapshot, and Raft reapplies the log entries that follow.

use std::io::Cursor;
use std::sync::Arc;

use openraft::storage::RaftStateMachine;
use openraft::{
    BasicNode, Entry, EntryPayload, LogId, OptionalSend, RaftSnapshotBuilder, Snapshot, SnapshotMeta,
    StorageError, StorageIOError, StoredMembership,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tricord_wire::{Error, ErrorKind};

use super::TypeConfig;
use super::disk::{MetaKey, RaftDb};
use crate::state::{ClusterState, CommandReply, SCHEMA_VERSION, schema_version_at};

/// The cluster state, with the last applied log ID and the Raft membership.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct AppliedState {
    last: Option<LogId<u64>>,
    membership: StoredMembership<u64, BasicNode>,
    state: ClusterState,
}

/// A snapshot on disk. It is a single value, so that it is written atomically.
#[derive(Clone, Serialize, Deserialize)]
struct StoredSnapshot {
    meta: SnapshotMeta<u64, BasicNode>,
    applied: AppliedState,
}

/// A [`StoredSnapshot`] without its state, which is skipped when parsing.
#[derive(Deserialize)]
struct SnapshotHeader {
    meta: SnapshotMeta<u64, BasicNode>,
}

/// Applies committed entries and publishes each new state to `states`.
pub(crate) struct StateMachine {
    applied: AppliedState,
    snapshots: SnapshotStore,
    states: Arc<watch::Sender<Arc<ClusterState>>>,
}

/// Stores the latest snapshot, whether it was built locally or received from the leader.
#[derive(Clone)]
struct SnapshotStore {
    disk: Arc<RaftDb>,
    write_lock: Arc<Mutex<()>>,
}

/// Builds a snapshot of the state at the time the builder was created.
pub(crate) struct StateSnapshotBuilder {
    applied: AppliedState,
    snapshots: SnapshotStore,
}

impl StateMachine {
    /// Loads the stored snapshot, or starts with an empty state if there is none.
    pub(crate) fn open(
        disk: Arc<RaftDb>,
        states: Arc<watch::Sender<Arc<ClusterState>>>,
    ) -> Result<Self, Error> {
        let stored: Option<StoredSnapshot> = disk.get(MetaKey::Snapshot)?;
        let applied = stored.map(|stored| stored.applied).unwrap_or_default();
        check_schema(&applied.state)?;
        let machine = Self { applied, snapshots: SnapshotStore { disk, write_lock: Arc::default() }, states };
        machine.publish();
        Ok(machine)
    }

    fn publish(&self) {
        let state = &self.applied.state;
        self.states.send_if_modified(|published| {
            let changed = **published != *state;
            if changed {
                *published = Arc::new(state.clone());
            }
            changed
        });
    }
}

fn check_schema(state: &ClusterState) -> Result<(), Error> {
    if state.schema <= SCHEMA_VERSION {
        return Ok(());
    }
    let message = format!(
        "the metadata has format {}, but this version supports only up to {SCHEMA_VERSION}; upgrade Tricord",
        state.schema
    );
    Err(Error::new(ErrorKind::Invalid, message))
}

impl SnapshotStore {
    /// Writes a snapshot unless a newer one exists, so that a slow builder cannot overwrite an installed
    /// snapshot.
    async fn save(&self, stored: StoredSnapshot) -> Result<(), Error> {
        let store = self.clone();
        let write = move || {
            let _guard = store.write_lock.lock();
            let existing: Option<SnapshotHeader> = store.disk.get(MetaKey::Snapshot)?;
            if existing.is_some_and(|existing| existing.meta.last_log_id > stored.meta.last_log_id) {
                return Ok(());
            }
            store.disk.put(MetaKey::Snapshot, &stored, true)
        };
        run_blocking(write).await
    }

    fn load(&self) -> Result<Option<Snapshot<TypeConfig>>, Error> {
        let stored: Option<StoredSnapshot> = self.disk.get(MetaKey::Snapshot)?;
        stored.map(|stored| encode_snapshot(stored.meta, &stored.applied)).transpose()
    }
}

/// Runs `work` on the blocking pool. Encoding or parsing a large snapshot would delay heartbeats.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(Error::internal)?
}

fn encode_snapshot(
    meta: SnapshotMeta<u64, BasicNode>,
    applied: &AppliedState,
) -> Result<Snapshot<TypeConfig>, Error> {
    let bytes = serde_json::to_vec(applied).map_err(Error::internal)?;
    Ok(Snapshot { meta, snapshot: Box::new(Cursor::new(bytes)) })
}

fn snapshot_error(error: Error) -> StorageError<u64> {
    StorageIOError::write_snapshot(None, openraft::AnyError::new(&error)).into()
}

impl RaftSnapshotBuilder<TypeConfig> for StateSnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, StorageError<u64>> {
        let position = self.applied.last.map_or_else(|| "empty".to_owned(), |last| last.to_string());
        let meta = SnapshotMeta {
            last_log_id: self.applied.last,
            last_membership: self.applied.membership.clone(),
            snapshot_id: format!("{position}-{}", uuid::Uuid::new_v4()),
        };
        let stored = StoredSnapshot { meta: meta.clone(), applied: self.applied.clone() };
        self.snapshots.save(stored).await.map_err(snapshot_error)?;
        let applied = self.applied.clone();
        run_blocking(move || encode_snapshot(meta, &applied)).await.map_err(snapshot_error)
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = StateSnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId<u64>>, StoredMembership<u64, BasicNode>), StorageError<u64>> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<CommandReply>, StorageError<u64>>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut replies = Vec::new();
        for entry in entries {
            self.applied.last = Some(entry.log_id);
            replies.push(match entry.payload {
                EntryPayload::Blank => CommandReply::Done,
                EntryPayload::Normal(command) => self.applied.state.apply(command),
                EntryPayload::Membership(membership) => {
                    self.applied.membership = StoredMembership::new(Some(entry.log_id), membership);
                    CommandReply::Done
                }
            });
        }

        // The previous release checks the schema only in the stored snapshot. Without a new one, it would start
        // and then drop the fields that it does not know, or report newer log entries as corrupt.
        let state = &mut self.applied.state;
        let schema = schema_version_at(state.format_level);
        if state.schema < schema {
            state.schema = schema;
            self.get_snapshot_builder().await.build_snapshot().await?;
        }

        self.publish();
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> StateSnapshotBuilder {
        StateSnapshotBuilder { applied: self.applied.clone(), snapshots: self.snapshots.clone() }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError<u64>> {
        Ok(Box::new(Cursor::new(Vec::new())))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<u64, BasicNode>,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError<u64>> {
        let parse = move || {
            serde_json::from_slice(snapshot.get_ref())
                .map_err(|error| Error::new(ErrorKind::Corrupt, error.to_string()))
        };
        let applied: AppliedState = run_blocking(parse).await.map_err(snapshot_error)?;
        check_schema(&applied.state).map_err(snapshot_error)?;

        // The log ID and membership in `meta` take precedence over their copies in the body.
        let applied =
            AppliedState { last: meta.last_log_id, membership: meta.last_membership.clone(), ..applied };
        self.snapshots
            .save(StoredSnapshot { meta: meta.clone(), applied: applied.clone() })
            .await
            .map_err(snapshot_error)?;

        self.applied = applied;
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<TypeConfig>>, StorageError<u64>> {
        let snapshots = self.snapshots.clone();
        run_blocking(move || snapshots.load()).await.map_err(snapshot_error)
    }
}
