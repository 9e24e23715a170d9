//! Reads CPU time, memory usage and disk usage from the Linux kernel.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result};

/// The unit of CPU time in `/proc` (`USER_HZ`), which is 100 on all common Linux architectures.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the user and system CPU time of all threads of a process, in seconds.
///
/// # Errors
/// Fails if the process has exited or its `stat` file cannot be parsed.
pub(crate) fn cpu_s(pid: u32) -> Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).context("the server process has exited")?;
    // Skip the process name, which is in parentheses and may contain spaces.
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks = |index: usize| fields.get(index).and_then(|field| field.parse::<f64>().ok());
    let used = ticks(11).zip(ticks(12)).map(|(user, system)| (user + system) / TICKS_PER_SECOND);
    used.context("unexpected format of /proc/PID/stat")
}

/// Returns the busy time of all CPUs since boot, in seconds.
pub(crate) fn machine_cpu_s() -> f64 {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    let fields = stat.lines().next().unwrap_or_default().split_whitespace().skip(1);
    let ticks: Vec<f64> = fields.filter_map(|field| field.parse().ok()).collect();
    // Sum user, nice, system, irq, softirq and steal, but not idle and iowait.
    [0, 1, 2, 5, 6, 7].iter().filter_map(|index| ticks.get(*index)).sum::<f64>() / TICKS_PER_SECOND
}

/// Returns the machine's total memory.
///
/// # Errors
/// Fails if `/proc/meminfo` cannot be read or parsed.
pub(crate) fn total_memory_bytes() -> Result<u64> {
    let info = fs::read_to_string("/proc/meminfo").context("cannot read /proc/meminfo")?;
    let kib = info.lines().find_map(|line| line.strip_prefix("MemTotal:")?.split_whitespace().next());
    Ok(kib.context("/proc/meminfo has no MemTotal")?.parse::<u64>()? * 1024)
}

/// Memory usage of a process, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemoryUsage {
    /// Peak resident set size, including mapped files.
    pub(crate) peak: u64,
    /// Current resident memory that is not backed by a file.
    pub(crate) anonymous: u64,
}

/// Returns the memory usage of a process.
///
/// # Errors
/// Fails if the process has exited.
pub(crate) fn memory(pid: u32) -> Result<MemoryUsage> {
    let status =
        fs::read_to_string(format!("/proc/{pid}/status")).context("the server process has exited")?;
    let bytes = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let kib =
            line.and_then(|rest| rest.split_whitespace().next()).and_then(|kib| kib.parse::<u64>().ok());
        kib.unwrap_or_default() * 1024
    };
    Ok(MemoryUsage { peak: bytes("VmHWM:"), anonymous: bytes("RssAnon:") })
}

/// Resets the peak resident set size of a process to its current size.
///
/// # Errors
/// Fails if the process has exited or belongs to another user.
pub(crate) fn reset_peak_memory(pid: u32) -> Result<()> {
    fs::write(format!("/proc/{pid}/clear_refs"), "5").context("cannot reset the server's peak memory")
}

/// Visits all files under `dir` recursively, skipping files that are deleted concurrently.
fn walk_files(dir: &Path, visit: &mut dyn FnMut(&Path, &fs::Metadata)) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(metadata) = fs::symlink_metadata(entry.path()) else { continue };
        if metadata.is_dir() {
            walk_files(&entry.path(), visit);
        } else if metadata.is_file() {
            visit(&entry.path(), &metadata);
        }
    }
}

/// Returns the total size of the files under `dir`. A file with several hard links counts once.
pub(crate) fn dir_size_bytes(dir: &Path) -> u64 {
    let (mut seen_inodes, mut bytes) = (std::collections::HashSet::new(), 0);
    walk_files(dir, &mut |_, metadata| {
        if seen_inodes.insert(metadata.ino()) {
            bytes += metadata.len();
        }
    });
    bytes
}

/// Evicts all files under `dir` from the page cache.
pub(crate) fn drop_page_cache(dir: &Path) {
    rustix::fs::sync();
    walk_files(dir, &mut |path, _| {
        if let Ok(file) = fs::File::open(path) {
            tricord_platform::evict_from_page_cache(&file);
        }
    });
}
