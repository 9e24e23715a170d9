//! Operating system setup of the process: resource limits, the allocator and signals.

use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Resource, Rlimit, getppid, getrlimit, setrlimit};

use crate::server::reload;

/// The variable with jemalloc's options.
const OPTIONS_VARIABLE: &str = "_RJEM_MALLOC_CONF";
/// Freed pages are returned immediately, and only two arenas keep free blocks.
const SMALL_MEMORY_OPTIONS: &str = "dirty_decay_ms:0,narenas:2";
/// RocksDB and zstd use glibc's allocator, in which each thread's heap would keep the size of its own peak.
const GLIBC_VARIABLES: [(&str, &str); 2] = [("MALLOC_ARENA_MAX", "1"), ("MALLOC_MMAP_THRESHOLD_", "131072")];
/// With a memory limit below this size, the allocator returns freed pages immediately.
const SMALL_MEMORY_LIMIT_BYTES: u64 = 1 << 30;

/// Under a small memory limit, replaces the process with the same command, configured to return freed pages
/// immediately. Otherwise about 100 MiB of them stay resident under write load. jemalloc reads its options
/// before `main`, and changing them later would need unsafe code.
pub(super) fn configure_allocator(memory_limit_bytes: u64) -> Result<()> {
    if memory_limit_bytes >= SMALL_MEMORY_LIMIT_BYTES || std::env::var_os(OPTIONS_VARIABLE).is_some() {
        return Ok(());
    }

    let Some(mut command) = current_command() else { return Ok(()) };
    command.env(OPTIONS_VARIABLE, SMALL_MEMORY_OPTIONS);
    command.envs(GLIBC_VARIABLES.into_iter().filter(|(name, _)| std::env::var_os(name).is_none()));

    let error = command.exec();
    bail!(
        "cannot re-execute tricord: {error}; set the environment variable {OPTIONS_VARIABLE}={SMALL_MEMORY_OPTIONS}"
    )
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

/// Does the first steps of every command that runs a server. After them, SIGHUP does not terminate the process.
pub(super) fn prepare_server(parent: Option<i32>) -> Result<()> {
    drop(reload::listen_for_sighup()?);
    exit_with_parent(parent)
}

/// Kills this process when the `parent` process exits for any reason. Used by the children of
/// `local-cluster`.
fn exit_with_parent(parent: Option<i32>) -> Result<()> {
    let Some(parent) = parent else { return Ok(()) };
    tricord_platform::exit_with_parent().context("cannot watch the parent process")?;
    // The parent may have exited before it was watched.
    if getppid() != Pid::from_raw(parent) {
        bail!("parent process {parent} has already exited");
    }
    Ok(())
}
