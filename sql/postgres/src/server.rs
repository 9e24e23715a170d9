//! Accepts connections, limits their number and drains them on shutdown.

use std::sync::Arc;
use std::time::Duration;

use pgwire::messages::PgWireFrontendMessage;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tricord_auth::Authenticator;
use tricord_runtime::{FairScheduler, Metrics, Shutdown, TenantSemaphore, fair_scheduler};
use tricord_sql_planner::SqlEngine;

use crate::cancel::CancelRegistry;
use crate::error::{Error, Result, sqlstate};
use crate::runner::QueryRunner;
use crate::session::Session;
use crate::settings::SharedSettings;
use crate::startup;
use crate::transport::Transport;

/// Maximum number of sessions per tenant.
const MAX_SESSIONS: usize = 500;
/// Exceeds the sessions of all tenants, so that cancel requests arrive while all sessions are in use. Further
/// connections wait in the kernel's queue.
const MAX_CONNECTIONS: usize = 1_000;
/// Timeout for the TLS handshake and authentication together.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long running statements may continue after a shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The services of the process that the PostgreSQL listener uses.
pub struct PostgresDeps {
    /// Runs the queries.
    pub sql: Arc<SqlEngine>,
    /// Provides the TLS configuration and checks credentials.
    pub authenticator: Authenticator,
    /// Charges the work of a session to its tenant.
    pub scheduler: FairScheduler,
    /// Receives the listener's metrics.
    pub metrics: Metrics,
    /// Stops the listener.
    pub shutdown: Shutdown,
}

/// The state that all connections share.
struct ListenerState {
    deps: PostgresDeps,
    cancellations: CancelRegistry,
    session_slots: TenantSemaphore,
}

/// Serves PostgreSQL clients until shutdown, then waits a limited time for running statements.
pub async fn serve(listener: TcpListener, deps: PostgresDeps) {
    let gauge = deps.metrics.gauge("tricord_postgres_connections", "Open connections of PostgreSQL clients");
    let shutdown = deps.shutdown.clone();
    let state = Arc::new(ListenerState {
        deps,
        cancellations: CancelRegistry::default(),
        session_slots: TenantSemaphore::new(MAX_SESSIONS),
    });
    let mut connections = JoinSet::new();
    loop {
        let count = connections.len();
        gauge.set(count as i64);
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            accepted = listener.accept(), if count < MAX_CONNECTIONS => accepted,
            Some(_) = connections.join_next() => continue,
        };
        match accepted {
            Ok((socket, _)) => {
                connections.spawn(serve_connection(socket, Arc::clone(&state)));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    if timeout(DRAIN_TIMEOUT, drained).await.is_err() {
        tracing::warn!(connections = connections.len(), "drain timeout expired; closing active connections");
    }
}

async fn serve_connection(socket: TcpStream, state: Arc<ListenerState>) {
    let _ = socket.set_nodelay(true);
    let deadline = Instant::now() + STARTUP_TIMEOUT;
    let negotiation = startup::negotiate(Transport::new(Box::new(socket)), &state.deps.authenticator);
    let (mut transport, message) = match timeout_at(deadline, negotiation).await {
        Ok(Ok(negotiated)) => negotiated,
        Ok(Err(error)) => return tracing::debug!(%error, "invalid start of a PostgreSQL connection"),
        Err(_) => return tracing::debug!("timed out waiting for a PostgreSQL startup message"),
    };
    let result = serve_client(&mut transport, message, deadline, &state).await;
    transport.close(result.err()).await;
}

/// Handles a cancel request, or authenticates the client before `deadline` and runs its session.
async fn serve_client(
    transport: &mut Transport,
    message: PgWireFrontendMessage,
    deadline: Instant,
    state: &ListenerState,
) -> Result<()> {
    let deps = &state.deps;
    let request = match message {
        PgWireFrontendMessage::Startup(request) => request,
        PgWireFrontendMessage::CancelRequest(request) => {
            if let Some(secret) = request.secret_key.as_i32() {
                state.cancellations.cancel((request.pid, secret));
            }
            return Ok(());
        }
        _ => return Err(Error::fatal(sqlstate::PROTOCOL_VIOLATION, "expected a startup message")),
    };
    let client = timeout_at(deadline, startup::authenticate(transport, &request, &deps.authenticator))
        .await
        .map_err(|_| Error::fatal(sqlstate::QUERY_CANCELED, "authentication timeout"))??;
    let _slot = state.session_slots.try_acquire(&client.tenant).ok_or_else(|| {
        let message = format!("too many connections: the limit is {MAX_SESSIONS}; close idle connections");
        Error::fatal(sqlstate::TOO_MANY_CONNECTIONS, message)
    })?;
    let cancel = state.cancellations.register();
    let settings = startup::finish(transport, &request, &client, cancel.key)?;
    let tenant = deps.scheduler.context(client.tenant.as_str());
    let login = client.login.clone();
    let database = client.tenant.clone();
    let runner = QueryRunner {
        sql: Arc::clone(&deps.sql),
        authenticator: deps.authenticator.clone(),
        client,
        process_id: cancel.key.0,
        settings: Arc::new(SharedSettings::new(settings)),
    };
    let session = Session::new(transport, cancel, runner);

    tokio::select! {
        result = fair_scheduler::with_tenant(tenant, session.run(&deps.shutdown)) => result,
        reason = deps.authenticator.wait_for_revocation(&login, &database) => Err(reason.into()),
    }
}
