//! The crate's error type.

/// An invalid rule expression, or a query result that a rule cannot use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct QueryError(pub String);

impl From<String> for QueryError {
    fn from(message: String) -> Self {
        Self(message)
    }
}

impl From<QueryError> for String {
    fn from(error: QueryError) -> Self {
        error.0
    }
}
