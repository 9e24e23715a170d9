//! A bucket in memory that counts reads and can fail.

use std::ops::Range;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::*;

pub(super) struct MemoryBucket {
    pub(super) files: Mutex<BTreeMap<String, Bytes>>,
    pub(super) reads: AtomicU64,
    /// The number of calls that succeed before the bucket fails.
    remaining_calls: AtomicI64,
}

impl MemoryBucket {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { files: Mutex::default(), reads: AtomicU64::new(0), remaining_calls: i64::MAX.into() })
    }

    pub(super) fn fail_after(&self, calls: i64) {
        self.remaining_calls.store(calls, Ordering::Relaxed);
    }

    pub(super) fn recover(&self) {
        self.fail_after(i64::MAX);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.lock().values().map(|file| file.len() as u64).sum()
    }

    fn begin_call(&self) -> Result<(), BucketError> {
        match self.remaining_calls.fetch_sub(1, Ordering::Relaxed) {
            1.. => Ok(()),
            _ => Err(BucketError::Unavailable("injected failure".to_owned())),
        }
    }
}

impl ColdBucket for MemoryBucket {
    fn read_ranges(
        &self,
        ranges: &[(String, Range<u64>)],
        on_result: &mut dyn FnMut(usize, Result<Bytes, BucketError>),
    ) {
        for (index, (name, range)) in ranges.iter().enumerate() {
            self.reads.fetch_add(1, Ordering::Relaxed);
            let file = self.files.lock().get(name).cloned().ok_or_else(|| BucketError::Corrupt(name.clone()));
            let slice = |file: Bytes| {
                file.slice(file.len().min(range.start as usize)..file.len().min(range.end as usize))
            };
            on_result(index, self.begin_call().and(file).map(slice));
        }
    }

    fn write(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        self.begin_call().map(|()| _ = self.files.lock().insert(name.to_owned(), data))
    }

    fn list(&self, directory: &str) -> Result<Vec<BucketFile>, BucketError> {
        self.begin_call()?;
        let to_file = |(name, data): (&String, &Bytes)| {
            let name = name.strip_prefix(directory)?.strip_prefix('/')?.to_owned();
            Some(BucketFile { name, bytes: data.len() as u64 })
        };
        Ok(self.files.lock().iter().filter_map(to_file).collect())
    }

    fn remove(&self, name: &str) -> Result<(), BucketError> {
        self.begin_call().map(|()| _ = self.files.lock().remove(name))
    }
}
