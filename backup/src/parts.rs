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
use tricord_runtime::Throttle;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};
use xxhash_rust::xxh3::Xxh3;

use crate::chunker::{Chunker, StreamChunk};
use crate::location::{BackupLocation, CHUNK_BYTES};
use crate::manifest::{Content, PartFile, ShardBackup, part_name};
use crate::progress::Progress;

/// Maximum number of concurrent shard transfers or file verifications. Each needs a few MiB of memory.
pub(crate) const MAX_CONCURRENT_TRANSFERS: usize = 4;
/// Maximum number of attempts to transfer a shard. Retries cover changes of its replicas.
pub(crate) const MAX_ATTEMPTS: usize = 20;
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(500);
const READ_AHEAD_CHUNKS: usize = 4;
/// Interval of empty chunks while a read is retried. A data node aborts a restore after a minute without a
/// chunk.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The zstd level. Data blocks are already compressed, but keys and labels are not.
const LEVEL: i32 = 1;

fn sha256(data: &[u8]) -> String {
    format!("{:x}", Sha256::digest(data))
}

/// Writes the part files of a new backup, deduplicating them against the existing files of the location.
pub(crate) struct Parts {
    location: BackupLocation,
    /// The directory of the new backup.
    name: String,
    /// Files by the SHA-256 of their uncompressed content.
    known: Mutex<HashMap<String, PartFile>>,
    /// The number for the next file name.
    number: AtomicU64,
}

impl Parts {
    /// Creates a writer for the backup `backup_name`. The files in `reusable` must exist until the backup is
    /// finished.
    pub(crate) fn new(location: BackupLocation, name: String, known: HashMap<String, PartFile>) -> Self {
        Self { location, name, known: Mutex::new(known), number: AtomicU64::new(0) }
    }

    /// Returns the file that contains `data`, writing it if no such file exists.
    async fn file(&self, shard: u32, data: Vec<u8>) -> Result<PartFile> {
        let (sha256, data) = spawn_blocking(move || (sha256(&data), data)).await?;
        if let Some(file) = self.known.lock().await.get(&sha256) {
            return Ok(file.clone());
        }
        let length = data.len() as u64;
        let packed = Bytes::from(spawn_blocking(move || zstd::bulk::compress(&data, LEVEL)).await??);
        // Numbers are unique within the backup, because a shard's transfer may restart from another node.
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        let name = format!("{}/{}", self.name, part_name(shard, number));
        let file = PartFile {
            name,
            bytes: packed.len() as u64,
            content: Content::Packed { sha256: sha256.clone(), length },
        };
        self.location.write(&file.name, packed).await?;
        self.known.lock().await.insert(sha256, file.clone());
        Ok(file)
    }
}

/// Splits the snapshot stream of one shard into part files.
pub(crate) struct ShardWriter<'a> {
    parts: &'a Parts,
    shard: u32,
    chunker: Chunker,
    first: Vec<PartFile>,
    others: Vec<PartFile>,
}

impl<'a> ShardWriter<'a> {
    /// Creates a writer whose files hold up to `part_bytes` of uncompressed data.
    pub(crate) fn new(parts: &'a Parts, shard: u32, part_bytes: usize) -> Self {
        Self { parts, shard, chunker: Chunker::new(part_bytes), first: Vec::new(), others: Vec::new() }
    }

    pub(crate) async fn write(&mut self, data: &[u8]) -> Result<()> {
        let pieces = self.chunker.push(data)?;
        self.keep(pieces).await
    }

    async fn keep(&mut self, pieces: Vec<StreamChunk>) -> Result<()> {
        for StreamChunk { data, is_first } in pieces {
            let file = self.parts.file(self.shard, data).await?;
            if is_first { self.first.push(file) } else { self.others.push(file) }
        }
        Ok(())
    }

    /// Writes the remaining data and returns the files in stream order.
    pub(crate) async fn finish(mut self) -> Result<Vec<PartFile>> {
        let last = std::mem::replace(&mut self.chunker, Chunker::new(0)).finish()?;
        self.keep(last).await?;
        let mut files = self.first;
        files.append(&mut self.others);
        Ok(files)
    }
}

/// Reads a part file and passes its uncompressed data to `on_data`, until `on_data` returns false. Fails if
/// the size or the checksum differs from the manifest.
async fn read_part<F: Future<Output = bool>>(
    location: &BackupLocation,
    part: &PartFile,
    mut take: impl FnMut(Bytes) -> F,
) -> Result<()> {
    let shown = location.shown_file(&part.name);
    let wanted = part.bytes;
    let gone = || format!("cannot read {shown}: it is not there");
    match &part.content {
        Content::Packed { sha256: written, length } => {
            let packed = location.read_all(&part.name, wanted).await?.with_context(gone)?;
            let bytes = packed.len() as u64;
            ensure!(bytes == wanted, "{shown} is damaged: it has {bytes} bytes, {wanted} were written");
            let length = usize::try_from(*length)?;
            let unpack = move || {
                let data = zstd::bulk::decompress(&packed, length).unwrap_or_default();
                (sha256(&data), data)
            };
            let (found, data) = spawn_blocking(unpack).await?;
            ensure!(found == *written, "{shown} is damaged: its checksum is not that of what was written");
            let mut left = Bytes::from(data);
            while !left.is_empty() {
                let chunk = left.split_to(left.len().min(CHUNK_BYTES));
                if !take(chunk).await {
                    return Ok(());
                }
            }
        }
        Content::Plain { xxh3_128 } => {
            let mut content = location.read(&part.name).await?.with_context(gone)?;
            let (mut hash, mut bytes) = (Xxh3::new(), 0_u64);
            while let Some(data) = content.try_next().await? {
                bytes += data.len() as u64;
                ensure!(bytes <= wanted, "{shown} is damaged: it is longer than it was written");
                hash.update(&data);
                if !take(data).await {
                    return Ok(());
                }
            }
            if bytes != wanted {
                bail!("{shown} is damaged: it has {bytes} bytes, {wanted} were written");
            }
            let found = format!("{:032x}", hash.digest128());
            ensure!(found == *xxh3_128, "{shown} is damaged: its checksum is not that of what was written");
        }
    }
    Ok(())
}

/// Reads a part file only to verify its size and checksum.
pub(crate) async fn verify(location: &BackupLocation, part: &PartFile, progress: &Progress) -> Result<()> {
    read_part(location, part, |data| {
        progress.add_bytes(data.len());
        std::future::ready(true)
    })
    .await
}

/// Streams a shard to a data node, with `header` in the first chunk. The final chunk is sent only after all
/// files have passed verification. Otherwise the returned task yields the error.
pub(crate) fn read(
    location: BackupLocation,
    copy: ShardBackup,
    header: pb::SnapshotHeader,
    throttle: Arc<Throttle>,
    progress: Arc<Progress>,
) -> (ResponseStream<pb::SnapshotChunk>, JoinHandle<Result<()>>) {
    let (sender, receiver) = mpsc::channel(READ_AHEAD_CHUNKS);
    let reading = tokio::spawn(async move {
        let mut sent = Ok(());
        for part in &copy.files {
            sent = read_part(&location, part, |data| {
                let (sender, throttle, progress) = (&sender, &throttle, &progress);
                async move {
                    tokio::time::sleep(throttle.take(Instant::now(), data.len())).await;
                    progress.add_bytes(data.len());
                    let crc = crc32c::crc32c(&data);
                    let chunk = pb::SnapshotChunk { header: None, data, crc, last: false };
                    sender.send(Ok(chunk)).await.is_ok()
                }
            })
            .await;
            if sent.is_err() || sender.is_closed() {
                break;
            }
        }
        let last = match &sent {
            Ok(()) => Ok(pb::SnapshotChunk { last: true, ..Default::default() }),
            Err(error) => Err(Error::new(ErrorKind::Corrupt, format!("{error:#}"))),
        };
        // If the node has closed the stream, its response reports the reason.
        let _ = sender.send(last).await;
        sent
    });
    (with_keepalive(header, receiver), reading)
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

    async fn write(parts: &Parts, shard: u32, data: &[u8]) -> Vec<PartFile> {
        let mut writer = ShardWriter::new(parts, shard, 1 << 20);
        writer.write(data).await.unwrap();
        writer.finish().await.unwrap()
    }

    #[tokio::test]
    async fn what_is_there_is_not_written_again_and_damage_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let location = BackupLocation::open(dir.path(), []).unwrap();
        let first = Parts::new(location.clone(), "first".to_owned(), HashMap::new());
        let old = write(&first, 3, &[stream(1, b"one"), stream(2, b"two")].concat()).await;
        assert_eq!(old.len(), 2);

        let known = first.known.into_inner();
        let second = Parts::new(location.clone(), "second".to_owned(), known);
        let new = write(&second, 3, &[stream(1, b"one"), stream(2, b"three")].concat()).await;
        assert_eq!(new[0], old[0]);
        assert_eq!(new[1].name, "second/shard-00003-00000.part");
        assert_eq!(location.files("second").await.unwrap().len(), 1);

        let progress = Progress::default();
        for part in old.iter().chain(&new) {
            verify(&location, part, &progress).await.unwrap();
        }
        let path = dir.path().join(&new[1].name);
        let good = std::fs::read(&path).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x10;
            std::fs::write(&path, bad).unwrap();
            // zstd ignores one bit of the fifth byte.
            let read = verify(&location, &new[1], &progress).await;
            assert!(read.is_err() || at == 4, "byte {at}");
        }
        std::fs::remove_file(&path).unwrap();
        let why = format!("{:#}", verify(&location, &new[1], &progress).await.unwrap_err());
        assert!(why.contains("shard-00003-00000.part") && why.contains("not there"), "{why}");
    }

    #[tokio::test]
    async fn files_of_a_backup_that_lies_alone_are_read_as_they_are() {
        let location = BackupLocation::open(Path::new(env!("CARGO_MANIFEST_DIR")), []).unwrap();
        let data = std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")).unwrap();
        let mut hash = Xxh3::new();
        hash.update(&data);
        let of = |digest: u128| PartFile {
            name: "Cargo.toml".to_owned(),
            bytes: data.len() as u64,
            content: Content::Plain { xxh3_128: format!("{digest:032x}") },
        };
        let progress = Progress::default();
        verify(&location, &of(hash.digest128()), &progress).await.unwrap();
        assert!(verify(&location, &of(1), &progress).await.is_err());
    }
}
