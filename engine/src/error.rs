//! The engine's error type. Its kinds are the error types of the Prometheus API.

use std::time::Duration;

use tricord_logql::metric::EvalError as LogqlEvalError;
use tricord_model::named_enum;
use tricord_promql::eval::{ErrorKind as EvalKind, EvalError};
use tricord_runtime::QueryMemoryError;
use tricord_wire::ErrorKind as WireKind;

/// The Prometheus error message for a query that exceeds the sample limit.
pub(crate) const TOO_MANY_SAMPLES: &str =
    "query processing would load too many samples into memory in query execution";
/// The advice that follows [`TOO_MANY_SAMPLES`].
pub(crate) const TOO_MANY_SAMPLES_HINT: &str = "select fewer series, a shorter range or a longer step, or raise the proxy's max_samples \
     (per-tenant limit: max-query-samples)";

/// The error of a failed query or request.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The request is invalid, so a retry cannot succeed.
    #[error("{0}")]
    BadData(String),
    /// A tenant of the request was deleted.
    #[error("{0}")]
    TenantDeleted(String),
    /// The query cannot be evaluated on the selected series, or exceeds a limit.
    #[error("{0}")]
    Execution(String),
    /// The series on the two sides of a LogQL binary operator cannot be matched.
    #[error("{0}")]
    LogqlMatching(String),
    /// The query timed out.
    #[error("{0}")]
    Timeout(String),
    /// The query was canceled.
    #[error("{0}")]
    Canceled(String),
    /// Some of the data is currently unreachable.
    #[error("{0}")]
    Unavailable(String),
    /// A concurrency or memory limit is currently exhausted.
    #[error("{message}")]
    Overloaded {
        /// Names the limit and how to raise it.
        message: String,
        /// How long the client should wait before it retries.
        retry_after: Duration,
    },
    /// The requested resource does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The stored object does not match the request's `If-Match` header.
    #[error("{}", tricord_metadata_client::Precondition::FAILURE_MESSAGE)]
    PreconditionFailed,
    /// A bug or corrupt data.
    #[error("{0}")]
    Internal(String),
}

named_enum! {
    /// The values of `errorType` in the Prometheus API.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub enum ErrorKind {
        BadData = "bad_data",
        Execution = "execution",
        Timeout = "timeout",
        Canceled = "canceled",
        Unavailable = "unavailable",
        NotFound = "not_found",
        Internal = "internal",
    }
}

impl Error {
    /// Returns the kind of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::BadData(_) | Self::TenantDeleted(_) | Self::PreconditionFailed => ErrorKind::BadData,
            Self::Execution(_) | Self::LogqlMatching(_) => ErrorKind::Execution,
            Self::Timeout(_) => ErrorKind::Timeout,
            Self::Canceled(_) => ErrorKind::Canceled,
            Self::Unavailable(_) | Self::Overloaded { .. } => ErrorKind::Unavailable,
            Self::NotFound(_) => ErrorKind::NotFound,
            Self::Internal(_) => ErrorKind::Internal,
        }
    }

    /// Returns whether the same request may succeed later.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Timeout(_) | Self::Unavailable(_) | Self::Overloaded { .. })
    }

    /// Creates the error for an invalid parameter, worded as in Prometheus.
    #[must_use]
    pub fn invalid_parameter(name: &str, reason: impl std::fmt::Display) -> Self {
        Self::BadData(format!("invalid parameter \"{name}\": {reason}"))
    }
}

impl From<EvalError> for Error {
    fn from(error: EvalError) -> Self {
        let message = match error {
            EvalError::TooManySamples(_) => format!("{error}: {TOO_MANY_SAMPLES_HINT}"),
            _ => error.to_string(),
        };
        match error.kind() {
            EvalKind::BadData => Self::BadData(message),
            EvalKind::Execution => Self::Execution(message),
            EvalKind::Canceled => Self::Canceled(message),
            EvalKind::Internal => Self::Internal(message),
        }
    }
}

impl From<tricord_model::period::InvalidPeriod> for Error {
    fn from(error: tricord_model::period::InvalidPeriod) -> Self {
        Self::BadData(error.to_string())
    }
}

impl From<tricord_logql::ParseError> for Error {
    fn from(error: tricord_logql::ParseError) -> Self {
        Self::BadData(error.0)
    }
}

impl From<LogqlEvalError> for Error {
    fn from(error: LogqlEvalError) -> Self {
        match error {
            LogqlEvalError::Data(message) => Self::BadData(message),
            LogqlEvalError::Matching(message) => Self::LogqlMatching(message),
        }
    }
}

impl From<tricord_wire::Error> for Error {
    fn from(error: tricord_wire::Error) -> Self {
        let message = error.message;
        match error.kind {
            WireKind::Invalid | WireKind::Conflict => Self::BadData(message),
            WireKind::TenantDeleted => Self::TenantDeleted(message),
            WireKind::NotFound => Self::NotFound(message),
            WireKind::StaleEpoch | WireKind::NotServing | WireKind::Unavailable => Self::Unavailable(message),
            WireKind::Overloaded => {
                Self::Overloaded { message, retry_after: error.retry_after.unwrap_or(Duration::from_secs(1)) }
            }
            WireKind::Limit => Self::Execution(message),
            WireKind::Timeout => Self::Timeout(message),
            WireKind::Cancelled => Self::Canceled(message),
            // Only writes can fail with an unknown series, which the ingester handles by sending the labels.
            WireKind::Corrupt | WireKind::Internal | WireKind::UnknownSeries => Self::Internal(message),
        }
    }
}

impl From<QueryMemoryError> for Error {
    fn from(error: QueryMemoryError) -> Self {
        match error.retry_after() {
            Some(retry_after) => Self::Overloaded { message: error.to_string(), retry_after },
            None => Self::Execution(error.to_string()),
        }
    }
}

impl From<tricord_fragment::Error> for Error {
    fn from(error: tricord_fragment::Error) -> Self {
        Self::Internal(error.to_string())
    }
}

/// Returns the error for a query that has read more than `limit` samples.
pub(crate) fn too_many_samples(limit: u64) -> Error {
    Error::Execution(format!("{TOO_MANY_SAMPLES}: more than {limit}; {TOO_MANY_SAMPLES_HINT}"))
}

/// Returns the error for a query that has exceeded its deadline.
pub(crate) fn timed_out() -> Error {
    let message = "query timed out in query execution: select less data, or raise the request's timeout and the \
         proxy's query_timeout (per-tenant limit: max-query-time)";
    Error::Timeout(message.to_owned())
}
