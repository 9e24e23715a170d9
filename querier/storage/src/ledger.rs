//! The ledger: a second record, outside RocksDB and the WAL, of the data that a store must contain.
//!
//! If RocksDB's file list or its own WAL is truncated or outdated, RocksDB opens without some flushed data
//! and reports no error. A truncated Tricord WAL looks equally valid. To detect such losses, the ledger
//! records the end of the WAL and each shard's manifest entries, base and last committed entry.
//!
//! The ledger may be older than the store, but it never lists data that is not durable. It is updated before
//! the WAL is trimmed or data is removed from RocksDB.

mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use tricord_model::codec::{Reader, Writer};
use tricord_model::{Epoch, Seq, ShardId};

use crate::codecs::{compress_block, decompress_block};
use crate::keys::{self, GenerationId};
use crate::manifest::{ColdObject, ManifestEntry, StoredManifest};
use crate::signal::{RecordCounts, SIGNALS};
use crate::wal::WalEnd;
use crate::{Error, WalPosition, durable};
pub(crate) use writer::LedgerWriter;

/// File name, relative to the store directory.
pub(crate) const LEDGER_FILE: &str = "LEDGER";
const MAGIC: &[u8; 8] = b"TRCLDGR\x01";
/// Minimum number of record counts that are written per generation. The version of a ledger is its number of
/// counts minus one: version 2 added log records, and version 3 added profiles.
const MIN_WRITTEN_SIGNALS: usize = 3;
/// The layout of a cold generation, which its object follows. Flushed generations have 0, compacted ones 1.
const COLD_LAYOUT: u64 = 2;

/// The minimum state that a shard must have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShardLedger {
    /// The highest epoch that the shard has seen.
    pub(crate) epoch: Epoch,
    /// Lower bound for the WAL base in the shard's meta row.
    pub(crate) base: WalPosition,
    /// The shard's WAL or its base must reach at least this entry.
    pub(crate) last: Seq,
    /// The shard's generations, each with the start of its window.
    pub(crate) manifest: Vec<(i64, ManifestEntry)>,
}

/// The minimum state that a store must have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    pub(crate) wal_end: WalEnd,
    pub(crate) shards: BTreeMap<ShardId, ShardLedger>,
}

impl Ledger {
    /// Reads the ledger of a store. Returns `None` if the file does not exist.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the file is corrupt, [`Error::NewerFormat`] if a newer version wrote it, or
    /// [`Error::Io`] if the disk fails.
    pub(crate) fn read(dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join(LEDGER_FILE);
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::io("read", &path, &error)),
        };

        let corrupt = |reason: &str| Error::corrupt(format!("{} {reason}", path.display()));
        let (magic, rest) =
            bytes.split_first_chunk::<8>().ok_or_else(|| corrupt("has an invalid ledger header"))?;
        if magic[..7] == MAGIC[..7] && magic[7] > MAGIC[7] {
            return Err(Error::NewerFormat { found: magic[7].into(), supported: MAGIC[7].into() });
        }

        let (crc, body) = rest.split_first_chunk::<4>().ok_or_else(|| corrupt("is truncated"))?;
        if magic != MAGIC || crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return Err(corrupt("has a checksum mismatch"));
        }

        // `decompress_block` rejects a version outside this range.
        let version = body.first().map_or(1, |version| (*version).clamp(1, SIGNALS.len() as u8 - 1));
        Self::decode(&decompress_block(version, body, "ledger")?, usize::from(version) + 1).map(Some)
    }

    /// Writes the ledger durably and atomically. After a crash, the file holds either the old or the new
    /// ledger.
    ///
    /// # Errors
    /// [`Error::Io`] if the disk is full or fails.
    pub(crate) fn write(&self, dir: &Path) -> Result<(), Error> {
        let manifest = self.shards.values().flat_map(|shard_ledger| &shard_ledger.manifest);
        let signal_count = manifest
            .map(|(_, entry)| entry.records.used_signal_count())
            .fold(MIN_WRITTEN_SIGNALS, usize::max);
        let body = compress_block(signal_count as u8 - 1, &self.encode(signal_count))?;
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
        bytes.extend_from_slice(&body);
        durable::replace(dir, LEDGER_FILE, &bytes)
    }

    fn encode(&self, signal_count: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        let out = &mut Writer::new(&mut bytes);
        out.u64(self.wal_end.segment);
        out.u64(self.wal_end.len);

        out.u64(self.shards.len() as u64);
        for (shard, shard_ledger) in &self.shards {
            out.u64(u64::from(shard.0));
            out.u64(shard_ledger.epoch.0);
            out.u64(shard_ledger.base.seq.0);
            out.u64(shard_ledger.base.epoch.0);
            out.u64(shard_ledger.last.0);

            out.u64(shard_ledger.manifest.len() as u64);
            for (window_ms, entry) in &shard_ledger.manifest {
                out.bytes(&keys::generation(entry.generation(*window_ms)));
                out.u64(entry.through.0);
                entry.records.iter().take(signal_count).for_each(|count| out.u64(count));
                out.u64(u64::from(entry.window_count));
                out.u64(entry.deletes_applied_through.0);
                out.u64(entry.cold.map_or(u64::from(entry.is_compacted), |_| COLD_LAYOUT));
                entry.cold.inspect(|object| object.encode(out));
            }
        }
        bytes
    }

    fn decode(bytes: &[u8], signal_count: usize) -> Result<Self, Error> {
        let input = &mut Reader::new(bytes);
        let wal_end = WalEnd { segment: input.u64()?, len: input.u64()? };

        let mut shards = BTreeMap::new();
        for _ in 0..input.count(6)? {
            let shard = ShardId(input.u32()?);
            let epoch = Epoch(input.u64()?);
            let base = WalPosition { seq: Seq(input.u64()?), epoch: Epoch(input.u64()?) };
            let mut shard_ledger = ShardLedger { epoch, base, last: Seq(input.u64()?), manifest: Vec::new() };

            for _ in 0..input.count(7)? {
                let generation = keys::parse_generation(input.bytes()?)
                    .ok_or_else(|| Error::corrupt("ledger contains an invalid generation key"))?;
                let through = Seq(input.u64()?);
                let records = RecordCounts::read(input, signal_count)?;
                let window_count = u16::try_from(input.u32()?)
                    .map_err(|_| Error::corrupt("ledger contains an invalid window count"))?;
                let deletes_applied_through = Seq(input.u64()?);
                let layout = input.u64()?;
                let cold = (layout == COLD_LAYOUT).then(|| ColdObject::decode(input)).transpose()?;

                let GenerationId { class, number, .. } = generation;
                let entry = ManifestEntry {
                    class,
                    number,
                    through,
                    deletes_applied_through,
                    records,
                    window_count,
                    is_compacted: layout != 0,
                    cold,
                };
                shard_ledger.manifest.push((generation.window_ms, entry));
            }
            shards.insert(shard, shard_ledger);
        }
        Ok(Self { wal_end, shards })
    }

    /// Returns the key prefixes of all listed generations, sorted.
    pub(crate) fn generations(&self) -> BTreeSet<Vec<u8>> {
        let manifest = self.shards.values().flat_map(|shard_ledger| &shard_ledger.manifest);
        manifest.map(|(window_ms, entry)| entry.generation(*window_ms)).map(keys::generation).collect()
    }

    /// Returns whether the ledger lists this manifest entry, ignoring how far deletes have been applied.
    pub(crate) fn contains(&self, shard: ShardId, window_ms: i64, entry: &ManifestEntry) -> bool {
        let mut manifest =
            self.shards.get(&shard).into_iter().flat_map(|shard_ledger| &shard_ledger.manifest);
        manifest.any(|(start_ms, recorded)| {
            *start_ms == window_ms
                && ManifestEntry { deletes_applied_through: entry.deletes_applied_through, ..*recorded }
                    == *entry
        })
    }

    /// Returns the listed generations that are neither in `stored` nor compacted into a generation in
    /// `stored`.
    pub(crate) fn missing_generations(&self, stored: &StoredManifest) -> Vec<(ShardId, i64, ManifestEntry)> {
        let mut missing = Vec::new();
        for (shard, shard_ledger) in &self.shards {
            let is_missing =
                |(window_ms, entry): &&(i64, ManifestEntry)| !stored.contains(*shard, *window_ms, entry);
            let lost = shard_ledger.manifest.iter().filter(is_missing);
            missing.extend(lost.map(|(window_ms, entry)| (*shard, *window_ms, *entry)));
        }
        missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example_ledger() -> Ledger {
        let entry = |number| ManifestEntry {
            records: RecordCounts::new([100, 2, 3, 4]),
            window_count: 12,
            is_compacted: true,
            ..ManifestEntry::from_flush(GenerationId { class: 1, window_ms: 0, number }, Seq(9))
        };
        let base = WalPosition { seq: Seq(8), epoch: Epoch(3) };
        let manifest = vec![(-1_800_000, entry(1)), (0, entry(7))];
        let shard_ledger = ShardLedger { epoch: Epoch(4), base, last: Seq(11), manifest };
        let shards = BTreeMap::from([(ShardId(0), shard_ledger), (ShardId(9), ShardLedger::default())]);
        Ledger { wal_end: WalEnd { segment: 3, len: 4_711 }, shards }
    }

    #[test]
    fn ledger_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Ledger::read(dir.path()).unwrap(), None);
        for ledger in [Ledger::default(), example_ledger()] {
            ledger.write(dir.path()).unwrap();
            assert_eq!(Ledger::read(dir.path()).unwrap(), Some(ledger));
        }
    }

    #[test]
    fn ledger_without_profiles_keeps_version_2() {
        let (dir, mut ledger) = (tempfile::tempdir().unwrap(), example_ledger());
        for (profiles, version) in [(0, 2), (1, 3)] {
            for (_, entry) in &mut ledger.shards.get_mut(&ShardId(0)).unwrap().manifest {
                entry.records = RecordCounts::new([100, 0, 0, profiles]);
            }
            ledger.write(dir.path()).unwrap();
            assert_eq!(std::fs::read(dir.path().join(LEDGER_FILE)).unwrap()[MAGIC.len() + 4], version);
            assert_eq!(Ledger::read(dir.path()).unwrap().as_ref(), Some(&ledger));
        }
    }

    #[test]
    fn detects_bit_flips_and_truncation() {
        let dir = tempfile::tempdir().unwrap();
        example_ledger().write(dir.path()).unwrap();
        let path = dir.path().join(LEDGER_FILE);
        let original = std::fs::read(&path).unwrap();
        for offset in 0..original.len() {
            let mut bytes = original.clone();
            bytes[offset] ^= 1 << (offset % 8);
            std::fs::write(&path, &bytes).unwrap();
            assert!(Ledger::read(dir.path()).is_err(), "byte {offset}");
            std::fs::write(&path, &original[..offset]).unwrap();
            assert!(Ledger::read(dir.path()).is_err(), "truncated to {offset} bytes");
        }
    }
}
