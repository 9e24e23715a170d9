//! Evaluation errors and their kinds.

use crate::storage::StorageError;

/// The error types of the Prometheus HTTP API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// `bad_data`: the query is invalid.
    BadData,
    /// `execution`: the query is valid, but cannot be evaluated on this data or within the limits.
    Execution,
    /// `canceled`: the caller canceled the query.
    Canceled,
    /// `internal`: storage failed, or the query plan is inconsistent.
    Internal,
}

/// An error from evaluating a query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    /// The query is invalid.
    #[error("{0}")]
    BadData(String),
    /// The operation cannot be evaluated on the selected series.
    #[error("{0}")]
    Execution(String),
    /// The query exceeded the sample limit.
    #[error("query processing would load too many samples into memory in {0}")]
    TooManySamples(&'static str),
    /// The query was canceled.
    #[error("query was canceled in {0}")]
    Cancelled(&'static str),
    /// Storage failed, or the result of a remote subexpression is missing or invalid.
    #[error("{0}")]
    Internal(String),
}

impl EvalError {
    /// Returns the error type for the HTTP API.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::BadData(_) => ErrorKind::BadData,
            Self::Execution(_) | Self::TooManySamples(_) => ErrorKind::Execution,
            Self::Cancelled(_) => ErrorKind::Canceled,
            Self::Internal(_) => ErrorKind::Internal,
        }
    }
}

impl From<StorageError> for EvalError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Limit(text) => Self::Execution(text),
            StorageError::Cancelled => Self::Cancelled("query execution"),
            StorageError::Failed(text) => Self::Internal(format!("expanding series: {text}")),
        }
    }
}
