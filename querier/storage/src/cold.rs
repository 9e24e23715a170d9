//! The cold tier: generations whose data is in object storage.
//!
//! An immutable *object* has one day of one shard and retention class. It replaces the local generations of
//! that day with a *cold generation*; see `store::tiering`.
//!
//! An object holds the key-value pairs of a compacted generation in *pages*. A cold generation has an ordinary
//! manifest entry, and one small *page descriptor* in RocksDB for each page. Snapshots, retention, recovery and
//! shard removal therefore treat it like any other generation, and a lookup needs no request to find its page.
//! Pages are read through a disk cache (`source`, `fetch`, `prefetch`, `cache`), within the limits of a query
//! (`reads`).

mod cache;
pub(crate) mod entry;
pub(crate) mod fetch;
pub(crate) mod object;
mod page;
mod prefetch;
pub(crate) mod reads;
pub(crate) mod source;
pub(crate) mod writer;

use std::collections::HashSet;
use std::ops::Range;

use bytes::Bytes;

use crate::Error;
use crate::error::BucketError;
use fetch::ObjectFetcher;
pub use object::shard_directory;
pub use reads::ColdReads;

/// The files of one cluster in object storage. Calls block, and fail within a bounded time.
pub trait ColdBucket: Send + Sync {
    /// Reads byte ranges of files concurrently. Passes each result to `on_result`, with the index of its range.
    fn read_ranges(
        &self,
        ranges: &[(String, Range<u64>)],
        on_result: &mut dyn FnMut(usize, Result<Bytes, BucketError>),
    );

    /// Marks the location as that of this cluster, which permits writes. A restore calls this.
    fn initialize(&self) -> Result<(), BucketError> {
        Ok(())
    }

    /// Creates or replaces a file atomically. The file is durable on return.
    fn write(&self, name: &str, data: Bytes) -> Result<(), BucketError>;

    /// Lists the files in a directory.
    fn list(&self, directory: &str) -> Result<Vec<BucketFile>, BucketError>;

    /// Deletes a file. A missing file is not an error. Does nothing if another installation may still need the
    /// file; the next sweep then finds it again.
    fn remove(&self, name: &str) -> Result<(), BucketError>;

    /// Returns whether reads have failed and are not yet known to work again.
    fn has_outage(&self) -> bool {
        false
    }
}

/// Selects the files that the snapshot for a backup includes without their content.
#[derive(Debug, Default)]
pub struct ColdBackupOptions {
    /// The XXH3 of the names of the files that the backup location already has.
    pub known_files: HashSet<u64>,
    /// Whether to omit the content of unreadable files instead of failing.
    pub skip_unreadable: bool,
}

/// A file in a [`ColdBucket`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketFile {
    /// The name without its directory.
    pub name: String,
    /// The size.
    pub bytes: u64,
}

/// The connection to cold storage, which is set at most once after the store has opened.
pub(crate) type ColdConnection = std::sync::OnceLock<ObjectFetcher>;

pub(crate) fn not_configured() -> Error {
    Error::Invalid(
        "the shard has data in cold storage, but this data node has none; set --cold-storage on all data nodes"
            .to_owned(),
    )
}
