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
        let help = "Requests that were refused before anything was done for them";
        Self(metrics.family("tricord_web_refused_total", help))
    }

    pub(crate) fn count(&self, refusal: &AuthRejection) {
        self.0.get_or_create(&ReasonLabel { reason: refusal.reason() }).inc();
    }
}

/// The reason why a request is rejected.
#[derive(Debug)]
pub(crate) enum AuthRejection {
    /// The credentials are missing or invalid. Clients drop their data.
    Unknown,
    /// The principal is not authorized, for the given reason. Clients drop their data.
    Forbidden(String),
    /// Too many password checks are pending. Clients retry.
    Busy,
    /// The source of tokens or keys is unreachable. Clients retry.
    Unverifiable,
    /// The listener's rate limit is exceeded. Clients retry after the given delay.
    TooMany(Duration),
}

impl AuthRejection {
    /// Returns the value of the `reason` label.
    fn reason(&self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Forbidden(_) => "forbidden",
            Self::Busy | Self::Unverifiable => "unjudged",
            Self::TooMany(_) => "rate",
        }
    }

    fn text(&self) -> &str {
        match self {
            Self::Unknown => "name, password or token is wrong or missing",
            Self::Forbidden(why) => why,
            Self::Busy => "too many passwords are being checked: come back shortly",
            Self::Unverifiable => {
                "nobody can say at the moment whether your token is right: come back shortly"
            }
            Self::TooMany(_) => {
                "more requests than rate_limit of the web configuration allows: come back shortly"
            }
        }
    }

    pub(crate) fn http(self) -> Response {
        let (status, name, value) = match &self {
            Self::Unknown => {
                (StatusCode::UNAUTHORIZED, header::WWW_AUTHENTICATE, r#"Basic realm="tricord""#.to_owned())
            }
            Self::Forbidden(why) => return (StatusCode::FORBIDDEN, format!("{why}\n")).into_response(),
            Self::Busy | Self::Unverifiable => {
                (StatusCode::SERVICE_UNAVAILABLE, header::RETRY_AFTER, "1".to_owned())
            }
            Self::TooMany(wait) => {
                let seconds = wait.as_secs_f64().ceil().max(1.0);
                (StatusCode::TOO_MANY_REQUESTS, header::RETRY_AFTER, seconds.to_string())
            }
        };
        (status, [(name, value)], format!("{}\n", self.text())).into_response()
    }

    pub(crate) fn grpc(self) -> Response {
        let text = self.text();
        let status = match &self {
            Self::Unknown => tonic::Status::unauthenticated(text),
            Self::Forbidden(_) => tonic::Status::permission_denied(text),
            // Collectors retry after `UNAVAILABLE`, but not after the other codes that would fit.
            Self::Busy | Self::Unverifiable | Self::TooMany(_) => tonic::Status::unavailable(text),
        };
        status.into_http::<Body>()
    }
}
