//! A metadata member's RocksDB database, which stores its identity, vote, Raft log and snapshot. Every write
//! is one atomic batch.

use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tricord_rocks::{Family, Options, Rocks};
use tricord_wire::{Error, ErrorKind};

use crate::state::{Bootstrap, Recovery};

const FAMILY: &str = "raft";
/// Key prefix of log entries, followed by the big-endian index.
const ENTRY: u8 = b'e';

/// The identity of a member. It is allocated once, so a process that loses its disk becomes a new member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// The Raft node ID.
    pub(crate) member: u64,
    /// The cluster ID, and the parameters for creating the cluster if it does not exist yet.
    #[serde(rename = "birth")]
    pub(crate) bootstrap: Bootstrap,
    /// The initial state if the group is created by `tricord cluster recover`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) recovery: Option<Recovery>,
}

impl Identity {
    /// Returns the identity of the initial member at `index` in the member list.
    pub(crate) fn first(index: usize, bootstrap: &Bootstrap, recovery: Option<&Recovery>) -> Self {
        let first = recovery.map_or(1, Recovery::first_member);
        Self { member: first + index as u64, bootstrap: bootstrap.clone(), recovery: recovery.cloned() }
    }

    /// Returns the identity of a member that joins an existing group.
    pub(crate) fn later(member: u64, bootstrap: Bootstrap) -> Self {
        Self { member, bootstrap, recovery: None }
    }
}

/// Keys of the values that are stored in addition to the log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Key {
    Identity,
    Vote,
    Purged,
    Committed,
    Snapshot,
    /// The generation of the group that replaced this member's group.
    Superseded,
}

impl Key {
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
pub(crate) struct Disk {
    rocks: Rocks,
}

fn options() -> Options {
    let family = Family { name: FAMILY, compress: false, bloom: false, block_bytes: 4 << 10 };
    Options {
        families: vec![family],
        block_cache_bytes: 4 << 20,
        write_buffer_bytes: 8 << 20,
        max_open_files: 64,
        ..Options::default()
    }
}

fn entry_key(index: u64) -> [u8; 9] {
    let mut key = [ENTRY; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

/// The first key after all entries.
const AFTER_ENTRIES: [u8; 1] = [ENTRY + 1];

impl Disk {
    /// Opens the database in `dir`, creating it if necessary.
    pub(crate) fn open(dir: &Path) -> Result<Self, Error> {
        Self::open_with(dir, &options())
    }

    /// Like [`Disk::open`], but keeps unsynced writes in memory, so that a copy of the files simulates a
    /// power loss.
    #[cfg(test)]
    pub(super) fn open_before_a_power_cut(dir: &Path) -> Result<Self, Error> {
        Self::open_with(dir, &Options { holds_unsynced: true, ..options() })
    }

    fn open_with(dir: &Path, options: &Options) -> Result<Self, Error> {
        std::fs::create_dir_all(dir)
            .map_err(|error| Error::internal(format!("{}: {error}", dir.display())))?;
        Ok(Self { rocks: Rocks::open(dir, options).map_err(|error| rocks_error(&error))? })
    }

    /// Verifies a database that is not in use, without modifying it.
    ///
    /// # Errors
    /// `Corrupt` if the data is corrupt, or `Internal` if it cannot be read.
    pub(crate) fn check(dir: &Path) -> Result<(), Error> {
        let wrap = |error: tricord_rocks::Error| rocks_error(&error);
        tricord_rocks::verify_logs(dir).map_err(wrap)?;
        let disk = Self { rocks: Rocks::open_read_only(dir, &options()).map_err(wrap)? };
        disk.get::<Identity>(Key::Identity)?;
        let mut broken = None;
        let scanned: Result<(), tricord_rocks::Error> =
            disk.rocks.scan(FAMILY, &[], &[0xff], &mut |_, value| {
                broken = parse::<serde::de::IgnoredAny>(value).err();
                Ok(broken.is_none())
            });
        scanned.map_err(wrap)?;
        broken.map_or(Ok(()), Err)
    }

    /// Reads a single value.
    pub(crate) fn get<T: DeserializeOwned>(&self, key: Key) -> Result<Option<T>, Error> {
        let bytes = self.rocks.get(FAMILY, key.bytes()).map_err(|error| rocks_error(&error))?;
        bytes.map(|bytes| parse(&bytes)).transpose()
    }

    /// Writes a single value. If `sync` is set, the value is durable on return.
    pub(crate) fn put<T: Serialize>(&self, key: Key, value: &T, sync: bool) -> Result<(), Error> {
        let mut batch = self.rocks.batch();
        batch.put(FAMILY, key.bytes(), &print(value)?);
        self.rocks.write(batch, sync).map_err(|error| rocks_error(&error))
    }

    /// Replaces the whole content with `identity`, atomically and durably.
    pub(crate) fn reset(&self, identity: &Identity) -> Result<(), Error> {
        let mut batch = self.rocks.batch();
        batch.delete_range(FAMILY, &[0], &[0xff]);
        batch.put(FAMILY, Key::Identity.bytes(), &print(identity)?);
        self.rocks.write(batch, true).map_err(|error| rocks_error(&error))
    }

    /// Appends log entries, durably.
    pub(crate) fn append(&self, entries: &[(u64, Vec<u8>)]) -> Result<(), Error> {
        let mut batch = self.rocks.batch();
        for (index, entry) in entries {
            batch.put(FAMILY, &entry_key(*index), entry);
        }
        self.rocks.write(batch, true).map_err(|error| rocks_error(&error))
    }

    /// Durably removes the entries with an index of at least `from`.
    pub(crate) fn truncate(&self, from: u64) -> Result<(), Error> {
        let mut batch = self.rocks.batch();
        batch.delete_range(FAMILY, &entry_key(from), &AFTER_ENTRIES);
        self.rocks.write(batch, true).map_err(|error| rocks_error(&error))
    }

    /// Removes the entries up to and including `through` and records `last` as the last purged log ID,
    /// atomically and durably.
    pub(crate) fn purge<T: Serialize>(&self, through: u64, last: &T) -> Result<(), Error> {
        let mut batch = self.rocks.batch();
        batch.put(FAMILY, Key::Purged.bytes(), &print(last)?);
        batch.delete_range(FAMILY, &entry_key(0), &entry_key(through.saturating_add(1)));
        self.rocks.write(batch, true).map_err(|error| rocks_error(&error))
    }

    /// Returns the entries with indexes in `[from, to)`. Stops after the entry with which their total size
    /// reaches `max_bytes`.
    pub(crate) fn entries<T: DeserializeOwned>(
        &self,
        from: u64,
        to: u64,
        max_bytes: usize,
    ) -> Result<Vec<T>, Error> {
        let (mut entries, mut bytes, mut broken) = (Vec::new(), 0, None);
        let mut visit = |_: &[u8], value: &[u8]| {
            bytes += value.len();
            match parse(value) {
                Ok(entry) => entries.push(entry),
                Err(error) => broken = Some(error),
            }
            Ok(broken.is_none() && bytes < max_bytes)
        };
        let scanned: Result<(), tricord_rocks::Error> =
            self.rocks.scan(FAMILY, &entry_key(from), &entry_key(to), &mut visit);
        scanned.map_err(|error| rocks_error(&error))?;
        broken.map_or(Ok(entries), Err)
    }

    /// Returns the last entry, or `None` if the log is empty.
    pub(crate) fn last_entry<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        let wrap = |error: tricord_rocks::Error| rocks_error(&error);
        let mut cursor = self.rocks.cursor(FAMILY, &entry_key(0), &AFTER_ENTRIES).map_err(wrap)?;
        cursor.seek_back(&AFTER_ENTRIES);
        let last =
            cursor.item().filter(|(key, _)| key.first() == Some(&ENTRY)).map(|(_, value)| parse(value));
        cursor.status().map_err(wrap)?;
        last.transpose()
    }
}

fn print<T: Serialize>(value: &T) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(Error::internal)
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(bytes).map_err(|error| {
        Error::new(ErrorKind::Corrupt, format!("the metadata store holds what cannot be read: {error}"))
    })
}

fn rocks_error(error: &tricord_rocks::Error) -> Error {
    let kind = if error.is_corruption() { ErrorKind::Corrupt } else { ErrorKind::Internal };
    Error::new(kind, error.to_string())
}
