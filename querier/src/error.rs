//! Errors that prevent a data node from starting or running. Individual RPCs return `tricord_wire::Error`
//! instead.

use tricord_wire::ErrorKind;

use tricord_storage as storage;

/// A fatal error of a data node.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A setting is invalid.
    #[error("{0}")]
    Config(String),
    /// The store cannot be opened or has failed.
    #[error("{0}")]
    Storage(tricord_wire::Error),
    /// The metadata service rejected the node or is unreachable.
    #[error("cannot join the cluster: {0}")]
    Cluster(tricord_wire::Error),
    /// An I/O error or another operating system error.
    #[error("{0}")]
    Io(String),
}

impl Error {
    /// Returns the error's kind.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Config(_) => ErrorKind::Invalid,
            Self::Storage(error) | Self::Cluster(error) => error.kind,
            Self::Io(_) => ErrorKind::Internal,
        }
    }

    /// Returns whether a later attempt to start may succeed.
    #[must_use]
    pub fn retryable(&self) -> bool {
        match self {
            Self::Cluster(error) | Self::Storage(error) => error.retryable(),
            Self::Config(_) | Self::Io(_) => false,
        }
    }
}

impl From<storage::Error> for Error {
    fn from(error: storage::Error) -> Self {
        Self::Storage(error.into())
    }
}
