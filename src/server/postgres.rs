//! Binds and serves the PostgreSQL listener of a query proxy.

use anyhow::{Result, ensure};
use tokio::net::TcpListener;
use tricord_routing::NodeRole;

use crate::config::Settings;

/// Binds `--postgres-listen` if it is set and the role serves queries.
pub(super) async fn bind(role: NodeRole, settings: &Settings) -> Result<Option<TcpListener>> {
    if settings.postgres_listen.is_empty() || !matches!(role, NodeRole::All | NodeRole::Proxy) {
        return Ok(None);
    }
    let has_sql = cfg!(feature = "sql");
    ensure!(
        has_sql,
        "--postgres-listen requires SQL, but this binary was built without the Cargo feature `sql`"
    );
    Ok(Some(tricord_http_server::bind(&settings.postgres_listen, "--postgres-listen").await?))
}

/// Serves PostgreSQL clients until the frontend shuts down.
#[cfg(feature = "sql")]
pub(super) fn start(
    listener: Option<TcpListener>,
    process: &mut crate::server::process::ProcessContext,
    proxy: &tricord_proxy::Proxy,
) {
    let Some(listener) = listener else { return };
    let deps = tricord_postgres::PostgresDeps {
        sql: proxy.sql().clone(),
        authenticator: process.client_auth.clone(),
        scheduler: process.scheduler.clone(),
        metrics: process.metrics.clone(),
        shutdown: process.frontend_shutdown.clone(),
    };
    process.spawn_frontend(async move {
        tricord_postgres::serve(listener, deps).await;
        Ok(())
    });
}
