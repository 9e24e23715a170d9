//! Classifies RocksDB errors and gives them actionable messages.

use std::io::ErrorKind;
use std::path::Path;

/// An error from RocksDB or from the validation of its files.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Another process has locked the directory.
    #[error("{path} is locked by another process: stop it, or use another data directory")]
    Locked {
        /// The directory.
        path: String,
    },
    /// The disk is full.
    #[error("the disk that holds {path} is full; free up space")]
    DiskFull {
        /// The directory.
        path: String,
    },
    /// Stored data is missing, fails its checksum or cannot be decoded.
    #[error("{path} is corrupt: {message}")]
    Corruption {
        /// The directory or file.
        path: String,
        /// Description of the corruption, including the file if it is known.
        message: String,
    },
    /// The caller passed an invalid argument.
    #[error("{0}")]
    Invalid(String),
    /// Any other failure.
    #[error("{path}: {message}")]
    Other {
        /// The directory or file.
        path: String,
        /// The underlying error message.
        message: String,
    },
}

impl Error {
    pub(crate) fn from_rocksdb(path: &Path, error: &rocksdb::Error) -> Self {
        let (path, message) = (path.display().to_string(), error.to_string());
        if message.contains("lock hold by current process") || message.contains("While lock file") {
            return Self::Locked { path };
        }
        if message.contains("No space left on device") || message.contains("quota exceeded") {
            return Self::DiskFull { path };
        }
        // A file that the MANIFEST lists is missing.
        let is_missing = message.contains("No such file or directory");
        match error.kind() {
            _ if is_missing => Self::Corruption { path, message },
            rocksdb::ErrorKind::Corruption => Self::Corruption { path, message },
            _ => Self::Other { path, message },
        }
    }

    pub(crate) fn from_io(path: &Path, error: &std::io::Error) -> Self {
        let path = path.display().to_string();
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Self::DiskFull { path },
            _ => Self::Other { path, message: error.to_string() },
        }
    }

    /// Converts an error of the database itself, which may have to be reopened after a full disk.
    pub(crate) fn from_database(path: &Path, error: &rocksdb::Error) -> Self {
        let error = Self::from_rocksdb(path, error);
        if error.is_disk_full() {
            tricord_file_io::disk_full::record();
        }
        error
    }

    /// Returns whether stored data is corrupt.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        matches!(self, Self::Corruption { .. })
    }

    /// Returns whether this is a corruption error that does not mention an SST file.
    #[must_use]
    pub fn is_unattributed_corruption(&self) -> bool {
        matches!(self, Self::Corruption { message, .. } if !message.contains(".sst"))
    }

    /// Returns whether the file system failed. RocksDB reports the kind of an error only as a message prefix.
    pub(crate) fn is_io_failure(&self) -> bool {
        self.is_disk_full() || matches!(self, Self::Other { message, .. } if message.starts_with("IO error"))
    }

    /// Returns whether the disk is full.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::DiskFull { .. })
    }
}
