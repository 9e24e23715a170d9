//! Restarts a server in place when its disk has free space again after it was full.
//!
//! The WAL, RocksDB and Raft stop permanently after a failed write, and the state in memory may then be ahead
//! of the disk. Startup already recovers from every such state, so the process executes itself again. It keeps
//! its process ID and needs no supervisor. Until then, it serves the requests that need no write.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tricord_file_io::disk_full;
use tricord_routing::NodeRole;
use tricord_runtime::{Shutdown, blocking};

use super::os;
use crate::server::process::ProcessContext;
use crate::server::{self, data_dir};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The free space that a restart waits for. With less, the disk would be full again immediately.
const MIN_FREE_BYTES: u64 = 32 << 20;
/// Size of the test write that detects exhausted quotas and inodes.
const PROBE_BYTES: usize = 1 << 20;
/// Time limit for the shutdown before a restart. Interrupting the shutdown is as safe as a crash.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Like [`server::run`], but replaces the process after a full disk, even if that made the startup fail.
pub(super) async fn run_server(role: NodeRole, process: ProcessContext, shutdown: Shutdown) -> Result<()> {
    // Resolve the executable now, because an upgrade may replace the file later.
    let command = os::current_command();
    let dir = process.settings.data_dir.clone();
    let server_shutdown = shutdown.child();
    let mut serving = Box::pin(server::run(role, process, server_shutdown.clone()));
    let mut space_freed = Box::pin(wait_for_freed_space(&dir));

    let exit = tokio::select! {
        result = &mut serving => Some(result),
        () = &mut space_freed => None,
    };

    match exit {
        Some(Err(error)) if disk_full::has_occurred() => {
            tracing::error!(error = format!("{error:#}"), "cannot run on a full disk");
            tokio::select! {
                () = shutdown.cancelled() => return Err(error),
                () = space_freed => {}
            }
        }
        Some(result) => return result,
        None => {
            server_shutdown.trigger();
            let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, &mut serving).await;
        }
    }

    if shutdown.is_triggered() {
        return Ok(());
    }
    let error = command.context("cannot restart after a full disk: the executable is unknown")?.exec();
    bail!("cannot restart after a full disk: {error}; start tricord again")
}

/// Waits until a write has found the disk full, and then until `dir` has free space.
async fn wait_for_freed_space(dir: &Path) {
    while !disk_full::has_occurred() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tracing::error!(
        dir = %dir.display(),
        required_bytes = MIN_FREE_BYTES,
        "the disk is full; waiting for free space; see docs/reference/ports-and-files.md#disk-space"
    );

    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let dir = dir.to_owned();
        if blocking(move || check_free_space(&dir)).await.is_ok() {
            break;
        }
    }
    tracing::warn!("the disk has free space again; restarting");
}

/// Checks the subdirectory of each role, because it may be a separate file system.
fn check_free_space(dir: &Path) -> io::Result<()> {
    let paths = data_dir::SUBDIRECTORIES.map(|name| dir.join(name));
    for path in paths.iter().filter(|path| path.is_dir()) {
        let stats = rustix::fs::statvfs(path.as_path())?;
        if stats.f_bavail.saturating_mul(stats.f_frsize) < MIN_FREE_BYTES {
            return Err(io::ErrorKind::StorageFull.into());
        }

        let mut probe = tempfile::tempfile_in(path)?;
        probe.write_all(&vec![1; PROBE_BYTES])?;
        probe.sync_data()?;
    }
    Ok(())
}
