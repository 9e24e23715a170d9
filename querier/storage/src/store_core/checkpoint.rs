//! Writes, reads and removes checkpoints, which limit the number of samples that are replayed after a crash.
//!
//! A checkpoint is a cache of a shard's metric memtables at one WAL position (see
//! [`crate::shard::checkpoint`]). The WAL remains the source of truth: checkpoints are not synced and never
//! allow trimming it. If a checkpoint is missing, corrupt or stale, its shard is replayed in full.

use std::cmp::Reverse;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tricord_model::ShardId;
use tricord_model::codec::Writer;
use xxhash_rust::xxh3::xxh3_64;

use crate::disk_space::has_disk_space;
use crate::error::Error;
use crate::shard::handle::ShardHandle;
use crate::shard::head_directory;
use crate::store_core::StoreCore;

/// The name of the checkpoint in a shard's head directory.
const CHECKPOINT_FILE: &str = "CHECKPOINT";
/// The start of a checkpoint. Its encoding follows the structures in memory, so other releases ignore it.
/// Increase the number when the encoding changes.
const HEADER: &[u8] = concat!("tricord checkpoint 1, release ", env!("CARGO_PKG_VERSION"), "\n").as_bytes();
/// A checkpoint may write this many bytes for each sample that it saves from replay. This limits the cost of
/// checkpoints to a few percent of the cost of ingesting those samples.
const MAX_BYTES_PER_SAMPLE: u64 = 32;

/// Checkpoints the shards with the most samples to replay, until the other shards together are within
/// `max_replay_samples`.
pub(crate) fn write_due(core: &StoreCore) -> Result<(), Error> {
    let _flush_guard = core.locks.flush();
    let handles = core.handles();
    let mut shards: Vec<_> =
        handles.iter().map(|handle| (handle.state.read().samples_to_replay(), handle)).collect();
    shards.sort_unstable_by_key(|(samples, _)| Reverse(*samples));
    let mut remaining: u64 = shards.iter().map(|(samples, _)| *samples).sum();
    for (samples, handle) in shards {
        if remaining <= core.config.max_replay_samples {
            break;
        }
        remaining -= samples;
        let bytes = handle.state.read().checkpoint_bytes() as u64;
        if bytes <= samples.saturating_mul(MAX_BYTES_PER_SAMPLE) {
            write(core, handle)?;
        }
    }
    Ok(())
}

/// Replaces a shard's checkpoint. Does nothing if the shard is fenced, its metrics are being flushed, it has
/// an uncommitted delete, or the disk is almost full. The caller holds the flush lock.
pub(crate) fn write(core: &StoreCore, handle: &ShardHandle) -> Result<(), Error> {
    PendingCheckpoint::encode(core, handle)?.map_or(Ok(()), |pending| pending.write(core))
}

/// An encoded checkpoint that is not on disk yet.
pub(crate) struct PendingCheckpoint {
    dir: PathBuf,
    bytes: Vec<u8>,
    /// The files to remove once the previous checkpoint is replaced.
    unused_files: Vec<PathBuf>,
}

impl PendingCheckpoint {
    /// Encodes a checkpoint while the shard is locked. Returns `None` if no checkpoint can be written now.
    pub(crate) fn encode(core: &StoreCore, handle: &ShardHandle) -> Result<Option<Self>, Error> {
        let mut shard = handle.state.write();
        let estimated_bytes = shard.checkpoint_bytes();
        if !shard.can_checkpoint() || !has_disk_space(&core.config.dir, estimated_bytes) {
            return Ok(None);
        }
        let dir = head_directory(&core.config.dir, handle.id);
        let unused_files = list_unused_files(&dir, shard.scratch_paths())?;
        let mut bytes = Vec::with_capacity(HEADER.len() + estimated_bytes);
        bytes.extend_from_slice(HEADER);
        shard.encode_checkpoint(&mut Writer::new(&mut bytes));
        Ok(Some(Self { dir, bytes, unused_files }))
    }

    /// Replaces the previous checkpoint on disk. The shard need not be locked.
    pub(crate) fn write(self, core: &StoreCore) -> Result<(), Error> {
        let Self { dir, mut bytes, unused_files } = self;
        // After a power loss, the checkpoint must not contain entries that the WAL has lost.
        core.sync_wal()?;
        let hash = xxh3_64(&bytes);
        bytes.extend_from_slice(&hash.to_le_bytes());
        replace_file(&dir, &bytes).map_err(|error| Error::io("write a checkpoint in", &dir, &error))?;
        remove_files(&unused_files)
    }
}

fn replace_file(dir: &Path, bytes: &[u8]) -> io::Result<()> {
    let path = dir.join(CHECKPOINT_FILE);
    let staged = path.with_extension("new");
    std::fs::create_dir_all(dir)?;
    std::fs::write(&staged, bytes)?;
    // Renaming over an existing file would make ext4 write the new file to disk immediately.
    ignore_missing(std::fs::remove_file(&path))?;
    std::fs::rename(&staged, &path)
}

/// Returns the verified contents of the checkpoint in a shard's head directory, or `None` if there is none.
pub(crate) fn read(dir: &Path) -> Result<Option<Bytes>, Error> {
    let path = dir.join(CHECKPOINT_FILE);
    let file = ignore_missing(std::fs::read(&path)).map_err(|error| Error::io("read", &path, &error))?;
    let Some(file) = file.map(Bytes::from) else { return Ok(None) };
    let (contents, _) = file
        .split_last_chunk::<8>()
        .filter(|(contents, hash)| xxh3_64(contents) == u64::from_le_bytes(**hash))
        .ok_or_else(|| Error::corrupt(format!("{} has a checksum mismatch", path.display())))?;
    match contents.strip_prefix(HEADER) {
        Some(body) => Ok(Some(file.slice_ref(body))),
        None => Err(Error::Invalid(format!("{} was written by another release", path.display()))),
    }
}

/// Removes the checkpoints whose data is all flushed, together with their scratch files.
pub(crate) fn remove_expired(core: &StoreCore) -> Result<(), Error> {
    let _flush_guard = core.locks.flush();
    for handle in core.handles() {
        let mut shard = handle.state.write();
        if shard.expire_checkpoint() {
            let dir = head_directory(&core.config.dir, handle.id);
            let expired_files = list_files_except(&dir, &shard.scratch_paths())?;
            drop(shard);
            remove_files(&expired_files)?;
        }
    }
    Ok(())
}

/// Removes a shard's checkpoint and scratch files. The removal is durable, because the shard's WAL may later
/// reach the position of the checkpoint again, with different entries.
pub(crate) fn remove(core: &StoreCore, shard: ShardId) -> Result<(), Error> {
    let dir = head_directory(&core.config.dir, shard);
    remove_files(&list_files_except(&dir, &[])?)?;
    let synced = std::fs::File::open(&dir).and_then(|dir| dir.sync_all());
    ignore_missing(synced).map(drop).map_err(|error| Error::io("sync", &dir, &error))
}

/// Removes all files from a shard's head directory except for the checkpoint and `scratch_paths`. The shard
/// must not spill concurrently.
pub(crate) fn remove_unused_files(dir: &Path, scratch_paths: Vec<PathBuf>) -> Result<(), Error> {
    remove_files(&list_unused_files(dir, scratch_paths)?)
}

fn list_unused_files(dir: &Path, mut scratch_paths: Vec<PathBuf>) -> Result<Vec<PathBuf>, Error> {
    scratch_paths.push(dir.join(CHECKPOINT_FILE));
    list_files_except(dir, &scratch_paths)
}

/// Lists the files in `dir` that are not in `used`. If the shard can spill, the caller must hold its lock, or
/// the list could include a new scratch file.
fn list_files_except(dir: &Path, used: &[PathBuf]) -> Result<Vec<PathBuf>, Error> {
    let io_error = |error: io::Error| Error::io("list", dir, &error);
    let mut paths = Vec::new();
    for entry in ignore_missing(std::fs::read_dir(dir)).map_err(io_error)?.into_iter().flatten() {
        let path = entry.map_err(io_error)?.path();
        if !used.iter().any(|used| used.file_name() == path.file_name()) {
            paths.push(path);
        }
    }
    Ok(paths)
}

fn remove_files(paths: &[PathBuf]) -> Result<(), Error> {
    for path in paths {
        ignore_missing(std::fs::remove_file(path)).map_err(|error| Error::io("remove", path, &error))?;
    }
    Ok(())
}

fn ignore_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
