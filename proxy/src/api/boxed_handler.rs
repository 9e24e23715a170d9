//! Type erasure for the handlers that take a [`RequestContext`].
//!
//! axum compiles the extractors and a stack of services once per handler type. Boxed handlers share one type
//! per signature, which shortens the build.

use std::sync::Arc;

use axum::extract::{FromRequestParts, Request, State};
use axum::handler::Handler;
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;

use super::context::RequestContext;
use crate::state::Proxy;

type ResponseFuture = BoxFuture<'static, Response>;
type HandlerFn<P> = dyn Fn(State<Proxy>, P, RequestContext) -> ResponseFuture + Send + Sync;

/// A type-erased handler. `P` extracts its path parameters.
pub(super) struct BoxedHandler<P>(Arc<HandlerFn<P>>);

impl<P> Clone for BoxedHandler<P> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<P: FromRequestParts<Proxy> + Send + 'static> Handler<(), Proxy> for BoxedHandler<P> {
    type Future = ResponseFuture;

    fn call(self, request: Request, proxy: Proxy) -> ResponseFuture {
        let handler =
            move |state: State<Proxy>, path: P, context: RequestContext| self.0(state, path, context);
        Handler::call(handler, request, proxy)
    }
}

/// Boxes a handler without path parameters.
pub(super) fn boxed<F>(handler: fn(State<Proxy>, RequestContext) -> F) -> BoxedHandler<()>
where
    F: Future<Output: IntoResponse> + Send + 'static,
{
    BoxedHandler(Arc::new(move |state, (), context| {
        Box::pin(async move { handler(state, context).await.into_response() })
    }))
}

/// Boxes a handler with path parameters, or with another extractor.
pub(super) fn boxed_with_path<P, F>(handler: fn(State<Proxy>, P, RequestContext) -> F) -> BoxedHandler<P>
where
    P: Send + 'static,
    F: Future<Output: IntoResponse> + Send + 'static,
{
    BoxedHandler(Arc::new(move |state, path, context| {
        Box::pin(async move { handler(state, path, context).await.into_response() })
    }))
}
