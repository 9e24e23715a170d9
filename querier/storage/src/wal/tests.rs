//! Fixtures for the WAL tests.

mod corruption;
mod durability;
pub(crate) mod lossy_files;
mod trimming;

use bytes::Bytes;
use parking_lot::Mutex;

use super::*;
use lossy_files::LossyFiles;

/// Records the applied entries.
#[derive(Clone, Default)]
struct RecordingApplier(Arc<Mutex<Vec<Entry>>>);

impl Sink for RecordingApplier {
    fn apply(&mut self, entry: &Entry) -> Result<(), Error> {
        self.0.lock().push(entry.clone());
        Ok(())
    }
}

fn config(fsync: FsyncMode, segment_bytes: u64) -> LogConfig {
    LogConfig { dir: PathBuf::from("log"), fsync, segment_bytes }
}

/// Returns the entries that are not truncated or trimmed, in WAL order.
fn live_entries(opened: &Opened) -> Result<Vec<Entry>, Error> {
    let mut all = Vec::new();
    for number in opened.segments.iter().map(|segment| segment.number) {
        for shard in opened.shards() {
            let places = opened.index.places_in(shard, number);
            let entries = segment::entries(&*opened.files, &opened.config.dir, shard, &places)?;
            all.extend(places.iter().map(|place| (number, place.offset)).zip(entries));
        }
    }
    all.sort_unstable_by_key(|(location, _)| *location);
    Ok(all.into_iter().map(|(_, entry)| entry).collect())
}

fn open(files: &LossyFiles, segment_bytes: u64) -> Result<(Log, Vec<Entry>), Error> {
    let opened = Opened::open(config(FsyncMode::Always, segment_bytes), Arc::new(files.clone()))?;
    let replayed = live_entries(&opened)?;
    Ok((opened.start(Box::new(RecordingApplier::default()))?, replayed))
}

fn entry(shard: u32, seq: u64) -> Entry {
    let payload = Bytes::from(format!("shard {shard} entry {seq} {}", "x".repeat(seq as usize % 50)));
    Entry { shard: ShardId(shard), seq: Seq(seq), epoch: Epoch(1 + seq / 10), payload }
}

fn error_of<T>(result: Result<T, Error>) -> Error {
    result.err().expect("an error")
}
