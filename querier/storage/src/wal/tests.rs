//! Fixtures for the WAL tests.

mod corruption;
mod durability;
pub(crate) mod lossy_files;
mod trimming;

use bytes::Bytes;
use parking_lot::Mutex;

use super::*;
use lossy_files::LossyFileSystem;

/// Records the applied entries.
#[derive(Clone, Default)]
struct RecordingApplier(Arc<Mutex<Vec<WalEntry>>>);

impl EntryApplier for RecordingApplier {
    fn apply(&mut self, entry: &WalEntry) -> Result<(), Error> {
        self.0.lock().push(entry.clone());
        Ok(())
    }
}

fn config(fsync: FsyncMode, segment_bytes: u64) -> WalConfig {
    WalConfig { dir: PathBuf::from("log"), fsync, segment_bytes }
}

/// Returns the entries that are not truncated or trimmed, in WAL order.
fn live_entries(recovered: &RecoveredWal) -> Result<Vec<WalEntry>, Error> {
    let mut all = Vec::new();
    for number in recovered.segments.iter().map(|segment| segment.number) {
        for shard in recovered.shards() {
            let locations = recovered.index.locations_in_segment(shard, number);
            let entries = segment::read_entries(&*recovered.files, &recovered.config.dir, shard, &locations)?;
            all.extend(locations.iter().map(|location| (number, location.offset)).zip(entries));
        }
    }
    all.sort_unstable_by_key(|(location, _)| *location);
    Ok(all.into_iter().map(|(_, entry)| entry).collect())
}

fn open(files: &LossyFileSystem, segment_bytes: u64) -> Result<(Wal, Vec<WalEntry>), Error> {
    let recovered = RecoveredWal::open(config(FsyncMode::Always, segment_bytes), Arc::new(files.clone()))?;
    let replayed = live_entries(&recovered)?;
    Ok((recovered.start(Box::new(RecordingApplier::default()))?, replayed))
}

fn entry(shard: u32, seq: u64) -> WalEntry {
    let payload = Bytes::from(format!("shard {shard} entry {seq} {}", "x".repeat(seq as usize % 50)));
    WalEntry { shard: ShardId(shard), seq: Seq(seq), epoch: Epoch(1 + seq / 10), payload }
}

fn expect_error<T>(result: Result<T, Error>) -> Error {
    result.err().expect("expected an error")
}
