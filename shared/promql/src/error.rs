//! Evaluation errors and their kinds.

use crate::storage::StorageError;

/// The classes of errors, as the HTTP API names them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// `bad_data`: the query is wrong.
    BadData,
    /// `execution`: the query is well formed, and these series or limits do not allow it.
    Execution,
    /// `canceled`: nobody wants the answer any more.
    Canceled,
    /// `internal`: the store or a plan failed.
    Internal,
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    /// The query is wrong.
    #[error("{0}")]
    BadData(String),
    /// These series do not allow the operation.
    #[error("{0}")]
    Execution(String),
    /// More samples than allowed.
    #[error("query processing would load too many samples into memory in {0}")]
    TooManySamples(&'static str),
    /// The query was cancelled.
    #[error("query was canceled in {0}")]
    Cancelled(&'static str),
    /// The store failed, or the plan names a part that nobody computed.
    #[error("{0}")]
    Internal(String),
}

impl EvalError {
    /// The class of the error.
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
