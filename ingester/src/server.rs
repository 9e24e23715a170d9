//! Serves the ingester's own listeners: OTLP over HTTP and gRPC, and syslog.

use std::sync::Arc;

use tokio::net::TcpListener;
use tricord_runtime::Shutdown;

use crate::ingester::Ingester;
use crate::receive::{SyslogListener, grpc_routes, not_found, router, run_syslog};

/// The sockets of an ingester.
pub struct IngesterListeners {
    /// OTLP over gRPC (4317).
    pub otlp_grpc: TcpListener,
    /// OTLP over HTTP (4318).
    pub otlp_http: TcpListener,
    /// One syslog listener per address.
    pub syslog: Vec<SyslogListener>,
    /// Authenticates OTLP requests.
    pub web: tricord_auth::Authenticator,
}

/// Serves OTLP and syslog until shutdown. Remote write, the text format and the other log protocols share the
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
    let routes = router(Arc::clone(&ingester)).fallback(not_found);
    let routes = tricord_http_server::instrument_router(routes, metrics);
    let http =
        tricord_http_server::serve_http(listeners.otlp_http, routes, shutdown.clone(), listeners.web.clone());
    let grpc = tricord_http_server::serve_grpc(
        listeners.otlp_grpc,
        grpc_routes(Arc::clone(&ingester)),
        shutdown.clone(),
        listeners.web,
    );
    let syslog = async {
        let run = |listener| run_syslog(Arc::clone(&ingester), listener, shutdown.clone());
        futures::future::join_all(listeners.syslog.into_iter().map(run)).await;
        Ok(())
    };
    tokio::try_join!(http, grpc, syslog)?;
    Ok(())
}
