//! HTTP and gRPC responses for rejected requests, and the metric that counts them.

use std::time::Duration;

use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tricord_runtime::Metrics;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ReasonLabel {
    reason: &'static str,
}

/// Counter of rejected requests by reason.
#[derive(Clone, Debug, Default)]
pub(crate) struct RejectionMetrics(Family<ReasonLabel, Counter>);

impl RejectionMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let help = "Requests rejected by authentication, authorization or the listener's rate limit";
        Self(metrics.family("tricord_web_refused_total", help))
    }

    pub(crate) fn count(&self, rejection: &AuthRejection) {
        self.0.get_or_create(&ReasonLabel { reason: rejection.reason() }).inc();
    }
}

/// The reason why a request is rejected.
#[derive(Debug)]
pub(crate) enum AuthRejection {
    /// The credentials are missing or invalid. Clients drop their data.
    Unauthenticated,
    /// The principal is not authorized, for the given reason. Clients drop their data.
    Forbidden(String),
    /// The RPC secrets of the caller and the server differ, as the message describes. Callers try another process.
    UntrustedPeer(&'static str),
    /// Too many password checks are pending. Clients retry.
    Busy,
    /// The source of tokens or keys is unreachable. Clients retry.
    Unverifiable,
    /// The process does not know yet whether clients must authenticate. Clients retry.
    Starting,
    /// The listener's rate limit is exceeded. Clients retry after the given delay.
    RateLimited(Duration),
}

impl AuthRejection {
    /// Returns the value of the `reason` label.
    fn reason(&self) -> &'static str {
        match self {
            Self::Unauthenticated | Self::UntrustedPeer(_) => "unknown",
            Self::Forbidden(_) => "forbidden",
            Self::Busy | Self::Unverifiable | Self::Starting => "unjudged",
            Self::RateLimited(_) => "rate",
        }
    }

    pub(crate) fn message(&self) -> &str {
        match self {
            Self::Unauthenticated => "missing or invalid user name, password or token",
            Self::Forbidden(reason) => reason,
            Self::UntrustedPeer(reason) => reason,
            Self::Busy => "too many pending password checks; retry later",
            Self::Unverifiable => {
                "cannot verify the token because the metadata service or OIDC provider is unavailable; \
                 retry later"
            }
            Self::Starting => "tricord is starting: see /health/ready",
            Self::RateLimited(_) => "rate limit exceeded (rate_limit in the web configuration); retry later",
        }
    }

    pub(crate) fn into_http_response(self) -> Response {
        let (status, name, value) = match &self {
            Self::Unauthenticated => {
                (StatusCode::UNAUTHORIZED, header::WWW_AUTHENTICATE, r#"Basic realm="tricord""#.to_owned())
            }
            Self::Forbidden(_) | Self::UntrustedPeer(_) => {
                return (StatusCode::FORBIDDEN, format!("{}\n", self.message())).into_response();
            }
            Self::Busy | Self::Unverifiable | Self::Starting => {
                (StatusCode::SERVICE_UNAVAILABLE, header::RETRY_AFTER, "1".to_owned())
            }
            Self::RateLimited(retry_after) => {
                let seconds = retry_after.as_secs_f64().ceil().max(1.0);
                (StatusCode::TOO_MANY_REQUESTS, header::RETRY_AFTER, seconds.to_string())
            }
        };
        (status, [(name, value)], format!("{}\n", self.message())).into_response()
    }

    pub(crate) fn into_grpc_response(self) -> Response {
        let message = self.message();
        let status = match &self {
            Self::Unauthenticated | Self::UntrustedPeer(_) => tonic::Status::unauthenticated(message),
            Self::Forbidden(_) => tonic::Status::permission_denied(message),
            // Collectors retry after `UNAVAILABLE`, but not after the other codes that would fit.
            Self::Busy | Self::Unverifiable | Self::Starting | Self::RateLimited(_) => {
                tonic::Status::unavailable(message)
            }
        };
        status.into_http::<Body>()
    }
}
