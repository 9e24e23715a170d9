//! Serves the ingester's own listeners: OTLP over HTTP and gRPC, syslog and the tracing agents.

use std::sync::Arc;

use tokio::net::TcpListener;
use tricord_api::{declared_only, routes};
use tricord_http_server::serve_with_dynamic_routes;
use tricord_runtime::Shutdown;

use crate::ingester::Ingester;
use crate::receive::{ProtocolListener, grpc_routes, not_found, router};

/// The sockets of an ingester.
pub struct IngesterListeners {
    /// OTLP over gRPC (4317).
    pub otlp_grpc: TcpListener,
    /// OTLP over HTTP (4318).
    pub otlp_http: TcpListener,
    /// One listener per address for syslog and the tracing agents.
    pub optional: Vec<ProtocolListener>,
    /// Authenticates requests.
    pub web: tricord_auth::Authenticator,
}

/// Serves all listeners until shutdown. Remote write, the text format and the other log protocols share the
/// process' HTTP port through [`router`].
///
/// # Errors
/// Returns an error if a listener fails.
pub async fn run(
    ingester: Arc<Ingester>,
    listeners: IngesterListeners,
    metrics: &tricord_runtime::Metrics,
    shutdown: Shutdown,
) -> Result<(), tricord_http_server::Error> {
    let routes = router(Arc::clone(&ingester));
    let routes = tricord_http_server::instrument_router(routes, metrics);
    let routes = declared_only(routes, not_found);
    let http = serve_with_dynamic_routes(
        listeners.otlp_http,
        routes,
        shutdown.clone(),
        listeners.web.with_routes(routes::find_without_public_pages),
    );

    let grpc = tricord_http_server::serve_grpc(
        listeners.otlp_grpc,
        grpc_routes(Arc::clone(&ingester)),
        shutdown.clone(),
        listeners.web.for_writes(),
    );

    let serve = |listener: ProtocolListener| {
        listener.serve(Arc::clone(&ingester), listeners.web.clone(), shutdown.clone())
    };
    let optional = futures::future::try_join_all(listeners.optional.into_iter().map(serve));

    tokio::try_join!(http, grpc, optional)?;
    Ok(())
}
