//! The temporary single-process server of the demo.

use std::net::TcpListener;
use std::sync::Arc;

use anyhow::{Context, Result};
use tempfile::TempDir;
use tokio::sync::Notify;
use tricord_cli::client::connect_address;
use tricord_routing::NodeRole;
use tricord_runtime::Shutdown;

use super::notifications;
use crate::config::{CliOverrides, Settings, web_config};
use crate::server;
use crate::server::process::ProcessContext;

const ANY_PORT: &str = "127.0.0.1:0";

/// A server that has not started yet. Dropping it removes its temporary directory.
pub(super) struct LocalServer {
    process: ProcessContext,
    directory: TempDir,
}

impl LocalServer {
    /// Chooses the directory, the ports and the notification files of `tenant`, and initializes logging. Flags
    /// override these choices.
    pub(super) fn new(overrides: &CliOverrides, tenant: Option<&str>) -> Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("tricord-demo-")
            .tempdir()
            .context("cannot create a temporary directory")?;
        let data_dir = directory.path().to_str().context("the temporary directory's path is not UTF-8")?;
        let default_http = Settings::default().http_listen;
        let uses_default_port = overrides.flag_paths().all(|path| path != "http_listen")
            && TcpListener::bind(&default_http).is_ok();
        let notification_files = notifications::set_up(directory.path(), tenant, overrides)?;
        let mut defaults = vec![
            ("data_dir", data_dir),
            ("http_listen", if uses_default_port { default_http.as_str() } else { ANY_PORT }),
            ("rpc_listen", ANY_PORT),
            ("otlp_grpc_listen", ANY_PORT),
            ("otlp_http_listen", ANY_PORT),
            ("log", "warn"),
            // The data is small and disposable, and both settings shorten the time to load it.
            ("shards", "8"),
            ("querier.fsync", "interval"),
        ];
        defaults.extend(notification_files.iter().map(|(setting, file)| (*setting, file.as_str())));
        let mut settings = overrides.load_flags_with_defaults(&defaults)?;
        assign_free_ports(&mut settings)?;
        let process = ProcessContext::new(settings);
        let settings = &process.settings;
        let telemetry_buffers = settings.own_telemetry.then(|| process.telemetry_buffers.clone());
        tricord_telemetry::init_logging(settings.log_format, &settings.log, telemetry_buffers)?;
        Ok(Self { process, directory })
    }

    /// Delays inspection until the result is notified. A half-loaded history would look like data that has stopped.
    pub(super) fn delay_inspection(&mut self) -> Arc<Notify> {
        Arc::clone(self.process.inspection_start.get_or_insert_default())
    }

    /// Returns the base URL of the HTTP listener.
    pub(super) fn url(&self) -> String {
        let settings = &self.process.settings;
        let scheme = if web_config::has_tls(&settings.web_config) { "https" } else { "http" };
        format!("{scheme}://{}", connect_address(&settings.http_listen))
    }

    /// Runs the server, and `work` after the server is ready. Stops both if either ends or `shutdown` is
    /// triggered. `work` never starts if a port is in use, so it cannot reach another server.
    pub(super) async fn run_with(
        self,
        work: impl Future<Output = Result<()>>,
        shutdown: Shutdown,
    ) -> Result<()> {
        let Self { mut process, directory } = self;
        let ready = Arc::new(Notify::new());
        process.on_ready = Some(Arc::clone(&ready));
        let serve = async {
            let result = server::run(NodeRole::All, process, shutdown.clone()).await;
            shutdown.trigger();
            result
        };
        let work_when_ready = async {
            ready.notified().await;
            work.await
        };
        let work_until_shutdown = async {
            let result = tokio::select! {
                result = work_when_ready => result,
                () = shutdown.cancelled() => Ok(()),
            };
            shutdown.trigger();
            result
        };
        let (served, worked) = tokio::join!(serve, work_until_shutdown);
        let removed = directory.close().context("cannot remove the temporary directory");
        worked.and(served).and(removed)
    }
}

/// Replaces each port 0 with a free port, because the client and the setup snippets need the real addresses.
fn assign_free_ports(settings: &mut Settings) -> Result<()> {
    let addresses = [
        &mut settings.http_listen,
        &mut settings.rpc_listen,
        &mut settings.otlp_grpc_listen,
        &mut settings.otlp_http_listen,
    ];
    // All listeners stay open until the end, so that the ports differ.
    let mut listeners = Vec::new();
    for address in addresses.into_iter().filter(|address| address.ends_with(":0")) {
        let listener =
            TcpListener::bind(address.as_str()).with_context(|| format!("cannot listen on {address}"))?;
        listeners.push((address, listener));
    }
    for (address, listener) in &mut listeners {
        **address = listener.local_addr()?.to_string();
    }
    Ok(())
}
