//! A metadata member's RocksDB database, which stores its identity, vote, Raft log and snapshot. Every write
//! is one atomic batch.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tricord_rocks::{ColumnFamilySpec, RocksDb, RocksOptions};
use tricord_runtime::{Shutdown, blocking};
use tricord_wire::{Error, ErrorKind};

use crate::state::{BootstrapParams, RecoveryParams};

const COLUMN_FAMILY: &str = "raft";
/// Key prefix of log entries, followed by the big-endian index.
const ENTRY_PREFIX: u8 = b'e';
/// A smaller log is not worth a snapshot.
const MIN_SNAPSHOT_LOG_BYTES: usize = 1 << 20;

/// The identity of a member. It is allocated once, so a process that loses its disk becomes a new member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberIdentity {
    /// The Raft node ID.
    pub(crate) member: u64,
    /// The cluster ID, and the parameters for creating the cluster if it does not exist yet.
    #[serde(rename = "birth")]
    pub(crate) bootstrap: BootstrapParams,
    /// The initial state if the group is created by `tricord cluster recover`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) recovery: Option<RecoveryParams>,
}

impl MemberIdentity {
    /// Returns the identity of the initial member at `index` in the member list.
    pub(crate) fn initial(
        index: usize,
        bootstrap: &BootstrapParams,
        recovery: Option<&RecoveryParams>,
    ) -> Self {
        let first_id = recovery.map_or(1, RecoveryParams::first_member_id);
        Self { member: first_id + index as u64, bootstrap: bootstrap.clone(), recovery: recovery.cloned() }
    }

    /// Returns the identity of a member that joins an existing group.
    pub(crate) fn joining(member: u64, bootstrap: BootstrapParams) -> Self {
        Self { member, bootstrap, recovery: None }
    }
}

/// Keys of the values that are stored in addition to the log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MetaKey {
    Identity,
    Vote,
    Purged,
    Committed,
    Snapshot,
    /// The generation of the group that replaced this member's group.
    Superseded,
}

impl MetaKey {
    fn bytes(self) -> &'static [u8] {
        match self {
            Self::Identity => b"m/identity",
            Self::Vote => b"m/vote",
            Self::Purged => b"m/purged",
            Self::Committed => b"m/committed",
            Self::Snapshot => b"m/snapshot",
            Self::Superseded => b"m/superseded",
        }
    }
}

/// A metadata member's open database.
pub(crate) struct RaftDb {
    rocks: RocksDb,
    purged: Notify,
    log_growth: Mutex<LogGrowth>,
    appended: Notify,
}

/// The sizes of the last snapshot that this process wrote, and of the entries that it has appended since.
#[derive(Default)]
struct LogGrowth {
    snapshot_bytes: usize,
    entry_bytes: usize,
}

impl LogGrowth {
    /// Returns whether the entries outweigh the snapshot, so that snapshots never write more than the log does.
    fn needs_snapshot(&self) -> bool {
        self.entry_bytes > self.snapshot_bytes.max(MIN_SNAPSHOT_LOG_BYTES)
    }
}

fn options() -> RocksOptions {
    let family =
        ColumnFamilySpec { name: COLUMN_FAMILY, compress: false, bloom: false, block_bytes: 4 << 10 };
    RocksOptions {
        families: vec![family],
        block_cache_bytes: 4 << 20,
        write_buffer_bytes: 8 << 20,
        max_open_files: 64,
        ..RocksOptions::default()
    }
}

fn entry_key(index: u64) -> [u8; 9] {
    let mut key = [ENTRY_PREFIX; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

/// The first key after all entries.
const ENTRIES_END_KEY: [u8; 1] = [ENTRY_PREFIX + 1];

impl RaftDb {
    /// Opens the database in `dir`, creating it if necessary.
    pub(crate) fn open(dir: &Path) -> Result<Self, Error> {
        Self::open_with(dir, &options())
    }

    /// Like [`RaftDb::open`], but keeps unsynced writes in memory, so that a copy of the files simulates a
    /// power loss.
    #[cfg(test)]
    pub(super) fn open_with_buffered_writes(dir: &Path) -> Result<Self, Error> {
        Self::open_with(dir, &RocksOptions { buffer_unsynced_writes: true, ..options() })
    }

    fn open_with(dir: &Path, options: &RocksOptions) -> Result<Self, Error> {
        std::fs::create_dir_all(dir)
            .map_err(|error| Error::internal(format!("{}: {error}", dir.display())))?;
        let rocks = RocksDb::open(dir, options).map_err(|error| rocks_error(&error))?;
        Ok(Self::new(rocks))
    }

    fn new(rocks: RocksDb) -> Self {
        Self { rocks, purged: Notify::new(), log_growth: Mutex::default(), appended: Notify::new() }
    }

    /// Verifies a database that is not in use, without modifying it.
    ///
    /// # Errors
    /// `Corrupt` if the data is corrupt, or `Internal` if it cannot be read.
    pub(crate) fn check(dir: &Path) -> Result<(), Error> {
        let wrap = |error: tricord_rocks::Error| rocks_error(&error);
        tricord_rocks::verify_logs(dir).map_err(wrap)?;
        let disk = Self::new(RocksDb::open_read_only(dir, &options()).map_err(wrap)?);
        disk.get::<MemberIdentity>(MetaKey::Identity)?;
        let mut decode_error = None;
        let scanned: Result<(), tricord_rocks::Error> =
            disk.rocks.scan(COLUMN_FAMILY, &[], &[0xff], &mut |_, value| {
                decode_error = decode::<serde::de::IgnoredAny>(value).err();
                Ok(decode_error.is_none())
            });
        scanned.map_err(wrap)?;
        decode_error.map_or(Ok(()), Err)
    }

    /// Reads a single value.
    pub(crate) fn get<T: DeserializeOwned>(&self, key: MetaKey) -> Result<Option<T>, Error> {
        let bytes = self.rocks.get(COLUMN_FAMILY, key.bytes()).map_err(|error| rocks_error(&error))?;
        bytes.map(|bytes| decode(&bytes)).transpose()
    }

    /// Writes a single value. If `sync` is set, the value is durable on return.
    pub(crate) fn put<T: Serialize>(&self, key: MetaKey, value: &T, sync: bool) -> Result<(), Error> {
        let bytes = encode(value)?;
        if matches!(key, MetaKey::Snapshot) {
            *self.log_growth.lock() = LogGrowth { snapshot_bytes: bytes.len(), entry_bytes: 0 };
        }

        let mut batch = self.rocks.batch();
        batch.put(COLUMN_FAMILY, key.bytes(), &bytes);
        self.rocks.write(batch, sync).map_err(|error| rocks_error(&error))
    }

    /// Replaces the contents of the database with `identity`, atomically and durably.
    pub(crate) fn reset(&self, identity: &MemberIdentity) -> Result<(), Error> {
        let mut batch = self.rocks.batch();
        batch.delete_range(COLUMN_FAMILY, &[0], &[0xff]);
        batch.put(COLUMN_FAMILY, MetaKey::Identity.bytes(), &encode(identity)?);
        self.rocks.write(batch, true).map_err(|error| rocks_error(&error))
    }

    /// Appends log entries, durably.
    pub(crate) fn append(&self, entries: &[(u64, Vec<u8>)]) -> Result<(), Error> {
        let mut batch = self.rocks.batch();
        for (index, entry) in entries {
            batch.put(COLUMN_FAMILY, &entry_key(*index), entry);
        }

        self.log_growth.lock().entry_bytes += batch.size_bytes();
        self.appended.notify_one();
        self.rocks.write(batch, true).map_err(|error| rocks_error(&error))
    }

    /// Waits for an append that leaves the log large enough for a snapshot.
    pub(crate) async fn wait_for_large_log(&self) {
        loop {
            self.appended.notified().await;
            if self.log_growth.lock().needs_snapshot() {
                return;
            }
        }
    }

    /// Durably removes the entries with an index of at least `from`.
    pub(crate) fn truncate(&self, from: u64) -> Result<(), Error> {
        let mut batch = self.rocks.batch();
        batch.delete_range(COLUMN_FAMILY, &entry_key(from), &ENTRIES_END_KEY);
        self.rocks.write(batch, true).map_err(|error| rocks_error(&error))
    }

    /// Removes the entries up to and including `through` and records `last` as the last purged log ID,
    /// atomically and durably.
    pub(crate) fn purge<T: Serialize>(&self, through: u64, last: &T) -> Result<(), Error> {
        let mut batch = self.rocks.batch();
        batch.put(COLUMN_FAMILY, MetaKey::Purged.bytes(), &encode(last)?);
        batch.delete_range(COLUMN_FAMILY, &entry_key(0), &entry_key(through.saturating_add(1)));
        self.rocks.write(batch, true).map_err(|error| rocks_error(&error))?;

        self.purged.notify_one();
        Ok(())
    }

    /// Compacts the database after each purge, until shutdown. A purge does not wait for that, because it blocks Raft.
    pub(crate) async fn compact_after_purges(self: Arc<Self>, shutdown: Shutdown) {
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = self.purged.notified() => {}
            }

            let disk = Arc::clone(&self);
            if let Err(error) = blocking(move || disk.compact()).await {
                tracing::warn!(%error, "cannot compact the Raft log");
            }
        }
    }

    /// Removes the bytes of purged entries and replaced snapshots from the files.
    pub(crate) fn compact(&self) -> Result<(), Error> {
        self.rocks.compact().map_err(|error| rocks_error(&error))
    }

    /// Returns the entries with indexes in `[from, to)`. Stops as soon as their total size reaches
    /// `max_bytes`, so the last entry may exceed the limit.
    pub(crate) fn entries<T: DeserializeOwned>(
        &self,
        from: u64,
        to: u64,
        max_bytes: usize,
    ) -> Result<Vec<T>, Error> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut decode_error = None;
        let mut visit = |_: &[u8], value: &[u8]| {
            bytes += value.len();
            match decode(value) {
                Ok(entry) => entries.push(entry),
                Err(error) => decode_error = Some(error),
            }
            Ok(decode_error.is_none() && bytes < max_bytes)
        };

        let scanned: Result<(), tricord_rocks::Error> =
            self.rocks.scan(COLUMN_FAMILY, &entry_key(from), &entry_key(to), &mut visit);
        scanned.map_err(|error| rocks_error(&error))?;
        decode_error.map_or(Ok(entries), Err)
    }

    /// Returns the last entry, or `None` if the log is empty.
    pub(crate) fn last_entry<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        let wrap = |error: tricord_rocks::Error| rocks_error(&error);
        let mut cursor = self.rocks.cursor(COLUMN_FAMILY, &entry_key(0), &ENTRIES_END_KEY).map_err(wrap)?;
        cursor.seek_for_prev(&ENTRIES_END_KEY);
        let last = cursor
            .item()
            .filter(|(key, _)| key.first() == Some(&ENTRY_PREFIX))
            .map(|(_, value)| decode(value));
        cursor.status().map_err(wrap)?;
        last.transpose()
    }
}

fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(Error::internal)
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(bytes).map_err(|error| {
        Error::new(ErrorKind::Corrupt, format!("corrupt value in the metadata store: {error}"))
    })
}

fn rocks_error(error: &tricord_rocks::Error) -> Error {
    let kind = if error.is_corruption() { ErrorKind::Corrupt } else { ErrorKind::Internal };
    Error::new(kind, error.to_string())
}
