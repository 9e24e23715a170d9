//! What all routes of the proxy have around them, as one layer: each further one costs every request some microseconds.

use std::any::Any;
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{Method, header};
use axum::response::Response;
use axum::routing::Route;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use prometheus_client::metrics::counter::Counter;
use tower::layer::layer_fn;
use tower::{Layer, Service};
use tower_http::compression::Compression;
use tower_http::cors::CorsLayer;
use tricord_model::Tenant;
use tricord_runtime::{Cors, fair, panic_text};

use super::respond;
use crate::error::Error;

/// Has what requests compute count for their tenant, so that no other one waits for that; turns panics into answers, and counts
/// them; compresses answers for those who take that; and tells browsers which pages may read them.
pub(super) fn around(routes: Router, cors: Option<CorsLayer>, panics: Counter) -> Router {
    let cors = cors.map(Arc::new);
    routes.layer(layer_fn(move |route| Serving {
        route: Compression::new(route).gzip(true),
        cors: cors.clone(),
        panics: panics.clone(),
    }))
}

#[derive(Clone)]
struct Serving {
    route: Compression<Route>,
    cors: Option<Arc<CorsLayer>>,
    panics: Counter,
}

impl Service<Request> for Serving {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let is_of_page =
            || request.headers().contains_key(header::ORIGIN) || request.method() == Method::OPTIONS;
        if let Some(cors) = self.cors.as_ref().filter(|_| is_of_page()) {
            return Box::pin(cors.layer(Self { cors: None, ..self.clone() }).call(request));
        }
        let (varies, tenant) =
            (self.cors.is_some(), request.headers().get(Tenant::HEADER).and_then(|name| name.to_str().ok()));
        let (asker, panics) = (fair::asker_of(tenant.unwrap_or(Tenant::DEFAULT)), self.panics.clone());
        let answer = self.route.call(request).map_ok(move |mut answer| {
            if varies {
                answer.headers_mut().append(header::VARY, Cors::VARY);
            }
            answer.map(Body::new)
        });
        let answer = AssertUnwindSafe(answer).catch_unwind().unwrap_or_else(move |panic| {
            panics.inc();
            Ok(panicked(&*panic))
        });
        Box::pin(fair::working_on(asker, answer))
    }
}

fn panicked(panic: &(dyn Any + Send)) -> Response {
    let text = panic_text(panic);
    tracing::error!(panic = text, "a request panicked: this is a bug");
    respond(&Error::Internal(format!("unexpected error: {text}")))
}
