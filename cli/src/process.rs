//! Sets up the logging and the signal handlers of a command.

use anyhow::{Context, Result};
use tokio::signal::unix::{SignalKind, signal};
use tricord_runtime::Shutdown;
use tricord_telemetry::LogFormat;

use crate::stderr;

/// Logs only warnings and errors, for commands that print their result.
pub fn init_command_logging() -> Result<()> {
    Ok(tricord_telemetry::init_logging(LogFormat::Text, "warn", None)?)
}

/// Returns a [`Shutdown`] that is triggered by the first SIGINT or SIGTERM. A second signal exits
/// immediately.
pub fn shutdown_on_signals() -> Result<Shutdown> {
    let shutdown = Shutdown::new();
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot install the signal handler")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot install the signal handler")?;
    let task_shutdown = shutdown.clone();
    tokio::spawn(async move {
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            if task_shutdown.is_triggered() {
                stderr::print("tricord: received a second signal; exiting immediately\n");
                std::process::exit(130);
            }
            task_shutdown.trigger();
        }
    });
    Ok(shutdown)
}
