//! The storage error type and its mapping to the error kinds that roles exchange.

use tricord_model::codec::CodecError;
use tricord_model::{Seq, ShardId};
use tricord_wire::ErrorKind;

/// A failed or rejected storage operation.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// Unflushed data has reached the memory limit. Writes are rejected until a flush frees memory.
    #[error(
        "unflushed data uses {used} bytes, which reaches the limit of {limit}; retry later or raise the \
         memory limit"
    )]
    Overloaded {
        /// Bytes in use.
        used: u64,
        /// Bytes allowed.
        limit: u64,
    },
    /// A batch of old samples has new series, which must wait until idle series are evicted.
    #[error("a data node has no memory for the new series of a backfill; retry later or raise memory_limit")]
    BackfillOverloaded,
    /// A query exceeds a read limit.
    #[error(
        "the query reads more than {limit} {resource}; narrow its selectors or its time range, or raise \
         the proxy's max_{resource}"
    )]
    QueryLimit {
        /// The limited resource, such as `samples` or `series`.
        resource: &'static str,
        /// The maximum amount.
        limit: u64,
    },
    /// A read exceeds the memory limit of its series partition, which the caller must split.
    #[error("the samples of a series partition exceed its memory limit")]
    PartitionTooLarge,
    /// A tenant has reached the limit on the number or size of deletes that are not yet applied on disk.
    #[error(
        "shard {shard} has too many pending deletes ({deletes}); apply them first with POST \
         /api/v1/admin/tsdb/clean_tombstones"
    )]
    TooManyDeletes {
        /// The shard.
        shard: ShardId,
        /// The number of the tenant's pending deletes.
        deletes: usize,
    },
    /// A tenant has reached the limit on the number or size of trace pins.
    #[error(
        "shard {shard} has too many trace pins; a pin is removed after its time range has been sampled. \
         To pin more traces, use one query that matches all of them"
    )]
    TooManyPins {
        /// The shard.
        shard: ShardId,
    },
    /// A shard has reached the limit on the deletes or trace pins of all tenants together.
    #[error(
        "shard {shard} has reached the limit on the pending deletes or trace pins of all tenants; retry after \
         the next tombstone cleanup or trace sampling"
    )]
    TooManyTombstones {
        /// The shard.
        shard: ShardId,
    },
    /// The shard is not on this node.
    #[error("shard {0} is not stored on this node")]
    UnknownShard(ShardId),
    /// A batch refers to an unknown series by its fingerprint, without labels.
    #[error("shard {0} received an unknown series fingerprint; resend the series with its labels")]
    UnknownSeries(ShardId),
    /// An entry's sequence number does not follow that of the last entry.
    #[error("entry {seq} of shard {shard} does not follow entry {last}")]
    SequenceGap {
        /// The shard.
        shard: ShardId,
        /// The sequence number of the rejected entry.
        seq: Seq,
        /// The sequence number of the shard's last entry.
        last: Seq,
    },
    /// Stored data is corrupt.
    #[error("stored data is corrupt: {0}")]
    Corrupt(String),
    /// A shard's data in a known time range is corrupt or missing.
    #[error("shard {shard} is corrupt from {from} to {until}: {reason}")]
    CorruptRange {
        /// The shard.
        shard: ShardId,
        /// The start of the affected range, in human-readable form.
        from: String,
        /// The end of the affected range, in human-readable form.
        until: String,
        /// A description of the corruption.
        reason: String,
    },
    /// Data was removed during a read, because it expired or the shard's replica was replaced.
    #[error(
        "the data of shard {shard} from {from} to {until} was removed while it was being read; try again"
    )]
    Removed {
        /// The shard.
        shard: ShardId,
        /// The start of the removed range, in human-readable form.
        from: String,
        /// The end of the removed range, in human-readable form.
        until: String,
    },
    /// A request to cold storage failed. This is not corruption of the replica, because all replicas share the
    /// bucket.
    #[error(transparent)]
    Cold(#[from] BucketError),
    /// A read needs a request to cold storage, which the current attempt of its query does not permit.
    #[error("the query needs data from cold storage that is not cached")]
    ColdReadDeferred,
    /// A query exceeds the limit on reads from cold storage.
    #[error(
        "the query reads more than {limit} bytes from cold storage on one data node; narrow its selectors or \
         its time range, or raise querier.max_cold_read_bytes"
    )]
    ColdReadLimit {
        /// The maximum number of bytes.
        limit: u64,
    },
    /// The data directory was written by a newer version of Tricord.
    #[error(
        "the data directory has format {found}, but this version supports formats up to {supported}; \
         upgrade Tricord"
    )]
    NewerFormat {
        /// The directory's format.
        found: u32,
        /// The newest format that this version supports.
        supported: u32,
    },
    /// The caller passed an invalid argument.
    #[error("{0}")]
    Invalid(String),
    /// The query timed out or its caller disconnected.
    #[error("the query was cancelled")]
    Cancelled,
    /// The store is closed, or an earlier write failed. After a failed write, the state on disk is unknown,
    /// so all further writes are rejected.
    #[error("storage is no longer accepting writes: {0}")]
    Closed(String),
    /// An I/O operation failed.
    #[error("{0}")]
    Io(String),
    /// RocksDB failed.
    #[error(transparent)]
    Rocks(#[from] tricord_rocks::Error),
}

impl Error {
    /// Returns the error kind that is reported to other roles.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Overloaded { .. } | Self::BackfillOverloaded => ErrorKind::Overloaded,
            Self::QueryLimit { .. }
            | Self::PartitionTooLarge
            | Self::ColdReadLimit { .. }
            | Self::TooManyDeletes { .. }
            | Self::TooManyPins { .. }
            | Self::TooManyTombstones { .. } => ErrorKind::Limit,
            Self::UnknownShard(_) => ErrorKind::NotServing,
            Self::UnknownSeries(_) => ErrorKind::UnknownSeries,
            Self::SequenceGap { .. } => ErrorKind::Conflict,
            Self::Corrupt(_) | Self::CorruptRange { .. } => ErrorKind::Corrupt,
            Self::Invalid(_) => ErrorKind::Invalid,
            Self::Cancelled => ErrorKind::Cancelled,
            Self::Closed(_) | Self::Removed { .. } | Self::Cold(_) | Self::ColdReadDeferred => {
                ErrorKind::Unavailable
            }
            Self::NewerFormat { .. } | Self::Io(_) => ErrorKind::Internal,
            Self::Rocks(error) if error.is_corruption() => ErrorKind::Corrupt,
            Self::Rocks(error) if error.is_disk_full() => ErrorKind::Unavailable,
            Self::Rocks(_) => ErrorKind::Internal,
        }
    }

    /// Wraps an I/O error from an operation on `path`. `operation` is a verb such as `read`.
    #[must_use]
    pub fn io(operation: &str, path: &std::path::Path, error: &std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::StorageFull {
            return Self::Io(format!(
                "the disk is full: cannot {operation} {}; free up space",
                path.display()
            ));
        }
        Self::Io(format!("cannot {operation} {}: {error}", path.display()))
    }

    /// Returns whether the error indicates corrupt data.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        self.kind() == ErrorKind::Corrupt
    }

    pub(crate) fn corrupt(reason: impl Into<String>) -> Self {
        Self::Corrupt(reason.into())
    }
}

impl From<CodecError> for Error {
    fn from(error: CodecError) -> Self {
        Self::Corrupt(error.to_string())
    }
}

impl From<Error> for tricord_wire::Error {
    fn from(error: Error) -> Self {
        let mut wire_error = Self::new(error.kind(), error.to_string());
        if error.kind() == ErrorKind::Overloaded {
            wire_error.retry_after = Some(std::time::Duration::from_secs(1));
        }
        wire_error
    }
}

/// A failed request to a [`ColdBucket`](crate::ColdBucket).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    /// A file does not exist or has the wrong content. Other files may be intact.
    #[error("cold storage object {0} is missing or corrupt; restore it from a bucket version or a backup")]
    Corrupt(String),
    /// The bucket is unreachable or rejects requests.
    #[error("cold storage is unavailable: {0}")]
    Unavailable(String),
}
