//! Operating system setup of the process: resource limits, the allocator and signals.

use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Resource, Rlimit, getppid, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};
use tricord_runtime::Shutdown;

use crate::cli::stderr;

/// The variable that sets how long mimalloc keeps freed pages, in milliseconds. The default is one second.
const PURGE_DELAY_VARIABLE: &str = "MIMALLOC_PURGE_DELAY";
/// Further allocator settings for small memory limits.
const ALLOCATOR_VARIABLES: [(&str, &str); 4] = [
    // Release full pages from their thread, so that an idle thread does not keep blocks that others have freed.
    ("MIMALLOC_PAGE_FULL_RETAIN", "0"),
    ("MIMALLOC_GENERIC_COLLECT", "1000"),
    // RocksDB and zstd use glibc's allocator, in which each thread's heap would keep the size of its own peak.
    ("MALLOC_ARENA_MAX", "1"),
    ("MALLOC_MMAP_THRESHOLD_", "131072"),
];
/// With a memory limit below this size, the allocator returns freed pages immediately.
const SMALL_MEMORY_LIMIT_BYTES: u64 = 1 << 30;

/// Under a small memory limit, replaces the process with the same command, configured to return freed pages
/// immediately. Otherwise about 100 MiB of them stay resident under write load. mimalloc reads its options
/// before `main`, and changing them later would need unsafe code.
pub(super) fn configure_allocator(memory_limit_bytes: u64) -> Result<()> {
    if memory_limit_bytes >= SMALL_MEMORY_LIMIT_BYTES || std::env::var_os(PURGE_DELAY_VARIABLE).is_some() {
        return Ok(());
    }
    let Some(mut command) = current_command() else { return Ok(()) };
    command.env(PURGE_DELAY_VARIABLE, "0");
    command
        .envs(ALLOCATOR_VARIABLES.into_iter().filter(|(variable, _)| std::env::var_os(variable).is_none()));
    let error = command.exec();
    bail!("cannot re-execute tricord: {error}; set the environment variable {PURGE_DELAY_VARIABLE}=0")
}

/// Returns the command that started this process, or `None` if its executable is unknown.
pub(super) fn current_command() -> Option<Command> {
    let mut arguments = std::env::args_os();
    let mut command = Command::new(std::env::current_exe().ok()?);
    command.arg0(arguments.next()?).args(arguments);
    Some(command)
}

/// Raises the soft limit on open files to the hard limit. With the usual default of 1024, idle connections
/// could keep the store from opening its files.
pub(super) fn raise_open_file_limit() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    // The process also works with the lower limit.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

/// Kills this process when the `parent` process exits for any reason. Used by the children of
/// `local-cluster`.
pub(super) fn exit_with_parent(parent: Option<i32>) -> Result<()> {
    let Some(parent) = parent else { return Ok(()) };
    tricord_platform::exit_with_parent().context("cannot watch the parent process")?;
    // The parent may have exited before it was watched.
    if getppid() != Pid::from_raw(parent) {
        bail!("parent process {parent} has already exited");
    }
    Ok(())
}

/// Returns a [`Shutdown`] that is triggered by the first SIGINT or SIGTERM. A second signal exits
/// immediately.
pub(super) fn shutdown_on_signals() -> Result<Shutdown> {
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
