//! Recovery from missing or corrupt level 0 SST files.
//!
//! RocksDB never drops such a file, and all reads of its column family fail while it is listed. The file is
//! therefore removed from RocksDB's file list before the database is opened.
//!
//! The contents of the file are lost, and keys that it deleted can reappear: removed data, and the manifest
//! entries of replaced generations. Every live generation in the file's key range is therefore read, and
//! fenced if it is incomplete. The file `UNLISTED` records this pending work. It is written before the file
//! list changes, and removed once the ledger has the outcome.

use std::collections::BTreeSet;
use std::path::Path;

use tricord_model::ShardId;
use tricord_model::codec::{Reader, Writer};
use tricord_rocks::CorruptSst;

use super::check;
use super::safe_open::{self, LOST_DIR};
use crate::keys::{self, GenerationId};
use crate::manifest::ManifestEntry;
use crate::store_core::StoreCore;
use crate::{Error, StoreConfig, durable};

/// File name, relative to the store directory.
const UNLISTED_FILE: &str = "UNLISTED";
const VERSION: u8 = 1;

/// Maximum amount of level 0 data that is read completely at each startup. This takes at most a second.
const MAX_VERIFIED_L0_BYTES: u64 = 128 << 20;
/// Maximum number of records that are read to verify suspect generations. This takes about 10 seconds.
pub(crate) const MAX_SCANNED_RECORDS: u64 = 500_000_000;

/// The first and last key of an SST file.
type KeyRange = (Vec<u8>, Vec<u8>);

/// The key ranges of the level 0 files that were dropped.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct LostFiles {
    /// Ranges of the `index` column family in which keys may be lost or may have reappeared.
    index: Vec<KeyRange>,
    /// The corresponding ranges of the `data` column family.
    data: Vec<KeyRange>,
    /// Names of files to unlist whose live data has already been fenced.
    already_fenced: BTreeSet<String>,
}

/// Returns whether the range may contain a key with this prefix.
fn overlaps((first, last): &KeyRange, prefix: &[u8]) -> bool {
    prefix <= last.as_slice() && keys::prefix_end(prefix) > *first
}

impl LostFiles {
    /// Removes missing and corrupt level 0 files from RocksDB's file list. The database must not be open.
    ///
    /// # Errors
    /// [`Error`] if the database cannot be opened or the disk fails.
    pub(crate) fn unlist(config: &StoreConfig, database: &Path) -> Result<Self, Error> {
        let mut lost = Self::read(&config.dir)?;
        let staging_dir = config.dir.join("staging").join("first-level");
        let corrupt_files = tricord_rocks::find_corrupt_level0_files(
            database,
            &safe_open::options(config, false),
            &[keys::INDEX, keys::DATA],
            &lost.already_fenced,
            MAX_VERIFIED_L0_BYTES,
            &staging_dir,
        )?;
        if corrupt_files.is_empty() {
            return Ok(lost);
        }

        for CorruptSst { name, family, first_key: first, last_key: last, .. } in &corrupt_files {
            safe_open::quarantine_file(&database.join(name), &config.dir.join(LOST_DIR));
            if lost.already_fenced.contains(name) {
                continue;
            }

            tracing::error!(
                file = name,
                family,
                "SST file is missing or corrupt; opening RocksDB without it and fencing the lost data"
            );
            let ranges = if *family == keys::INDEX { &mut lost.index } else { &mut lost.data };
            ranges.push((first.clone(), last.clone()));
        }

        lost.write(&config.dir)?;
        tricord_rocks::remove_from_manifest(database, &corrupt_files)?;
        Ok(lost)
    }

    /// Records files whose live data is already fenced, so that the next startup unlists them.
    pub(crate) fn record_already_fenced(config: &StoreConfig, names: BTreeSet<String>) -> Result<(), Error> {
        let mut lost = Self::read(&config.dir)?;
        lost.already_fenced.extend(names);
        lost.write(&config.dir)
    }

    /// Returns whether no key range needs verification.
    fn is_empty(&self) -> bool {
        self.index.is_empty() && self.data.is_empty()
    }

    /// Returns whether a manifest entry may be outdated, because a dropped file may have deleted or
    /// overwritten it.
    pub(crate) fn is_suspect(&self, manifest_key: &[u8]) -> bool {
        self.data
            .iter()
            .any(|(first, last)| first.as_slice() <= manifest_key && manifest_key <= last.as_slice())
    }

    /// Returns whether keys of a shard's generation may be lost or may have reappeared.
    pub(crate) fn overlaps_generation(&self, shard: ShardId, generation: GenerationId) -> bool {
        let prefix = keys::shard(generation, shard);
        self.index.iter().chain(&self.data).any(|range| overlaps(range, &prefix))
    }

    /// Returns whether a dropped file covers only part of the generation's keys in a column family.
    fn partly_overlaps(&self, shard: ShardId, generation: GenerationId) -> bool {
        let prefix = keys::shard(generation, shard);
        let end = keys::prefix_end(&prefix);
        let mut ranges = self.index.iter().chain(&self.data).filter(|range| overlaps(range, &prefix));
        ranges.any(|(first, last)| *first > prefix || *last < end)
    }

    fn read(dir: &Path) -> Result<Self, Error> {
        let path = dir.join(UNLISTED_FILE);
        match std::fs::read(&path) {
            Ok(bytes) => Ok(Self::decode(&bytes).unwrap_or_else(|| {
                tracing::error!(path = %path.display(), "list of dropped SST files is corrupt; verifying all windows");
                let all = || vec![(Vec::new(), keys::windows_end())];
                Self { index: all(), data: all(), already_fenced: BTreeSet::new() }
            })),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(Error::io("read", &path, &error)),
        }
    }

    fn write(&self, dir: &Path) -> Result<(), Error> {
        durable::replace(dir, UNLISTED_FILE, &self.encode())
    }

    /// Encodes a version byte, the CRC32C of the body, and the body.
    fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        let out = &mut Writer::new(&mut body);
        for ranges in [&self.index, &self.data] {
            out.u64(ranges.len() as u64);
            for (first, last) in ranges {
                out.bytes(first);
                out.bytes(last);
            }
        }
        out.u64(self.already_fenced.len() as u64);
        self.already_fenced.iter().for_each(|name| out.bytes(name.as_bytes()));
        [&[VERSION][..], &crc32c::crc32c(&body).to_le_bytes(), &body].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, rest) = bytes.split_first()?;
        let (crc, body) = rest.split_first_chunk::<4>()?;
        if *version != VERSION || crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return None;
        }
        let input = &mut Reader::new(body);
        let mut lost = Self::default();
        for ranges in [&mut lost.index, &mut lost.data] {
            for _ in 0..input.count(2).ok()? {
                ranges.push((input.bytes().ok()?.to_vec(), input.bytes().ok()?.to_vec()));
            }
        }
        for _ in 0..input.count(1).ok()? {
            lost.already_fenced.insert(String::from_utf8(input.bytes().ok()?.to_vec()).ok()?);
        }
        Some(lost)
    }
}

/// Returns whether a generation was lost with level 0 files. RocksDB's own flushes hold only deletions and
/// page descriptors, and span wide key ranges, so most data in a lost file's range is still intact. A generation
/// in that range is therefore verified by reading it. It counts as lost without being read if it has more local
/// records than `budget`, or if a dropped file covers only part of its keys.
pub(crate) fn is_generation_lost(
    core: &StoreCore,
    lost: &LostFiles,
    shard: ShardId,
    (window_ms, entry): (i64, ManifestEntry),
    budget: &mut u64,
) -> bool {
    let generation = entry.generation(window_ms);
    // A deleted manifest entry can reappear for a generation that was lost earlier.
    if !lost.overlaps_generation(shard, generation)
        && !lost.is_suspect(&keys::manifest_entry(generation, shard))
    {
        return false;
    }
    let remaining = budget.checked_sub(if entry.cold.is_some() { 0 } else { entry.records.total() });
    let Some(remaining) = remaining.filter(|_| !lost.partly_overlaps(shard, generation)) else { return true };
    *budget = remaining;
    !check::is_generation_intact(&core.rocks, core.config.window_ms, shard, (window_ms, entry))
}

/// Deletes the manifest entries of fenced generations, which the ledger still lists. The next start fences
/// only generations without a manifest entry.
pub(crate) fn remove_lost_manifest_entries(core: &StoreCore) -> Result<(), Error> {
    let mut batch = core.rocks.batch();
    for handle in core.shards.all() {
        for (window_ms, entry) in core.corruptions.lost_generations(handle.id) {
            batch.delete(keys::DATA, &keys::manifest_entry(entry.generation(window_ms), handle.id));
        }
    }
    if batch.is_empty() { Ok(()) } else { Ok(core.rocks.write(batch, true)?) }
}

/// Completes [`LostFiles::unlist`]. Call this after all lost data is fenced and the ledger is written.
pub(crate) fn finish_unlisting(core: &StoreCore, lost: &LostFiles) -> Result<(), Error> {
    if !lost.is_empty() {
        remove_lost_manifest_entries(core)?;
    }
    let path = core.config.dir.join(UNLISTED_FILE);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(Error::io("remove", &path, &error)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_corruption_makes_all_keys_suspect() {
        let dir = tempfile::tempdir().unwrap();
        let lost = LostFiles {
            index: vec![(vec![1], vec![2, 3])],
            data: vec![(vec![], vec![0]), (vec![7], vec![7])],
            already_fenced: BTreeSet::from(["000012.sst".to_owned()]),
        };
        assert_eq!(LostFiles::read(dir.path()).unwrap(), LostFiles::default());
        lost.write(dir.path()).unwrap();
        assert_eq!(LostFiles::read(dir.path()).unwrap(), lost);
        let original = std::fs::read(dir.path().join(UNLISTED_FILE)).unwrap();
        let generation = GenerationId { class: 3, window_ms: 0, number: 1 };
        for offset in 0..original.len() {
            let mut bytes = original.clone();
            bytes[offset] ^= 4;
            for bytes in [&bytes[..], &original[..offset]] {
                std::fs::write(dir.path().join(UNLISTED_FILE), bytes).unwrap();
                let decoded = LostFiles::read(dir.path()).unwrap();
                assert!(
                    decoded.overlaps_generation(ShardId(1), generation)
                        && decoded.is_suspect(&keys::manifest_entry(generation, ShardId(1))),
                    "at byte {offset}"
                );
            }
        }
    }
}
