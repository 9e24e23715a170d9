//! A bounded disk cache of fixed-size chunks of objects, which survives restarts.
//!
//! Each chunk is one file. Files are not synced and have no checksum of their own, because every page is
//! verified after it is read. The replacement policy (S3-FIFO) keeps frequently read chunks, such as those of
//! indexes, during a large scan.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quick_cache::sync::Cache;
use quick_cache::{DefaultHashBuilder, Lifecycle, OptionsBuilder, Weighter};

use crate::Error;
use crate::disk_space::has_disk_space;

/// The unit of caching, and the smallest read from object storage. Up to about this size, the duration of a
/// request is dominated by its latency.
pub(super) const CHUNK_BYTES: u64 = if cfg!(test) { 1 << 10 } else { 512 << 10 };
/// The disk space that a file takes at least.
const MIN_FILE_BYTES: u64 = 4 << 10;
/// The share of the cache for chunks that were read more than once. The rest must hold the chunks that are
/// prefetched until they are read.
const HOT_SHARE: f64 = 0.75;

/// The ID of an object and the index of a chunk in it.
pub(super) type ChunkKey = (u64, u64);

/// The directory of the chunk files. It weighs cache entries by file size and deletes evicted files.
#[derive(Clone)]
struct ChunkDirectory(Arc<Path>);

impl ChunkDirectory {
    fn path(&self, (object, chunk): ChunkKey) -> PathBuf {
        self.0.join(format!("{object:016x}-{chunk}"))
    }

    fn remove(&self, key: ChunkKey) {
        // A file that remains is added to the cache again at the next start.
        let _ = std::fs::remove_file(self.path(key));
    }
}

fn parse_file_name(name: &str) -> Option<ChunkKey> {
    let (object, chunk) = name.split_once('-')?;
    Some((u64::from_str_radix(object, 16).ok()?, chunk.parse().ok()?))
}

impl Weighter<ChunkKey, u64> for ChunkDirectory {
    fn weight(&self, _: &ChunkKey, bytes: &u64) -> u64 {
        MIN_FILE_BYTES.max(*bytes)
    }
}

impl Lifecycle<ChunkKey, u64> for ChunkDirectory {
    /// The evicted chunks, which are deleted after the cache's lock is released.
    type RequestState = Vec<ChunkKey>;

    fn begin_request(&self) -> Vec<ChunkKey> {
        Vec::new()
    }

    fn on_evict(&self, evicted: &mut Vec<ChunkKey>, key: ChunkKey, _: u64) {
        evicted.push(key);
    }

    fn end_request(&self, evicted: Vec<ChunkKey>) {
        evicted.into_iter().for_each(|key| self.remove(key));
    }
}

/// The cached chunks and their sizes.
pub(crate) struct ChunkCache {
    directory: ChunkDirectory,
    index: Cache<ChunkKey, u64, ChunkDirectory, DefaultHashBuilder, ChunkDirectory>,
}

impl ChunkCache {
    /// Opens or creates the cache in `dir`, and evicts the files that exceed its capacity.
    pub(super) fn open(dir: &Path, capacity_bytes: u64) -> Result<Self, Error> {
        let options = OptionsBuilder::new()
            .shards(1)
            .weight_capacity(capacity_bytes)
            .estimated_items_capacity((capacity_bytes / CHUNK_BYTES.max(MIN_FILE_BYTES)) as usize + 1)
            .hot_allocation(HOT_SHARE)
            .build()
            .map_err(|error| Error::Invalid(format!("invalid size of the cold storage cache: {error}")))?;

        let directory = ChunkDirectory(dir.into());
        let index =
            Cache::with_options(options, directory.clone(), DefaultHashBuilder::default(), directory.clone());

        let files = std::fs::create_dir_all(dir).and_then(|()| std::fs::read_dir(dir));
        for file in files.map_err(|error| Error::io("list", dir, &error))?.flatten() {
            if let (Some(key), Ok(metadata)) =
                (file.file_name().to_str().and_then(parse_file_name), file.metadata())
            {
                index.insert(key, metadata.len());
            }
        }
        Ok(Self { directory, index })
    }

    pub(super) fn contains(&self, key: ChunkKey) -> bool {
        self.index.contains_key(&key)
    }

    /// Fills `out` with the bytes of a chunk from `offset`. Returns `false` if they are not cached.
    pub(super) fn read(&self, key: ChunkKey, offset: u64, out: &mut [u8]) -> bool {
        if self.index.get(&key).is_none() {
            return false;
        }
        let result = File::open(self.directory.path(key)).and_then(|file| file.read_exact_at(out, offset));
        result.inspect_err(|_| self.remove(key)).is_ok()
    }

    /// Stores a chunk, unless the disk is almost full.
    pub(super) fn insert(&self, key: ChunkKey, bytes: &[u8]) {
        if self.contains(key) || !has_disk_space(&self.directory.0, bytes.len()) {
            return;
        }
        // A concurrent request may write the same bytes. The file is not truncated, so that it stays readable.
        let file = File::options().create(true).write(true).truncate(false).open(self.directory.path(key));
        match file.and_then(|file| file.write_all_at(bytes, 0)) {
            Ok(()) if self.contains(key) => {}
            Ok(()) => self.index.insert(key, bytes.len() as u64),
            Err(_) => self.directory.remove(key),
        }
    }

    pub(super) fn remove(&self, key: ChunkKey) {
        self.index.remove(&key);
        self.directory.remove(key);
    }

    /// Removes the chunks of the objects that `is_live` rejects.
    pub(crate) fn retain_objects(&self, is_live: &dyn Fn(u64) -> bool) {
        let dead: Vec<ChunkKey> =
            self.index.iter().map(|(key, _)| key).filter(|key| !is_live(key.0)).collect();
        dead.into_iter().for_each(|key| self.remove(key));
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.index.weight()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stays_within_its_capacity_and_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let file_count = || std::fs::read_dir(dir.path()).unwrap().count();
        let cache = ChunkCache::open(dir.path(), 20 * MIN_FILE_BYTES).unwrap();
        (0..100).for_each(|chunk| cache.insert((7, chunk), &[chunk as u8; 100]));
        assert_eq!((file_count(), cache.bytes()), (20, 20 * MIN_FILE_BYTES));
        let (reopened, mut out) = (ChunkCache::open(dir.path(), 20 * MIN_FILE_BYTES).unwrap(), [0; 2]);
        assert!(reopened.read((7, 99), 98, &mut out) && out == [99; 2]);
        assert!(!reopened.read((7, 99), 99, &mut out), "the file is too short");
        assert!(!reopened.contains((7, 99)) && file_count() == 19);
        ChunkCache::open(dir.path(), 8 * MIN_FILE_BYTES).unwrap().retain_objects(&|object| object != 7);
        assert_eq!(file_count(), 0);
    }
}
