//! The route of the current write request, for log lines. Most writes are not traced, and have no span that
//! would add the route to their log lines.

use axum::extract::{MatchedPath, Request};
use axum::response::Response;
use futures::future::BoxFuture;
use tokio::task::futures::TaskLocalFuture;

tokio::task_local! {
    static ROUTE: Option<MatchedPath>;
}

/// A handler's future, within which [`current_route`] returns the route of its request.
pub(crate) type RouteScope = TaskLocalFuture<Option<MatchedPath>, BoxFuture<'static, Response>>;

/// Handles a request with its route as the current route.
pub(crate) fn with_route<F>(request: Request, handle: impl FnOnce(Request) -> F) -> RouteScope
where
    F: Future<Output = Response> + Send + 'static,
{
    let route = request.extensions().get::<MatchedPath>().cloned();
    let response: BoxFuture<'static, Response> = Box::pin(handle(request));
    ROUTE.scope(route, response)
}

/// Returns the route of the current HTTP or OTLP/gRPC request, or `None` for other writes, such as scrapes.
pub(crate) fn current_route() -> Option<MatchedPath> {
    ROUTE.try_with(Option::clone).ok().flatten()
}
