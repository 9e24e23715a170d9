//! The error type of all calls between roles, and its conversions to and from a gRPC status and a per-shard
//! `Failure`.

use std::str::FromStr;
use std::time::Duration;

use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Code, Status};
use tricord_model::TenantError;

use crate::proto::datanode::Failure;

/// The category of an error, which determines whether the caller retries and which status users see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The request is invalid, and a retry cannot succeed.
    Invalid,
    /// The tenant was deleted.
    TenantDeleted,
    /// The requested item does not exist.
    NotFound,
    /// The caller's shard map is out of date. Refresh it and plan again.
    StaleEpoch,
    /// This node is not the shard's primary, or has no live replica of the shard.
    NotServing,
    /// A series was sent without labels and its fingerprint is unknown. Resend it with labels.
    UnknownSeries,
    /// A compare-and-set failed, or the item already exists.
    Conflict,
    /// The node is unreachable or shutting down.
    Unavailable,
    /// The node is overloaded. Retry later.
    Overloaded,
    /// A query or tenant limit was exceeded. The message names the limit and how to raise it.
    Limit,
    /// The deadline expired.
    Timeout,
    /// The caller canceled the request.
    Cancelled,
    /// Stored data is corrupt.
    Corrupt,
    /// A bug or a system failure.
    Internal,
}

impl ErrorKind {
    const ALL: [(Self, &'static str, Code); 14] = [
        (Self::Invalid, "invalid", Code::InvalidArgument),
        (Self::TenantDeleted, "tenant_deleted", Code::InvalidArgument),
        (Self::NotFound, "not_found", Code::NotFound),
        (Self::StaleEpoch, "stale_epoch", Code::FailedPrecondition),
        (Self::NotServing, "not_serving", Code::FailedPrecondition),
        (Self::UnknownSeries, "unknown_series", Code::FailedPrecondition),
        (Self::Conflict, "conflict", Code::Aborted),
        (Self::Unavailable, "unavailable", Code::Unavailable),
        (Self::Overloaded, "overloaded", Code::ResourceExhausted),
        (Self::Limit, "limit", Code::OutOfRange),
        (Self::Timeout, "timeout", Code::DeadlineExceeded),
        (Self::Cancelled, "cancelled", Code::Cancelled),
        (Self::Corrupt, "corrupt", Code::DataLoss),
        (Self::Internal, "internal", Code::Internal),
    ];

    /// Returns the name that identifies the kind in RPC messages.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        Self::ALL.iter().find(|(kind, ..)| *kind == self).map_or("internal", |(_, name, _)| name)
    }

    fn code(self) -> Code {
        Self::ALL.iter().find(|(kind, ..)| *kind == self).map_or(Code::Internal, |(.., code)| *code)
    }

    fn from_code(code: Code) -> Self {
        Self::ALL.iter().find(|(.., c)| *c == code).map_or(Self::Internal, |(kind, ..)| *kind)
    }
}

impl FromStr for ErrorKind {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        Self::ALL.iter().find(|(_, n, _)| *n == name).map(|(kind, ..)| *kind).ok_or(())
    }
}

/// The error of a call between roles.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The error category.
    pub kind: ErrorKind,
    /// A human-readable, lowercase message that suggests a fix if one is known.
    pub message: String,
    /// How long to wait before retrying, if the server provided a hint.
    pub retry_after: Option<Duration>,
}

/// The gRPC metadata key for the error kind, because status codes are too coarse.
const KIND_KEY: &str = "tricord-error-kind";
/// The gRPC metadata key for the retry delay in milliseconds.
const RETRY_KEY: &str = "tricord-retry-after-ms";

impl Error {
    /// Creates an error with a human-readable message.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), retry_after: None }
    }

    /// Creates an [`ErrorKind::Overloaded`] error with a retry delay.
    pub fn overloaded(message: impl Into<String>, retry_after: Duration) -> Self {
        Self { kind: ErrorKind::Overloaded, message: message.into(), retry_after: Some(retry_after) }
    }

    /// Creates an [`ErrorKind::Internal`] error from any other error.
    pub fn internal(error: impl std::fmt::Display) -> Self {
        Self::new(ErrorKind::Internal, error.to_string())
    }

    /// Creates the error of a call that a service does not implement.
    pub(crate) fn unsupported(call: &str) -> Self {
        Self::new(ErrorKind::Invalid, format!("this service does not support the call {call}"))
    }

    /// Returns whether the same request may succeed later or on another node.
    #[must_use]
    pub fn retryable(&self) -> bool {
        use ErrorKind as K;
        matches!(
            self.kind,
            K::StaleEpoch | K::NotServing | K::Unavailable | K::Overloaded | K::Timeout | K::Conflict
        )
    }

    /// Converts the error to the `Failure` that reports it for one shard of a request.
    #[must_use]
    pub fn to_failure(&self) -> Failure {
        Failure {
            kind: self.kind.as_str().to_owned(),
            tenant_deleted: false,
            message: self.message.clone(),
            retry_after_ms: self.retry_after.map_or(0, |wait| wait.as_millis() as u64),
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let named_kind = failure.kind.parse().unwrap_or(ErrorKind::Internal);
        let kind = if failure.tenant_deleted { ErrorKind::TenantDeleted } else { named_kind };
        let retry_after = (failure.retry_after_ms > 0).then(|| Duration::from_millis(failure.retry_after_ms));
        Self { kind, message: failure.message, retry_after }
    }
}

impl From<TenantError> for Error {
    fn from(error: TenantError) -> Self {
        Self::new(ErrorKind::Invalid, error.to_string())
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let mut status = Self::new(error.kind.code(), error.message);
        status.metadata_mut().insert(KIND_KEY, MetadataValue::from_static(error.kind.as_str()));
        if let Some(wait) = error.retry_after {
            let wait: MetadataValue<Ascii> = (wait.as_millis() as u64).into();
            status.metadata_mut().insert(RETRY_KEY, wait);
        }
        status
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let header = |key: &str| status.metadata().get(key).and_then(|value| value.to_str().ok());
        let explicit_kind = header(KIND_KEY).and_then(|name| name.parse().ok());
        // A status without the kind key comes from the transport. A failed or broken connection is reported
        // as `Unavailable` or `Unknown`, and both can be retried on another node. So can a call to a process
        // with another RPC secret.
        let transport_kind = match status.code() {
            Code::Unknown | Code::Unauthenticated => ErrorKind::Unavailable,
            Code::ResourceExhausted | Code::OutOfRange => ErrorKind::Limit,
            // The transport reports an expired deadline as `Cancelled`. The code cannot mean a real
            // cancellation here, because a caller that cancels a call never receives its status.
            Code::Cancelled => ErrorKind::Timeout,
            // The peer is a different service or the previous release, so another address may work.
            _ if explicit_kind.is_none() && is_foreign_service(&status) => ErrorKind::Unavailable,
            code => ErrorKind::from_code(code),
        };
        let retry_after = header(RETRY_KEY).and_then(|wait| wait.parse().ok()).map(Duration::from_millis);
        let message = match explicit_kind {
            Some(_) => status.message().to_owned(),
            None if is_foreign_service(&status) => {
                "the server does not implement this RPC: the address is another kind of port or runs an \
                 older version"
                    .to_owned()
            }
            None => explain_protocol_mismatch(message_with_causes(&status)),
        };
        Self { kind: explicit_kind.unwrap_or(transport_kind), message, retry_after }
    }
}

/// Returns whether the status comes from a server that does not implement the called service.
fn is_foreign_service(status: &Status) -> bool {
    let http_errors = ["grpc-status header missing", "while receiving response with status"];
    status.code() == Code::Unimplemented || http_errors.iter().any(|part| status.message().contains(part))
}

/// Replaces the error that results from reading a TLS alert or an HTTP/1 response as an HTTP/2 frame.
fn explain_protocol_mismatch(message: String) -> String {
    if !message.contains("frame with invalid size") {
        return message;
    }
    "the response is not HTTP/2: the RPC port probably uses TLS and needs --rpc-tls, or the address is another kind \
     of port"
        .to_owned()
}

/// Returns the status message followed by its chain of causes, because "tcp connect error" is not actionable
/// without them.
fn message_with_causes(status: &Status) -> String {
    let mut message = status.message().to_owned();
    let mut cause = std::error::Error::source(status);
    while let Some(inner) = cause {
        let cause_message = inner.to_string();
        if !message.contains(&cause_message) {
            message = if message.is_empty() { cause_message } else { format!("{message}: {cause_message}") };
        }
        cause = inner.source();
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transport_cancellation_is_a_timeout() {
        assert_eq!(Error::from(Status::cancelled("Timeout expired")).kind, ErrorKind::Timeout);
        let cancelled = Error::new(ErrorKind::Cancelled, "canceled by the caller");
        assert_eq!(Error::from(Status::from(cancelled)).kind, ErrorKind::Cancelled);
    }

    #[test]
    fn call_to_a_process_with_another_secret_is_retried() {
        assert!(Error::from(Status::unauthenticated("the RPC secret is wrong")).retryable());
    }

    #[test]
    fn reports_foreign_service() {
        for status in [
            Status::unimplemented(""),
            Status::internal(
                "protocol error: invalid flag while receiving response with status: 404 Not Found",
            ),
        ] {
            let error = Error::from(status);
            assert!(error.kind == ErrorKind::Unavailable && error.message.contains("another kind of port"));
        }
        let internal = Error::from(Status::from(Error::new(
            ErrorKind::Internal,
            "while receiving response with status",
        )));
        assert_eq!(internal.kind, ErrorKind::Internal);
    }

    #[test]
    fn plaintext_call_to_a_tls_port_names_the_flag() {
        let cause = std::io::Error::other("connection error detected: frame with invalid size");
        let error = Error::from(Status::from_error(Box::new(cause)));
        assert!(error.message.contains("uses TLS and needs --rpc-tls"), "{error}");
    }

    #[test]
    fn reads_a_deleted_tenant_from_the_previous_release() {
        let failure = Failure { kind: "invalid".into(), tenant_deleted: true, ..Failure::default() };
        assert_eq!(Error::from(failure).kind, ErrorKind::TenantDeleted);
    }

    #[test]
    fn every_kind_round_trips_through_status_and_failure() {
        for (kind, ..) in ErrorKind::ALL {
            let error = Error { kind, message: "why".into(), retry_after: Some(Duration::from_millis(250)) };
            let through_status = Error::from(Status::from(error.clone()));
            assert_eq!((through_status.kind, through_status.retry_after), (kind, error.retry_after));
            assert_eq!(Error::from(error.to_failure()).kind, kind);
        }
    }
}
