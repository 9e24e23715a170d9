//! Ends uploads, streamed responses and other long-lived connections when their credential stops permitting them.

use std::convert::Infallible;
use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderValue};
use futures::FutureExt;
use futures::future::{BoxFuture, MaybeDone, maybe_done};
use hyper::body::{Frame, SizeHint};
use tricord_model::Tenant;

use super::Authenticator;
use crate::login::LoginError;
use crate::rejection::AuthRejection;
use crate::route::Route;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Repeats the authorization of a request. The authenticator applies it to the bodies of the request and the response,
/// so only a handler that upgrades the connection must extract and await it.
#[derive(Clone, Default)]
pub struct RevocationWatcher(Option<Arc<AuthorizedRequest>>);

struct AuthorizedRequest {
    authenticator: Authenticator,
    head: Request<()>,
}

impl RevocationWatcher {
    pub(super) fn new(authenticator: &Authenticator, request: &Request) -> Self {
        let mut head = Request::new(());
        *head.method_mut() = request.method().clone();
        *head.headers_mut() = request.headers().clone();
        // Without the header, a later check could succeed for another tenant.
        head.headers_mut().entry(Tenant::HEADER).or_insert(HeaderValue::from_static(Tenant::DEFAULT));
        if let Some(route) = Route::from_request(request) {
            head.extensions_mut().insert(route);
        }

        Self(Some(Arc::new(AuthorizedRequest { authenticator: authenticator.clone(), head })))
    }

    pub(super) fn from_extensions(extensions: &Extensions) -> Self {
        extensions.get().cloned().unwrap_or_default()
    }

    /// Waits until the request would be rejected, and returns the reason.
    pub async fn revoked(self) -> LoginError {
        let Some(request) = self.0 else { return pending().await };
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;

            if let Err(rejection) = request.check() {
                return rejection.into();
            }
        }
    }

    /// Makes a body fail after the revocation.
    pub(super) fn guard_body(self, body: Body) -> Body {
        if self.0.is_none() || body.is_end_stream() {
            return body;
        }
        Body::new(RevocableBody { body, revocation: maybe_done(self.revoked().boxed()) })
    }
}

impl<S: Sync> FromRequestParts<S> for RevocationWatcher {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::from_extensions(&parts.extensions))
    }
}

impl AuthorizedRequest {
    /// Uses only the cached credentials, so an outage of their source neither ends nor prolongs a connection.
    fn check(&self) -> Result<(), AuthRejection> {
        let config = self.authenticator.snapshot();
        if !config.requires_credentials() {
            return Ok(());
        }

        let mut request = self.head.clone().map(|()| Body::empty());
        let check = self.authenticator.check_authorization(&config, &mut request);
        match tokio::task::unconstrained(check).now_or_never() {
            None | Some(Err(AuthRejection::Unverifiable)) => Err(AuthRejection::Unauthenticated),
            Some(result) => result,
        }
    }
}

struct RevocableBody {
    body: Body,
    revocation: MaybeDone<BoxFuture<'static, LoginError>>,
}

impl HttpBody for RevocableBody {
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.revocation.poll_unpin(context).is_ready() {
            // The status is retryable, because a client whose token has expired may already have the next one.
            let status = tonic::Status::unavailable("the credentials were revoked or have expired");
            return Poll::Ready(Some(Err(status.into())));
        }
        Pin::new(&mut self.body).poll_frame(context).map_err(axum::Error::into_inner)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
