//! Storage for the Raft log and vote. A write is reported as complete only after it is synced. Writes stay
//! ordered because each is awaited before the next starts.

use std::fmt::Debug;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{Entry, LogId, LogState, OptionalSend, RaftLogReader, StorageError, StorageIOError, Vote};
use tricord_wire::Error;

use super::TypeConfig;
use super::disk::{MetaKey, RaftDb};

/// Size at which a batch of entries for another member ends. The member must receive and store the batch
/// within one heartbeat interval, or the leader sends it again.
const MAX_READ_BYTES: usize = 512 << 10;

/// The Raft log. Clones share the same database.
#[derive(Clone)]
pub(crate) struct LogStore {
    disk: Arc<RaftDb>,
}

impl LogStore {
    pub(crate) fn new(disk: Arc<RaftDb>) -> Self {
        Self { disk }
    }

    /// Runs a synced write on the blocking pool, so that it does not stall async tasks.
    async fn write(
        &self,
        work: impl FnOnce(&RaftDb) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let disk = self.disk.clone();
        tokio::task::spawn_blocking(move || work(&disk)).await.map_err(Error::internal)?
    }
}

fn read_error(error: Error) -> StorageError<u64> {
    StorageIOError::read_logs(openraft::AnyError::new(&error)).into()
}

fn write_error(error: Error) -> StorageError<u64> {
    StorageIOError::write_logs(openraft::AnyError::new(&error)).into()
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry<TypeConfig>>, StorageError<u64>> {
        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(to) => *to,
            Bound::Unbounded => u64::MAX,
        };
        self.disk.entries(from, to, usize::MAX).map_err(read_error)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry<TypeConfig>>, StorageError<u64>> {
        self.disk.entries(start, end, MAX_READ_BYTES).map_err(read_error)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError<u64>> {
        let last_purged_log_id: Option<LogId<u64>> = self.disk.get(MetaKey::Purged).map_err(read_error)?;
        let last: Option<Entry<TypeConfig>> = self.disk.last_entry().map_err(read_error)?;
        let last_log_id = last.map(|entry| entry.log_id).or(last_purged_log_id);
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<u64>) -> Result<(), StorageError<u64>> {
        let vote = *vote;
        let result = self.write(move |disk| disk.put(MetaKey::Vote, &vote, true)).await;
        result.map_err(|error| StorageIOError::write_vote(openraft::AnyError::new(&error)).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote<u64>>, StorageError<u64>> {
        let vote = self.disk.get(MetaKey::Vote);
        vote.map_err(|error| StorageIOError::read_vote(openraft::AnyError::new(&error)).into())
    }

    async fn save_committed(&mut self, committed: Option<LogId<u64>>) -> Result<(), StorageError<u64>> {
        // The committed index only speeds up a restart and can be relearned from the leader, so it is not
        // synced.
        self.disk.put(MetaKey::Committed, &committed, false).map_err(write_error)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId<u64>>, StorageError<u64>> {
        Ok(self.disk.get::<Option<LogId<u64>>>(MetaKey::Committed).map_err(read_error)?.flatten())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError<u64>>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut encoded = Vec::new();
        for entry in entries {
            let bytes = serde_json::to_vec(&entry).map_err(|error| write_error(Error::internal(error)))?;
            encoded.push((entry.log_id.index, bytes));
        }

        match self.write(move |disk| disk.append(&encoded)).await {
            Ok(()) => {
                callback.log_io_completed(Ok(()));
                Ok(())
            }
            Err(error) => {
                callback.log_io_completed(Err(std::io::Error::other(error.clone())));
                Err(write_error(error))
            }
        }
    }

    async fn truncate(&mut self, log_id: LogId<u64>) -> Result<(), StorageError<u64>> {
        self.write(move |disk| disk.truncate(log_id.index)).await.map_err(write_error)
    }

    async fn purge(&mut self, log_id: LogId<u64>) -> Result<(), StorageError<u64>> {
        self.write(move |disk| disk.purge(log_id.index, &log_id)).await.map_err(write_error)
    }
}
