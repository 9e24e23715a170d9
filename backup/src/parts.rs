//! Writes and reads the part files of a backup. Each holds one chunk of a shard and is shared by all backups
//! that contain that chunk.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex, mpsc};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;
use tricord_object_storage::{CHUNK_BYTES, StorageLocation};
use tricord_runtime::ByteThrottle;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::chunker::{ColdFileItem, SnapshotChunker, StreamChunk};
use crate::manifest::{PartEncoding, PartFile, ShardBackup, part_name, part_prefix};
use crate::progress::ProgressCounters;

/// Maximum number of concurrent shard transfers or file verifications. Each needs a few MiB of memory.
pub(crate) const MAX_CONCURRENT_TRANSFERS: usize = 4;
/// Maximum number of attempts to transfer a shard. Retries let a transfer survive a change of the shard's
/// replicas.
pub(crate) const MAX_ATTEMPTS: usize = 20;
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(500);
const READ_AHEAD_CHUNKS: usize = 4;
/// Interval of empty chunks while a read is retried. A data node aborts a restore after a minute without a
/// chunk.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The zstd level. Data blocks are already compressed, but keys and labels are not.
const ZSTD_LEVEL: i32 = 1;

fn sha256(data: &[u8]) -> String {
    format!("{:x}", Sha256::digest(data))
}

/// Writes the part files of a new backup, deduplicating them against the existing files of the location.
pub(crate) struct PartWriter {
    location: StorageLocation,
    /// The directory of the new backup.
    backup_name: String,
    /// Files by the SHA-256 of their uncompressed content.
    files_by_hash: Mutex<HashMap<String, PartFile>>,
    /// The files of earlier backups that hold a cold storage file, by the name of that file.
    cold_files: HashMap<String, PartFile>,
    /// The number for the next file name.
    next_number: AtomicU64,
}

impl PartWriter {
    /// Creates a writer for the backup `backup_name`. The files in `reusable` must exist until the backup is
    /// finished.
    pub(crate) fn new(
        location: StorageLocation,
        backup_name: String,
        reusable: HashMap<String, PartFile>,
    ) -> Self {
        let cold_files =
            reusable.values().filter_map(|file| Some((file.cold_file.clone()?, file.clone()))).collect();
        Self {
            location,
            backup_name,
            files_by_hash: Mutex::new(reusable),
            cold_files,
            next_number: AtomicU64::new(0),
        }
    }

    /// Returns the hashes of the names of a shard's cold storage files that need not be copied again.
    pub(crate) fn known_cold_files(&self, shard: u32) -> Vec<u64> {
        let of_shard = self.cold_files.iter().filter(|(_, file)| file.name.contains(&part_prefix(shard)));
        of_shard.map(|(name, _)| xxh3_64(name.as_bytes())).collect()
    }

    /// Returns the file that contains `data`, writing it if no such file exists.
    async fn get_or_write(
        &self,
        shard: u32,
        data: Vec<u8>,
        cold_file: Option<ColdFileItem>,
    ) -> Result<PartFile> {
        let (sha256, data) = spawn_blocking(move || (sha256(&data), data)).await?;
        if let Some(file) = self.files_by_hash.lock().await.get(&sha256) {
            return Ok(file.clone());
        }
        let length = data.len() as u64;
        let compressed = Bytes::from(spawn_blocking(move || zstd::bulk::compress(&data, ZSTD_LEVEL)).await??);
        // All shards share one counter, so that a transfer that restarts from another node never reuses a
        // file name.
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let name = format!("{}/{}", self.backup_name, part_name(shard, number));
        let file = PartFile {
            name,
            bytes: compressed.len() as u64,
            cold_file: cold_file.map(|item| item.name),
            content: PartEncoding::Compressed { sha256: sha256.clone(), length },
        };
        self.location.write(&file.name, compressed).await?;
        self.files_by_hash.lock().await.insert(sha256, file.clone());
        Ok(file)
    }
}

/// Splits the snapshot stream of one shard into part files.
pub(crate) struct ShardWriter<'a> {
    part_writer: &'a PartWriter,
    shard: u32,
    chunker: SnapshotChunker,
    leading_files: Vec<PartFile>,
    other_files: Vec<PartFile>,
    /// The cold storage files that the data node could not read and that no earlier backup has.
    pub(crate) missing_cold_files: Vec<String>,
}

impl<'a> ShardWriter<'a> {
    /// Creates a writer whose files hold up to `part_bytes` of uncompressed data.
    pub(crate) fn new(part_writer: &'a PartWriter, shard: u32, part_bytes: usize) -> Self {
        Self {
            part_writer,
            shard,
            chunker: SnapshotChunker::new(part_bytes),
            leading_files: Vec::new(),
            other_files: Vec::new(),
            missing_cold_files: Vec::new(),
        }
    }

    pub(crate) async fn write(&mut self, data: &[u8]) -> Result<()> {
        let chunks = self.chunker.push(data)?;
        self.write_chunks(chunks).await
    }

    async fn write_chunks(&mut self, chunks: Vec<StreamChunk>) -> Result<()> {
        for StreamChunk { data, is_first, cold_file } in chunks {
            if let Some(ColdFileItem { name, is_omitted: true }) = &cold_file {
                match self.part_writer.cold_files.get(name) {
                    Some(earlier) => self.other_files.push(earlier.clone()),
                    None => self.missing_cold_files.push(name.clone()),
                }
                continue;
            }

            let file = self.part_writer.get_or_write(self.shard, data, cold_file).await?;
            if is_first { self.leading_files.push(file) } else { self.other_files.push(file) }
        }
        Ok(())
    }

    /// Writes the remaining data and returns the files in stream order.
    pub(crate) async fn finish(mut self) -> Result<Vec<PartFile>> {
        let last = std::mem::replace(&mut self.chunker, SnapshotChunker::new(0)).finish()?;
        self.write_chunks(last).await?;
        let mut files = self.leading_files;
        files.append(&mut self.other_files);
        Ok(files)
    }
}

/// Reads a part file and passes its uncompressed data to `on_data`, until `on_data` returns false. Fails if
/// the size or the checksum differs from the manifest.
async fn read_part<F: Future<Output = bool>>(
    location: &StorageLocation,
    part: &PartFile,
    mut on_data: impl FnMut(Bytes) -> F,
) -> Result<()> {
    let display_name = location.display_file(&part.name);
    let expected_bytes = part.bytes;
    let not_found = || format!("cannot read {display_name}: file not found");
    match &part.content {
        PartEncoding::Compressed { sha256: expected_hash, length } => {
            let compressed = location.read_all(&part.name, expected_bytes).await?.with_context(not_found)?;
            let bytes = compressed.len() as u64;
            ensure!(
                bytes == expected_bytes,
                "{display_name} is corrupt: it has {bytes} bytes, expected {expected_bytes}"
            );
            let length = usize::try_from(*length)?;
            let decompress = move || {
                let data = zstd::bulk::decompress(&compressed, length).unwrap_or_default();
                (sha256(&data), data)
            };
            let (actual_hash, data) = spawn_blocking(decompress).await?;
            ensure!(actual_hash == *expected_hash, "{display_name} is corrupt: checksum mismatch");
            let mut remaining = Bytes::from(data);
            while !remaining.is_empty() {
                let chunk = remaining.split_to(remaining.len().min(CHUNK_BYTES));
                if !on_data(chunk).await {
                    return Ok(());
                }
            }
        }
        PartEncoding::Uncompressed { xxh3_128 } => {
            let mut content = location.read(&part.name).await?.with_context(not_found)?;
            let (mut hash, mut bytes) = (Xxh3::new(), 0_u64);
            while let Some(data) = content.try_next().await? {
                bytes += data.len() as u64;
                ensure!(
                    bytes <= expected_bytes,
                    "{display_name} is corrupt: it is larger than the manifest specifies"
                );
                hash.update(&data);
                if !on_data(data).await {
                    return Ok(());
                }
            }
            if bytes != expected_bytes {
                bail!("{display_name} is corrupt: it has {bytes} bytes, expected {expected_bytes}");
            }
            let actual_hash = format!("{:032x}", hash.digest128());
            ensure!(actual_hash == *xxh3_128, "{display_name} is corrupt: checksum mismatch");
        }
    }
    Ok(())
}

/// Reads a part file only to verify its size and checksum.
pub(crate) async fn verify_part(
    location: &StorageLocation,
    part: &PartFile,
    progress: &ProgressCounters,
) -> Result<()> {
    read_part(location, part, |data| {
        progress.add_bytes(data.len());
        std::future::ready(true)
    })
    .await
}

/// Streams a shard to a data node, with `header` in the first chunk. The final chunk is sent only after all
/// files have passed verification. If a file fails verification, the returned task yields the error.
pub(crate) fn stream_shard(
    location: StorageLocation,
    copy: ShardBackup,
    header: pb::SnapshotHeader,
    throttle: Arc<ByteThrottle>,
    progress: Arc<ProgressCounters>,
) -> (ResponseStream<pb::SnapshotChunk>, JoinHandle<Result<()>>) {
    let (sender, receiver) = mpsc::channel(READ_AHEAD_CHUNKS);
    let read_task = tokio::spawn(async move {
        let mut result = Ok(());
        for part in &copy.files {
            result = read_part(&location, part, |data| {
                let (sender, throttle, progress) = (&sender, &throttle, &progress);
                async move {
                    tokio::time::sleep(throttle.reserve(Instant::now(), data.len())).await;
                    progress.add_bytes(data.len());
                    let crc = crc32c::crc32c(&data);
                    let chunk = pb::SnapshotChunk { header: None, data, crc, last: false };
                    sender.send(Ok(chunk)).await.is_ok()
                }
            })
            .await;
            if result.is_err() || sender.is_closed() {
                break;
            }
        }
        let last = match &result {
            Ok(()) => Ok(pb::SnapshotChunk { last: true, ..Default::default() }),
            Err(error) => Err(Error::new(ErrorKind::Corrupt, format!("{error:#}"))),
        };
        // If the node has closed the stream, its response reports the reason.
        let _ = sender.send(last).await;
        result
    });
    (with_keepalive(header, receiver), read_task)
}

/// Streams the chunks of `receiver`, with empty chunks during pauses and with `header` in the first chunk.
fn with_keepalive(
    header: pb::SnapshotHeader,
    receiver: mpsc::Receiver<Result<pb::SnapshotChunk, Error>>,
) -> ResponseStream<pb::SnapshotChunk> {
    let chunks = futures::stream::unfold((Some(header), receiver), |(header, mut receiver)| async move {
        let received = timeout(KEEPALIVE_INTERVAL, receiver.recv()).await;
        let chunk = received.unwrap_or_else(|_| Some(Ok(pb::SnapshotChunk::default())))?;
        Some((chunk.map(|chunk| pb::SnapshotChunk { header, ..chunk }), (None, receiver)))
    });
    chunks.fuse().boxed()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// Returns a stream with one data item of a window.
    fn stream(window: u8, value: &[u8]) -> Vec<u8> {
        let key = [0, 0, 0, 0, 0, 0, 0, 0, window, 0, 0, 0, 1, 1];
        [&[3, 14][..], &key, &[u8::try_from(value.len()).unwrap()], value].concat()
    }

    async fn write(part_writer: &PartWriter, shard: u32, data: &[u8]) -> Vec<PartFile> {
        let mut writer = ShardWriter::new(part_writer, shard, 1 << 20);
        writer.write(data).await.unwrap();
        writer.finish().await.unwrap()
    }

    #[tokio::test]
    async fn reuses_existing_parts_and_detects_corruption() {
        let dir = tempfile::tempdir().unwrap();
        let location = StorageLocation::open(dir.path(), []).unwrap();
        let first = PartWriter::new(location.clone(), "first".to_owned(), HashMap::new());
        let old = write(&first, 3, &[stream(1, b"one"), stream(2, b"two")].concat()).await;
        assert_eq!(old.len(), 2);

        let reusable = first.files_by_hash.into_inner();
        let second = PartWriter::new(location.clone(), "second".to_owned(), reusable);
        let new = write(&second, 3, &[stream(1, b"one"), stream(2, b"three")].concat()).await;
        assert_eq!(new[0], old[0]);
        assert_eq!(new[1].name, "second/shard-00003-00000.part");
        assert_eq!(location.list_files("second").await.unwrap().len(), 1);

        let progress = ProgressCounters::default();
        for part in old.iter().chain(&new) {
            verify_part(&location, part, &progress).await.unwrap();
        }
        let path = dir.path().join(&new[1].name);
        let original = std::fs::read(&path).unwrap();
        for offset in 0..original.len() {
            let mut corrupted = original.clone();
            corrupted[offset] ^= 0x10;
            std::fs::write(&path, corrupted).unwrap();
            // zstd ignores one bit of the fifth byte.
            let result = verify_part(&location, &new[1], &progress).await;
            assert!(result.is_err() || offset == 4, "byte {offset}");
        }
        std::fs::remove_file(&path).unwrap();
        let error = format!("{:#}", verify_part(&location, &new[1], &progress).await.unwrap_err());
        assert!(error.contains("shard-00003-00000.part") && error.contains("file not found"), "{error}");
    }

    #[tokio::test]
    async fn verifies_uncompressed_legacy_parts() {
        let location = StorageLocation::open(Path::new(env!("CARGO_MANIFEST_DIR")), []).unwrap();
        let data = std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")).unwrap();
        let mut hash = Xxh3::new();
        hash.update(&data);
        let part_with_digest = |digest: u128| PartFile {
            cold_file: None,
            name: "Cargo.toml".to_owned(),
            bytes: data.len() as u64,
            content: PartEncoding::Uncompressed { xxh3_128: format!("{digest:032x}") },
        };
        let progress = ProgressCounters::default();
        verify_part(&location, &part_with_digest(hash.digest128()), &progress).await.unwrap();
        assert!(verify_part(&location, &part_with_digest(1), &progress).await.is_err());
    }
}
