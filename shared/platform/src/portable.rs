//! Fallbacks for other Unix systems, such as macOS. Hints to the kernel have no effect.

#![cfg_attr(target_os = "linux", allow(dead_code, unreachable_pub, reason = "only tests use this module"))]

use std::fs::{self, File};
use std::os::fd::BorrowedFd;
use std::os::unix::process::parent_id;
use std::process::{self, Command};
use std::time::Duration;
use std::{io, thread};

use rustix::process::{Signal, getpid, kill_process};

use crate::ProcessState;

const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs a utility and returns its trimmed output.
fn run(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns the machine's memory.
#[must_use]
pub fn total_memory_bytes() -> Option<u64> {
    let read = |name| run("getconf", &[name])?.parse::<u64>().ok();
    read("_PHYS_PAGES")?.checked_mul(read("PAGESIZE")?)
}

/// Returns the resident memory of this process.
#[must_use]
pub fn resident_bytes() -> Option<u64> {
    let kib: u64 = run("ps", &["-o", "rss=", "-p", &process::id().to_string()])?.parse().ok()?;
    Some(kib * 1024)
}

/// Returns `None`, because POSIX has no way to count threads.
#[must_use]
pub fn thread_count() -> Option<u64> {
    None
}

/// Returns the number of open file descriptors of this process.
#[must_use]
pub fn open_file_count() -> Option<u64> {
    Some(fs::read_dir("/dev/fd").ok()?.count() as u64)
}

/// Returns the state of a process.
#[must_use]
pub fn process_state(pid: u32) -> ProcessState {
    let state = run("ps", &["-o", "stat=", "-p", &pid.to_string()]).unwrap_or_default();
    ProcessState::from_codes(state.get(..1).unwrap_or_default())
}

/// Kills this process when its current parent exits.
///
/// # Errors
/// Fails if the thread that watches the parent cannot be started.
pub fn exit_with_parent() -> io::Result<()> {
    let parent = parent_id();
    let watch = move || {
        while parent_id() == parent {
            thread::sleep(PARENT_POLL_INTERVAL);
        }
        kill_process(getpid(), Signal::KILL)
    };

    thread::Builder::new().name("parent-watcher".to_owned()).spawn(watch).map(drop)
}

/// Has no effect.
pub fn disable_huge_pages() {}

/// Has no effect.
pub fn prefetch(_file: &File, _offset: u64, _bytes: u64) {}

/// Has no effect.
pub fn limit_unsent_bytes(_socket: BorrowedFd<'_>, _bytes: u32) {}
