//! The storage error type and its mapping to the error kinds that roles exchange.

use tricord_model::codec::CodecError;
use tricord_model::{Seq, ShardId};
use tricord_wire::ErrorKind;

/// A failed or rejected storage operation.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// Unflushed data has reached the memory limit. Writes are rejected until a flush frees memory.
    #[error(
        "{used} bytes of data not yet written out reach the limit of {limit}: retry later or raise the memory limit"
    )]
    Overloaded {
        /// Bytes in use.
        used: u64,
        /// Bytes allowed.
        limit: u64,
    },
    /// A query exceeds a read limit.
    #[error(
        "the query reads more than {limit} {what}: narrow its selectors or its time range, or raise the proxy's max_{what}"
    )]
    Limit {
        /// The limited resource, such as `samples` or `series`.
        what: &'static str,
        /// The maximum amount.
        limit: u64,
    },
    /// A shard has reached the limit on the number or size of deletes that are not yet applied on disk.
    #[error(
        "shard {shard} has {deletes} deletes that are not carried out on disk: POST /api/v1/admin/tsdb/clean_tombstones first"
    )]
    TooManyDeletes {
        /// The shard.
        shard: ShardId,
        /// The number of pending deletes.
        deletes: usize,
    },
    /// A shard has reached the limit on the number or size of trace pins.
    #[error(
        "shard {shard} has as many pins of traces as it may: each goes once its time was sampled. Pin more at once, by a \
         query that finds all of them"
    )]
    TooManyPins {
        /// The shard.
        shard: ShardId,
    },
    /// The shard is not on this node.
    #[error("shard {0} is not stored on this node")]
    UnknownShard(ShardId),
    /// A batch refers to an unknown series by its fingerprint, without labels.
    #[error("shard {0} does not know a series by its fingerprint: send its labels")]
    UnknownSeries(ShardId),
    /// An entry's sequence number does not follow that of the last entry.
    #[error("entry {seq} of shard {shard} does not follow entry {last}")]
    Gap {
        /// The shard.
        shard: ShardId,
        /// The sequence number of the rejected entry.
        seq: Seq,
        /// The sequence number of the shard's last entry.
        last: Seq,
    },
    /// Stored data is corrupt.
    #[error("stored data is damaged: {0}")]
    Corrupt(String),
    /// A shard's data in a known time range is corrupt or missing.
    #[error("shard {shard} is damaged from {from} to {until}: {why}")]
    Damaged {
        /// The shard.
        shard: ShardId,
        /// The start of the affected range, in human-readable form.
        from: String,
        /// The end of the affected range, in human-readable form.
        until: String,
        /// A description of the corruption.
        why: String,
    },
    /// Data was removed during a read, because it expired or the shard's replica was replaced.
    #[error("what shard {shard} had from {from} to {until} was removed while it was read: try again")]
    Removed {
        /// The shard.
        shard: ShardId,
        /// The start of the removed range, in human-readable form.
        from: String,
        /// The end of the removed range, in human-readable form.
        until: String,
    },
    /// The data directory was written by a newer version of Tricord.
    #[error(
        "the data directory has format {found}, this build knows formats up to {known}: use a newer build"
    )]
    NewerFormat {
        /// The directory's format.
        found: u32,
        /// The newest format that this version supports.
        known: u32,
    },
    /// The caller passed an invalid argument.
    #[error("{0}")]
    Invalid(String),
    /// The query timed out or its caller disconnected.
    #[error("the query was cancelled")]
    Cancelled,
    /// The store is closed, or an earlier write failed. After a failed write, the state on disk is unknown,
    /// so all further writes are rejected.
    #[error("storage takes no more writes: {0}")]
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
            Self::Overloaded { .. } => ErrorKind::Overloaded,
            Self::Limit { .. } | Self::TooManyDeletes { .. } | Self::TooManyPins { .. } => ErrorKind::Limit,
            Self::UnknownShard(_) => ErrorKind::NotServing,
            Self::UnknownSeries(_) => ErrorKind::UnknownSeries,
            Self::Gap { .. } => ErrorKind::Conflict,
            Self::Corrupt(_) | Self::Damaged { .. } => ErrorKind::Corrupt,
            Self::Invalid(_) => ErrorKind::Invalid,
            Self::Cancelled => ErrorKind::Cancelled,
            Self::Closed(_) | Self::Removed { .. } => ErrorKind::Unavailable,
            Self::NewerFormat { .. } | Self::Io(_) => ErrorKind::Internal,
            Self::Rocks(error) if error.is_corruption() => ErrorKind::Corrupt,
            Self::Rocks(error) if error.is_disk_full() => ErrorKind::Unavailable,
            Self::Rocks(_) => ErrorKind::Internal,
        }
    }

    /// Wraps an I/O error from an operation on `path`. `operation` is a verb such as `read`.
    #[must_use]
    pub fn io(what: &str, path: &std::path::Path, error: &std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::StorageFull {
            return Self::Io(format!(
                "the disk is full: cannot {what} {}: free space and restart",
                path.display()
            ));
        }
        Self::Io(format!("cannot {what} {}: {error}", path.display()))
    }

    /// Returns whether the error indicates corrupt data.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        self.kind() == ErrorKind::Corrupt
    }

    pub(crate) fn corrupt(what: impl Into<String>) -> Self {
        Self::Corrupt(what.into())
    }
}

impl From<CodecError> for Error {
    fn from(error: CodecError) -> Self {
        Self::Corrupt(error.to_string())
    }
}

impl From<Error> for tricord_wire::Error {
    fn from(error: Error) -> Self {
        let mut out = Self::new(error.kind(), error.to_string());
        if matches!(error, Error::Overloaded { .. }) {
            out.retry_after = Some(std::time::Duration::from_secs(1));
        }
        out
    }
}
