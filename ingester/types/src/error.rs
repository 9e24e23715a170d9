//! The ingester's error type, and its mapping to HTTP statuses and gRPC codes.
//!
//! The codes are chosen to make clients behave correctly. Any request that may succeed later gets 503 with
//! `Retry-After`, or `UNAVAILABLE` with RetryInfo, which all clients retry. By the HTTP standard, 429 and 408
//! also mean "retry later", but Prometheus drops the data on either code, the OpenTelemetry Collector drops
//! it on 408, and some SDKs drop it on 429.

use std::time::Duration;

use http::StatusCode;
use tonic::Code;
use tricord_model::protobuf::WireError;
use tricord_wire::ErrorKind;

use crate::outcome::{Rejections, WrittenCounts};

/// A rejected or failed write.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The request is invalid, so a retry would fail too.
    #[error("{0}")]
    Invalid(String),
    /// The request contains no data to write.
    #[error("{0}")]
    EmptyRequest(String),
    /// The request exceeds a size limit, as sent, decompressed or decoded.
    #[error("{0}")]
    TooLarge(String),
    /// The content type or encoding is not supported.
    #[error("{0}")]
    Unsupported(String),
    /// A gRPC message uses an unsupported compression.
    #[error("{0}")]
    NotImplemented(String),
    /// The body did not arrive before the timeout.
    #[error("{0}")]
    BodyTimeout(String),
    /// The tenant exceeded its rate limit.
    #[error("{message}")]
    RateLimited {
        /// Names the limit and how to raise it.
        message: String,
        /// Time until the tenant's token bucket has enough tokens.
        retry_after: Duration,
    },
    /// This process or a data node is out of memory or queue capacity.
    #[error("{message}")]
    Overloaded {
        /// Names the exhausted resource.
        message: String,
        /// Time to wait before retrying.
        retry_after: Duration,
    },
    /// Some shards did not acknowledge before the deadline. It is safe to retry the entire request.
    #[error("{message}")]
    Unavailable {
        /// The number of failed shards and the error of one of them.
        message: String,
        /// Time to wait before retrying.
        retry_after: Duration,
        /// Data that the other shards acknowledged.
        written: Box<WrittenCounts>,
        /// Data that the ingester or a shard rejected permanently.
        rejected: Box<Rejections>,
    },
    /// The standby of an HA pair sent samples that the elected replica has not reached. Its client must keep
    /// them, in case the elected replica has failed.
    #[error("{0}")]
    StandbyAhead(String),
    /// A bug or a system failure.
    #[error("{0}")]
    Internal(String),
}

impl Error {
    /// Returns the error kind that is shared between roles.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Invalid(_) | Self::EmptyRequest(_) | Self::Unsupported(_) | Self::NotImplemented(_) => {
                ErrorKind::Invalid
            }
            Self::TooLarge(_) | Self::RateLimited { .. } => ErrorKind::Limit,
            Self::BodyTimeout(_) => ErrorKind::Timeout,
            Self::Overloaded { .. } => ErrorKind::Overloaded,
            Self::Unavailable { .. } | Self::StandbyAhead(_) => ErrorKind::Unavailable,
            Self::Internal(_) => ErrorKind::Internal,
        }
    }

    /// Returns whether the same request may succeed later.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(
            self,
            Self::RateLimited { .. }
                | Self::Overloaded { .. }
                | Self::Unavailable { .. }
                | Self::BodyTimeout(_)
                | Self::StandbyAhead(_)
        )
    }

    /// Returns the time to wait before retrying, or `None` if the error is permanent.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::RateLimited { retry_after, .. }
            | Self::Overloaded { retry_after, .. }
            | Self::Unavailable { retry_after, .. } => Some(*retry_after),
            Self::BodyTimeout(_) | Self::StandbyAhead(_) => Some(Duration::from_secs(1)),
            _ => None,
        }
    }

    /// Returns the HTTP status.
    #[must_use]
    pub fn http_status(&self) -> StatusCode {
        match self {
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::EmptyRequest(_) => StatusCode::UNPROCESSABLE_ENTITY,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Unsupported(_) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::NotImplemented(_) => StatusCode::NOT_IMPLEMENTED,
            Self::BodyTimeout(_)
            | Self::RateLimited { .. }
            | Self::Overloaded { .. }
            | Self::Unavailable { .. }
            | Self::StandbyAhead(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Returns the gRPC code. Retryable errors are sent with RetryInfo.
    #[must_use]
    pub fn grpc_code(&self) -> Code {
        match self {
            Self::Invalid(_) | Self::EmptyRequest(_) | Self::Unsupported(_) => Code::InvalidArgument,
            // Without RetryInfo, OTLP clients do not retry this code, which is correct for an oversized body.
            Self::TooLarge(_) => Code::ResourceExhausted,
            Self::NotImplemented(_) => Code::Unimplemented,
            Self::BodyTimeout(_)
            | Self::RateLimited { .. }
            | Self::Overloaded { .. }
            | Self::Unavailable { .. }
            | Self::StandbyAhead(_) => Code::Unavailable,
            Self::Internal(_) => Code::Internal,
        }
    }

    /// Returns the value of the `reason` label in metrics.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Invalid(_) => "invalid",
            Self::EmptyRequest(_) => "nothing",
            Self::TooLarge(_) => "too_large",
            Self::Unsupported(_) => "unsupported",
            Self::NotImplemented(_) => "not_implemented",
            Self::BodyTimeout(_) => "slow_body",
            Self::RateLimited { .. } => "rate_limited",
            Self::Overloaded { .. } => "overloaded",
            Self::Unavailable { .. } => "unavailable",
            Self::StandbyAhead(_) => "standby",
            Self::Internal(_) => "internal",
        }
    }
}

impl From<WireError> for Error {
    fn from(error: WireError) -> Self {
        Self::Invalid(format!("body is not a valid protobuf message: {error}"))
    }
}
