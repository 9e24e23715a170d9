//! The cold storage of a temporary store.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use tricord_storage::{BucketError, BucketFile, ColdBucket};

/// A directory with the cold objects of one shard of a backup. Nothing in it needs to survive a crash.
pub(super) struct DirectoryBucket(pub(super) PathBuf);

impl DirectoryBucket {
    fn read_range(&self, name: &str, range: &Range<u64>) -> std::io::Result<Bytes> {
        let mut file = File::open(self.0.join(name))?;
        file.seek(SeekFrom::Start(range.start))?;

        let mut bytes = Vec::new();
        file.take(range.end.saturating_sub(range.start)).read_to_end(&mut bytes)?;
        Ok(bytes.into())
    }

    fn unavailable(&self, name: &str, error: &std::io::Error) -> BucketError {
        BucketError::Unavailable(format!("{}: {error}", self.0.join(name).display()))
    }
}

impl ColdBucket for DirectoryBucket {
    fn read_ranges(
        &self,
        ranges: &[(String, Range<u64>)],
        on_result: &mut dyn FnMut(usize, Result<Bytes, BucketError>),
    ) {
        for (index, (name, range)) in ranges.iter().enumerate() {
            on_result(index, self.read_range(name, range).map_err(|error| self.unavailable(name, &error)));
        }
    }

    fn write(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        let path = self.0.join(name);
        let created = std::fs::create_dir_all(path.parent().unwrap_or(&self.0));
        created.and_then(|()| std::fs::write(&path, data)).map_err(|error| self.unavailable(name, &error))
    }

    fn list(&self, _directory: &str) -> Result<Vec<BucketFile>, BucketError> {
        Err(sweep_error())
    }

    fn remove(&self, _name: &str) -> Result<(), BucketError> {
        Err(sweep_error())
    }
}

fn sweep_error() -> BucketError {
    BucketError::Unavailable("a temporary store does not delete cold objects".to_owned())
}
