//! The cold tier: generations whose data is in object storage.
//!
//! The unit is one day of one shard and retention class. The primary compacts it into an immutable *object*
//! (`upload`, `writer`), and the replicas agree on the objects through the shard's WAL (`entry`; the protocol is
//! in `tricord_replication::TieringLog`). Each replica then replaces its own generations of that day with a
//! *cold generation* (`install`).
//!
//! An object holds the key-value pairs of a compacted generation in *pages*. A cold generation has an ordinary
//! manifest entry, and one small *page descriptor* in RocksDB for each page. Snapshots, retention, recovery and
//! shard removal therefore treat it like any other generation, and a lookup needs no request to find its page.
//! Pages are read through a disk cache (`source`, `fetch`, `prefetch`, `cache`), within the limits of a query
//! (`reads`).

mod cache;
pub(crate) mod entry;
mod fetch;
mod install;
pub(crate) mod object;
mod page;
mod prefetch;
pub(crate) mod reads;
mod schedule;
pub(crate) mod source;
mod sweep;
mod upload;
mod writer;

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::store_core::StoreCore;
use crate::{Error, Store};
use fetch::ObjectFetcher;
pub use object::shard_directory;
pub use reads::ColdReads;
pub use schedule::{ColdProgress, ColdStats};
pub use sweep::SweepReport;
pub use upload::ColdUpload;

/// The number of windows in a *day*, the time range of a cold generation.
pub(crate) const WINDOWS_PER_DAY: u16 = 48;

/// Returns the start of the day that contains `time_ms`.
pub(crate) fn day_start(time_ms: i64, window_len_ms: i64) -> i64 {
    let day_len_ms = day_len_ms(window_len_ms);
    time_ms.div_euclid(day_len_ms).saturating_mul(day_len_ms)
}

pub(crate) fn day_len_ms(window_len_ms: i64) -> i64 {
    window_len_ms.max(1).saturating_mul(i64::from(WINDOWS_PER_DAY))
}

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

/// A failed request to a [`ColdBucket`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    /// A file does not exist or has the wrong content. Other files may be intact.
    #[error("cold storage object {0} is missing or corrupt; restore it from a bucket version or a backup")]
    Corrupt(String),
    /// The bucket is unreachable or rejects requests.
    #[error("cold storage is unavailable: {0}")]
    Unavailable(String),
}

impl Store {
    /// Connects the store to its cold storage, with a disk cache of `cache_bytes`. Only the first call has an
    /// effect.
    ///
    /// # Errors
    /// [`Error::Io`] if the cache directory is unusable, or [`Error::Invalid`] if a compacted window could
    /// span two days.
    pub fn attach_cold_storage(&self, bucket: Arc<dyn ColdBucket>, cache_bytes: u64) -> Result<(), Error> {
        let config = &self.core.config;
        if !config.compaction_windows.iter().all(|windows| WINDOWS_PER_DAY.is_multiple_of(*windows)) {
            return Err(Error::Invalid(format!("compaction lengths must divide {WINDOWS_PER_DAY} windows")));
        }
        let _ = self.core.cold.set(ObjectFetcher::open(bucket, config, cache_bytes)?);
        Ok(())
    }
}

/// The connection to cold storage, which is set at most once after the store has opened.
pub(crate) type ColdConnection = std::sync::OnceLock<ObjectFetcher>;

impl StoreCore {
    /// Returns the connection to cold storage.
    pub(crate) fn cold(&self) -> Result<&ObjectFetcher, Error> {
        self.cold.get().ok_or_else(not_configured)
    }
}

fn not_configured() -> Error {
    Error::Invalid(
        "the shard has data in cold storage, but this data node has none; set --cold-storage on all data nodes"
            .to_owned(),
    )
}
