//! Sorted files of RocksDB's first level that are gone or damaged. RocksDB never lets go of one, and everything in its
//! family fails to be read as long as it is listed. So such files are taken out of RocksDB's list before it is opened.
//!
//! What was in them is lost, and what they had hidden may be seen again: removed data, and manifest entries of what was
//! replaced. So whatever counts of any shard between their first and their last keys is read, and fenced where it is
//! not whole. A file beside the manifest copy says that this is to be done, from before the list is changed until the
//! manifest copy has it.

use std::collections::BTreeSet;
use std::path::Path;

use tricord_model::ShardId;
use tricord_model::codec::{Reader as In, Writer as Out};
use tricord_rocks::Broken;

use super::check;
use super::guard::{self, LOST};
use crate::shard::ManifestEntry;
use crate::store_core::StoreCore;
use crate::window::keys::{self, Generation};
use crate::{Error, StoreConfig, durable};

/// The file in the store's directory.
const FILE: &str = "UNLISTED";
const VERSION: u8 = 1;

/// So much of the first level is read as a whole at each start, in a second or less.
const FIRST_LEVEL_BYTES: u64 = 128 << 20;
/// So many records are read at most to find out what is still there, which takes some ten seconds.
pub(crate) const MOST_READ: u64 = 500_000_000;

/// First and last key of a file.
type Range = (Vec<u8>, Vec<u8>);

/// What files of the first level have taken along.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct LostFiles {
    /// Where something of the family `index` may be lost, or seen again.
    index: Vec<Range>,
    /// The same for the family `data`.
    data: Vec<Range>,
    /// Names of files that are to be taken out of the list, and of which all that counted is fenced already.
    let_go: BTreeSet<String>,
}

/// Whether something with a prefix may lie in a range.
fn overlaps((first, last): &Range, prefix: &[u8]) -> bool {
    prefix <= last.as_slice() && keys::after(prefix) > *first
}

impl LostFiles {
    /// Takes files of the first level that are gone or damaged out of the list of a database that nobody has open.
    ///
    /// # Errors
    /// Where the database cannot be opened, or the disk fails.
    pub(crate) fn unlist(config: &StoreConfig, database: &Path) -> Result<Self, Error> {
        let mut lost = Self::read(&config.dir)?;
        let aside = config.dir.join("staging").join("first-level");
        let broken = tricord_rocks::broken_in_first_level(
            database,
            &guard::options(config, false),
            &[keys::INDEX, keys::DATA],
            &lost.let_go,
            FIRST_LEVEL_BYTES,
            &aside,
        )?;
        if broken.is_empty() {
            return Ok(lost);
        }
        for Broken { name, family, first, last, .. } in &broken {
            guard::keep_aside(&database.join(name), &config.dir.join(LOST));
            if lost.let_go.contains(name) {
                continue;
            }
            tracing::error!(
                file = name,
                family,
                "a sorted file is gone or damaged: RocksDB is opened without it, and what is lost with it is fenced"
            );
            let ranges = if *family == keys::INDEX { &mut lost.index } else { &mut lost.data };
            ranges.push((first.clone(), last.clone()));
        }
        lost.write(&config.dir)?;
        tricord_rocks::unlist(database, &broken)?;
        Ok(lost)
    }

    /// Notes files of which all that counted is fenced, so that they are taken out of the list with the next start.
    pub(crate) fn note_let_go(config: &StoreConfig, names: BTreeSet<String>) -> Result<(), Error> {
        let mut lost = Self::read(&config.dir)?;
        lost.let_go.extend(names);
        lost.write(&config.dir)
    }

    /// Whether nothing is to be fenced.
    fn is_empty(&self) -> bool {
        self.index.is_empty() && self.data.is_empty()
    }

    /// Whether a manifest entry may be one that was removed, or replace what it does not replace any more.
    pub(crate) fn doubts(&self, listed: &[u8]) -> bool {
        self.data.iter().any(|(first, last)| first.as_slice() <= listed && listed <= last.as_slice())
    }

    /// Whether something of a shard's generation may be lost, or seen again.
    pub(crate) fn touches(&self, shard: ShardId, of: Generation) -> bool {
        let prefix = keys::shard(of, shard);
        self.index.iter().chain(&self.data).any(|range| overlaps(range, &prefix))
    }

    /// Whether some of a shard's generation may be lost while the rest of the same family is there.
    fn cuts(&self, shard: ShardId, of: Generation) -> bool {
        let prefix = keys::shard(of, shard);
        let end = keys::after(&prefix);
        let mut ranges = self.index.iter().chain(&self.data).filter(|range| overlaps(range, &prefix));
        ranges.any(|(first, last)| *first > prefix || *last < end)
    }

    fn read(dir: &Path) -> Result<Self, Error> {
        let path = dir.join(FILE);
        match std::fs::read(&path) {
            Ok(bytes) => Ok(Self::decode(&bytes).unwrap_or_else(|| {
                tracing::error!(path = %path.display(), "it is damaged: all windows are looked at");
                let all = || vec![(Vec::new(), keys::windows_end())];
                Self { index: all(), data: all(), let_go: BTreeSet::new() }
            })),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(Error::io("read", &path, &error)),
        }
    }

    fn write(&self, dir: &Path) -> Result<(), Error> {
        durable::replace(dir, FILE, &self.encode())
    }

    /// A version, a checksum of the rest, and the rest.
    fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        let out = &mut Out::new(&mut body);
        for ranges in [&self.index, &self.data] {
            out.u64(ranges.len() as u64);
            for (first, last) in ranges {
                out.bytes(first);
                out.bytes(last);
            }
        }
        out.u64(self.let_go.len() as u64);
        self.let_go.iter().for_each(|name| out.bytes(name.as_bytes()));
        [&[VERSION][..], &crc32c::crc32c(&body).to_le_bytes(), &body].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, rest) = bytes.split_first()?;
        let (crc, body) = rest.split_first_chunk::<4>()?;
        if *version != VERSION || crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return None;
        }
        let input = &mut In::new(body);
        let mut lost = Self::default();
        for ranges in [&mut lost.index, &mut lost.data] {
            for _ in 0..input.count(2).ok()? {
                ranges.push((input.bytes().ok()?.to_vec(), input.bytes().ok()?.to_vec()));
            }
        }
        for _ in 0..input.count(1).ok()? {
            lost.let_go.insert(String::from_utf8(input.bytes().ok()?.to_vec()).ok()?);
        }
        Some(lost)
    }
}

/// Returns whether a generation was lost with level 0 files. RocksDB's own flushes hold only deletions and span wide key
/// ranges, so most data in a lost file's range is still intact. The generation is therefore verified by reading it, if its
/// record count fits the budget in `room`.
pub(crate) fn went_along(
    core: &StoreCore,
    lost: &LostFiles,
    shard: ShardId,
    (window_ms, listed): (i64, ManifestEntry),
    room: &mut u64,
) -> bool {
    let of = listed.generation(window_ms);
    // A deleted manifest entry can reappear for a generation that was lost earlier.
    if !lost.touches(shard, of) && !lost.doubts(&keys::manifest_entry(of, shard)) {
        return false;
    }
    let left = room.checked_sub(listed.records.total());
    let Some(left) = left.filter(|_| !lost.cuts(shard, of)) else { return true };
    *room = left;
    !check::is_whole(&core.rocks, core.config.window_ms, shard, (window_ms, listed))
}

/// Deletes the manifest entries of fenced generations, which the ledger still lists. The next start fences only generations
/// without a manifest entry.
pub(crate) fn remove_lost_manifest_entries(core: &StoreCore) -> Result<(), Error> {
    let mut batch = core.rocks.batch();
    for handle in core.shards.all() {
        for (window_ms, listed) in core.damages.lost_of(handle.id) {
            batch.delete(keys::DATA, &keys::manifest_entry(listed.generation(window_ms), handle.id));
        }
    }
    if batch.is_empty() { Ok(()) } else { Ok(core.rocks.write(batch, true)?) }
}

/// Completes [`LostFiles::unlist`]. Call this after all lost data is fenced and the ledger is written.
pub(crate) fn settle(core: &StoreCore, lost: &LostFiles) -> Result<(), Error> {
    if !lost.is_empty() {
        remove_lost_manifest_entries(core)?;
    }
    let path = core.config.dir.join(FILE);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(Error::io("remove", &path, &error)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_read_as_it_was_written_and_damage_fences_everything() {
        let dir = tempfile::tempdir().unwrap();
        let lost = LostFiles {
            index: vec![(vec![1], vec![2, 3])],
            data: vec![(vec![], vec![0]), (vec![7], vec![7])],
            let_go: BTreeSet::from(["000012.sst".to_owned()]),
        };
        assert_eq!(LostFiles::read(dir.path()).unwrap(), LostFiles::default());
        lost.write(dir.path()).unwrap();
        assert_eq!(LostFiles::read(dir.path()).unwrap(), lost);
        let whole = std::fs::read(dir.path().join(FILE)).unwrap();
        let of = Generation { class: 3, window_ms: 0, number: 1 };
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 4;
            for bytes in [&bytes[..], &whole[..at]] {
                std::fs::write(dir.path().join(FILE), bytes).unwrap();
                let read = LostFiles::read(dir.path()).unwrap();
                assert!(
                    read.touches(ShardId(1), of) && read.doubts(&keys::manifest_entry(of, ShardId(1))),
                    "at {at}"
                );
            }
        }
    }
}
