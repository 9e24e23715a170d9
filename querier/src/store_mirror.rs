//! The data node's mirror of the configuration store, from which `tricord cluster recover` rebuilds the store.
//!
//! Each collection is one file of checksummed frames: a complete copy, followed by changes. When the changes
//! outgrow the copy, the file is replaced with a new copy from the metadata group. The cost is therefore
//! proportional to the changes, and no records stay in memory. `docs/internals/configuration-store.md`
//! describes the layout.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prost::Message;
use tricord_metadata_client::{ClusterHandle, RecordChange};
use tricord_routing::group_generation;
use tricord_runtime::{LogLimiter, Shutdown, blocking};
use tricord_wire::proto::datanode as pb;
use tricord_wire::proto::metadata::MirroredCollection;
use tricord_wire::{Error, ErrorKind};
use xxhash_rust::xxh3::xxh3_64;

const DIRECTORY: &str = "configuration";
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum interval between two updates of the mirror.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// A file is not replaced before this many bytes have been appended to it.
const MIN_APPEND_BYTES: usize = 1 << 20;

/// The background task that updates the mirror.
pub(crate) struct StoreMirror {
    cluster: ClusterHandle,
    node_dir: PathBuf,
    /// The newest known generation of the metadata group.
    generation: u64,
    /// The files that this process has written without errors, by collection. Any other file may end with a
    /// torn frame, so it is replaced instead of extended.
    files: HashMap<String, FileState>,
    /// The files have all changes up to this version of the shard map.
    pub(crate) mirrored_version: Arc<AtomicU64>,
}

struct FileState {
    revision: u64,
    /// The number of bytes that may be appended before the file is replaced.
    remaining_bytes: usize,
}

impl StoreMirror {
    /// Creates the task for a node that has followed the shard map up to `map_version`.
    pub(crate) fn new(cluster: ClusterHandle, node_dir: PathBuf, map_version: u64) -> Self {
        Self {
            cluster,
            node_dir,
            generation: group_generation(map_version),
            files: HashMap::new(),
            mirrored_version: Arc::default(),
        }
    }

    /// Updates the mirror after every change to the store, until shutdown. A single process has the store on
    /// the same disk, so it starts only when another node joins.
    pub(crate) async fn run(mut self, is_single_process: bool, shutdown: Shutdown) {
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = self.follow_changes(is_single_process) => {}
        }
    }

    async fn follow_changes(&mut self, is_single_process: bool) {
        if is_single_process && !self.node_dir.join(DIRECTORY).exists() {
            // Without files, the mirror has no outdated records.
            self.mirrored_version.store(u64::MAX, Ordering::Release);
            let mut maps = self.cluster.subscribe();
            if maps.wait_for(|map| map.nodes.len() > 1).await.is_err() {
                return;
            }
            self.mirrored_version.store(0, Ordering::Release);
        }

        let log_limiter = LogLimiter::new(LOG_INTERVAL);
        let mut changes = self.cluster.subscribe_store();
        changes.mark_changed();

        while changes.changed().await.is_ok() {
            if let Err(error) = self.update().await {
                changes.mark_changed();
                if let Some(suppressed) = log_limiter.should_log() {
                    tracing::warn!(%error, suppressed, "cannot update the mirror of the configuration store");
                }
            }
            tokio::time::sleep(UPDATE_INTERVAL).await;
        }
    }

    async fn update(&mut self) -> Result<(), Error> {
        let map_version = self.cluster.map().version;
        if map_version == 0 {
            return Ok(());
        }

        let listing = self.cluster.list_collections(LIST_TIMEOUT).await?;
        if listing.group_generation < self.generation {
            return Err(Error::new(ErrorKind::Unavailable, "a superseded metadata group has responded"));
        }
        if listing.group_generation > self.generation {
            self.generation = listing.group_generation;
            self.files.clear();
        }

        // The order of the hash map varies, so a collection that keeps failing does not block the others.
        for (name, revision) in listing.revisions {
            if self.files.get(&name).is_none_or(|file| file.revision != revision) {
                self.update_collection(name).await?;
            }
        }

        self.mirrored_version.store(map_version, Ordering::Release);
        Ok(())
    }

    async fn update_collection(&mut self, name: String) -> Result<(), Error> {
        let extendable = self.files.get(&name).filter(|file| file.remaining_bytes > 0);
        let since = extendable.map_or(0, |file| file.revision);
        let changes = self.cluster.read_records(&name, since, true).await?;

        let revision = changes.revision;
        let is_complete = changes.is_complete;
        let frame = MirroredCollection {
            name: name.clone(),
            group_generation: self.generation,
            revision,
            records: changes.records,
        };

        let previous = self.files.remove(&name);
        let node_dir = self.node_dir.clone();
        let bytes =
            blocking(move || write_frame(&node_dir, &frame, is_complete)).await.map_err(Error::internal)?;

        let remaining_bytes = match previous {
            Some(file) if !is_complete => file.remaining_bytes.saturating_sub(bytes),
            _ => bytes.max(MIN_APPEND_BYTES),
        };
        self.files.insert(name, FileState { revision, remaining_bytes });
        Ok(())
    }
}

fn file_path(node_dir: &Path, id: u64) -> PathBuf {
    node_dir.join(DIRECTORY).join(format!("{id:016x}"))
}

/// Durably replaces or extends a collection's file, and returns the size of the frame.
fn write_frame(node_dir: &Path, frame: &MirroredCollection, is_complete: bool) -> io::Result<usize> {
    let mut bytes = (frame.encoded_len() as u32).to_be_bytes().to_vec();
    frame.encode(&mut bytes).map_err(io::Error::other)?;
    let checksum = crc32c::crc32c(&bytes);
    bytes.extend(checksum.to_be_bytes());

    let path = file_path(node_dir, xxh3_64(frame.name.as_bytes()));
    if is_complete {
        fs::create_dir_all(node_dir.join(DIRECTORY))?;
        tricord_file_io::replace(&path, &bytes)?;
    } else {
        let mut file = File::options().append(true).open(path)?;
        file.write_all(&bytes)?;
        file.sync_data()?;
    }
    Ok(bytes.len())
}

/// Returns the first frame and the remaining bytes, or `None` if the frame is torn or corrupt.
fn split_frame(bytes: &[u8]) -> Option<(MirroredCollection, &[u8])> {
    let length = u32::from_be_bytes(*bytes.first_chunk::<4>()?) as usize;
    let (content, rest) = bytes.split_at_checked(4 + length)?;
    let (checksum, rest) = rest.split_first_chunk::<4>()?;
    if u32::from_be_bytes(*checksum) != crc32c::crc32c(content) {
        return None;
    }
    Some((MirroredCollection::decode(&content[4..]).ok()?, rest))
}

/// Returns a collection as of the last intact frame at the start of a file.
fn replay_frames(mut bytes: &[u8]) -> MirroredCollection {
    let mut collection = MirroredCollection::default();
    let mut values = BTreeMap::new();
    while let Some((frame, rest)) = split_frame(bytes) {
        collection = frame;
        values.extend(collection.records.drain(..).map(|record| (record.key, record.value)));
        bytes = rest;
    }

    values.retain(|_, value| value.is_some());
    collection.records = values.into_iter().map(|(key, value)| RecordChange { key, value }).collect();
    collection
}

/// Reads the collection with this ID, or lists the IDs if it is `None`.
pub(crate) fn read(node_dir: &Path, id: Option<u64>) -> Result<pb::ReadMirrorResponse, Error> {
    let mut response = pb::ReadMirrorResponse::default();
    let result = match id {
        Some(id) => fs::read(file_path(node_dir, id))
            .map(|bytes| response.collection = replay_frames(&bytes).encode_to_vec().into()),
        None => list_ids(node_dir).map(|ids| response.ids = ids),
    };

    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::internal(error)),
        _ => Ok(response),
    }
}

fn list_ids(node_dir: &Path) -> io::Result<Vec<u64>> {
    let mut ids = Vec::new();
    for entry in fs::read_dir(node_dir.join(DIRECTORY))? {
        ids.extend(u64::from_str_radix(&entry?.file_name().to_string_lossy(), 16).ok());
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(revision: u64, records: &[(&str, Option<&str>)]) -> MirroredCollection {
        let records = records
            .iter()
            .map(|&(key, value)| RecordChange { key: key.into(), value: value.map(Into::into) });
        MirroredCollection { name: "shop".into(), group_generation: 0, revision, records: records.collect() }
    }

    #[test]
    fn replays_changes_up_to_a_torn_or_corrupt_frame() {
        let dir = tempfile::tempdir().unwrap();
        assert!(read(dir.path(), None).unwrap().ids.is_empty());

        let first = frame(1, &[("a", Some("1")), ("b", Some("1"))]);
        write_frame(dir.path(), &first, true).unwrap();
        write_frame(dir.path(), &frame(2, &[("a", None), ("c", Some("2"))]), false).unwrap();

        let id = read(dir.path(), None).unwrap().ids[0];
        let mut bytes = fs::read(file_path(dir.path(), id)).unwrap();
        assert_eq!(replay_frames(&bytes), frame(2, &[("b", Some("1")), ("c", Some("2"))]));
        assert_eq!(replay_frames(&bytes[..bytes.len() - 1]), first);

        bytes[6] ^= 1;
        assert_eq!(replay_frames(&bytes), MirroredCollection::default());
    }
}
