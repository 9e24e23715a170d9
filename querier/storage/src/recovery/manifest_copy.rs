//! The ledger: a second record, outside RocksDB and the WAL, of the data that a store must contain.
//!
//! If RocksDB's file list or its own WAL is truncated or outdated, RocksDB opens without some flushed data
//! and reports no error. A truncated Tricord WAL looks equally valid. To detect such losses, the ledger
//! records the end of the WAL and each shard's manifest entries, base and last committed entry.
//!
//! The ledger may be older than the store, but it never lists data that is not durable. It is updated before
//! the WAL is trimmed or data is removed from RocksDB.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use tricord_model::codec::{Reader as In, Writer as Out};
use tricord_model::{Epoch, Seq, ShardId};

use crate::block::{pack, unpack};
use crate::shard::ManifestEntry;
use crate::signal::Records;
use crate::window::keys::{self, Generation};
use crate::window::manifest::Manifest;
use crate::{Error, Position, durable};

/// File name, relative to the store directory.
pub(crate) const FILE: &str = "LEDGER";
const MAGIC: &[u8; 8] = b"TRCLDGR\x01";
/// Version 2 added the count of log records.
const VERSION: u8 = 2;
const WITHOUT_LOGS: u8 = 1;

/// The durable end of the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogEnd {
    /// Number of the last segment, or 0 if there was no WAL yet.
    pub(crate) segment: u64,
    /// Lower bound for the number of durable bytes in that segment.
    pub(crate) len: u64,
}

/// The minimum state that a shard must have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Account {
    /// The highest epoch that the shard has seen.
    pub(crate) epoch: Epoch,
    /// Lower bound for the WAL base in the shard's meta row.
    pub(crate) base: Position,
    /// The shard's WAL or its base must reach at least this entry.
    pub(crate) last: Seq,
    /// The shard's generations, each with the start of its window.
    pub(crate) manifest: Vec<(i64, ManifestEntry)>,
}

/// The minimum state that a store must have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ManifestCopy {
    pub(crate) log_end: LogEnd,
    pub(crate) shards: BTreeMap<ShardId, Account>,
}

impl ManifestCopy {
    /// Reads the ledger of a store. Returns `None` if the file does not exist.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the file is corrupt, [`Error::NewerFormat`] if a newer version wrote it, or
    /// [`Error::Io`] if the disk fails.
    pub(crate) fn read(dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join(FILE);
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::io("read", &path, &error)),
        };
        let damaged = |why: &str| Error::corrupt(format!("{} {why}", path.display()));
        let (magic, rest) =
            bytes.split_first_chunk::<8>().ok_or_else(|| damaged("does not begin like a manifest copy"))?;
        if magic[..7] == MAGIC[..7] && magic[7] > MAGIC[7] {
            return Err(Error::NewerFormat { found: magic[7].into(), known: MAGIC[7].into() });
        }
        let (crc, body) = rest.split_first_chunk::<4>().ok_or_else(|| damaged("is cut off"))?;
        if magic != MAGIC || crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return Err(damaged("does not match its checksum"));
        }
        let (version, signals) =
            if body.first() == Some(&WITHOUT_LOGS) { (WITHOUT_LOGS, 2) } else { (VERSION, 3) };
        Self::decode(&unpack(version, body, "manifest copy")?, signals).map(Some)
    }

    /// Writes the ledger durably and atomically. After a crash, the file holds either the old or the new
    /// ledger.
    ///
    /// # Errors
    /// [`Error::Io`] if the disk is full or fails.
    pub(crate) fn write(&self, dir: &Path) -> Result<(), Error> {
        let body = pack(VERSION, &self.encode())?;
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
        bytes.extend_from_slice(&body);
        durable::replace(dir, FILE, &bytes)
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let out = &mut Out::new(&mut bytes);
        out.u64(self.log_end.segment);
        out.u64(self.log_end.len);
        out.u64(self.shards.len() as u64);
        for (shard, account) in &self.shards {
            out.u64(u64::from(shard.0));
            out.u64(account.epoch.0);
            out.u64(account.base.seq.0);
            out.u64(account.base.epoch.0);
            out.u64(account.last.0);
            out.u64(account.manifest.len() as u64);
            for (window_ms, listed) in &account.manifest {
                out.bytes(&keys::generation(listed.generation(*window_ms)));
                out.u64(listed.through.0);
                listed.records.iter().for_each(|count| out.u64(count));
                out.u64(u64::from(listed.windows));
                out.u64(listed.deleted.0);
                out.u64(u64::from(listed.is_merged));
            }
        }
        bytes
    }

    fn decode(bytes: &[u8], signals: usize) -> Result<Self, Error> {
        let input = &mut In::new(bytes);
        let log_end = LogEnd { segment: input.u64()?, len: input.u64()? };
        let mut shards = BTreeMap::new();
        for _ in 0..input.count(6)? {
            let shard = ShardId(input.u32()?);
            let epoch = Epoch(input.u64()?);
            let base = Position { seq: Seq(input.u64()?), epoch: Epoch(input.u64()?) };
            let mut account = Account { epoch, base, last: Seq(input.u64()?), manifest: Vec::new() };
            for _ in 0..input.count(7)? {
                let of = keys::parse_generation(input.bytes()?)
                    .ok_or_else(|| Error::corrupt("the manifest copy names an impossible window"))?;
                let through = Seq(input.u64()?);
                let records = Records::read(input, signals)?;
                let windows = u16::try_from(input.u32()?)
                    .map_err(|_| Error::corrupt("the manifest copy names an impossible window"))?;
                let (deleted, is_merged) = (Seq(input.u64()?), input.u64()? != 0);
                let Generation { class, number, .. } = of;
                let listed = ManifestEntry { class, number, through, deleted, records, windows, is_merged };
                account.manifest.push((of.window_ms, listed));
            }
            shards.insert(shard, account);
        }
        Ok(Self { log_end, shards })
    }

    /// Returns the key prefixes of all listed generations, sorted.
    pub(crate) fn generations(&self) -> BTreeSet<Vec<u8>> {
        let manifest = self.shards.values().flat_map(|account| &account.manifest);
        manifest.map(|(window_ms, listed)| listed.generation(*window_ms)).map(keys::generation).collect()
    }

    /// Returns whether the ledger lists this manifest entry, ignoring how far deletes have been applied.
    pub(crate) fn lists(&self, shard: ShardId, window_ms: i64, listed: &ManifestEntry) -> bool {
        let mut manifest = self.shards.get(&shard).into_iter().flat_map(|account| &account.manifest);
        manifest.any(|(start_ms, known)| {
            *start_ms == window_ms && ManifestEntry { deleted: listed.deleted, ..*known } == *listed
        })
    }

    /// Returns the listed generations that are neither in `stored` nor compacted into a generation in
    /// `stored`.
    pub(crate) fn missing(&self, found: &Manifest) -> Vec<(ShardId, i64, ManifestEntry)> {
        let mut missing = Vec::new();
        for (shard, account) in &self.shards {
            let lacks = |(window_ms, listed): &&(i64, ManifestEntry)| {
                !found.has(*shard, listed.generation(*window_ms))
            };
            let lost = account.manifest.iter().filter(lacks);
            missing.extend(lost.map(|(window_ms, listed)| (*shard, *window_ms, *listed)));
        }
        missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest_copy() -> ManifestCopy {
        let listed = |number| ManifestEntry {
            records: Records::new([100, 2, 3]),
            windows: 12,
            is_merged: true,
            ..ManifestEntry::written_out(Generation { class: 1, window_ms: 0, number }, Seq(9))
        };
        let base = Position { seq: Seq(8), epoch: Epoch(3) };
        let manifest = vec![(-1_800_000, listed(1)), (0, listed(7))];
        let account = Account { epoch: Epoch(4), base, last: Seq(11), manifest };
        let shards = BTreeMap::from([(ShardId(0), account), (ShardId(9), Account::default())]);
        ManifestCopy { log_end: LogEnd { segment: 3, len: 4_711 }, shards }
    }

    #[test]
    fn a_manifest_copy_is_read_as_it_was_written() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(ManifestCopy::read(dir.path()).unwrap(), None);
        for manifest_copy in [ManifestCopy::default(), manifest_copy()] {
            manifest_copy.write(dir.path()).unwrap();
            assert_eq!(ManifestCopy::read(dir.path()).unwrap(), Some(manifest_copy));
        }
    }

    #[test]
    fn any_flip_and_any_cut_is_found() {
        let dir = tempfile::tempdir().unwrap();
        manifest_copy().write(dir.path()).unwrap();
        let path = dir.path().join(FILE);
        let whole = std::fs::read(&path).unwrap();
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 1 << (at % 8);
            std::fs::write(&path, &bytes).unwrap();
            assert!(ManifestCopy::read(dir.path()).is_err(), "byte {at}");
            std::fs::write(&path, &whole[..at]).unwrap();
            assert!(ManifestCopy::read(dir.path()).is_err(), "cut at {at}");
        }
    }
}
