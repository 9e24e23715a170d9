//! The operating system calls that differ between Linux and other Unix systems.
//!
//! `linux` uses `/proc`, cgroups and Linux-only system calls. `portable` has the same functions, and uses only
//! POSIX calls and utilities. The tests compile both modules on Linux, so that the fallbacks keep working.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(not(target_os = "linux"))]
pub use portable::*;

/// The scheduling state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessState {
    /// At least one thread is running or sleeping.
    Running,
    /// A signal has stopped every thread.
    Stopped,
    /// The process does not exist, or is a zombie whose threads have all exited.
    Exited,
}

impl ProcessState {
    /// Combines the state codes of a process's threads, as `ps` and `/proc` print them.
    fn from_codes(codes: &str) -> Self {
        if matches!(codes, "" | "Z" | "X") {
            Self::Exited
        } else if codes.chars().all(|code| code == 'T') {
            Self::Stopped
        } else {
            Self::Running
        }
    }
}

/// Returns the user and system CPU time that this process has used.
#[must_use]
pub fn process_cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// Returns the user and system CPU time that this thread has used.
#[must_use]
pub fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests;
