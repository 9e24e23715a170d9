//! Reads the memory use of a process from `/proc/PID/status`.

use anyhow::{Context, Result};

/// Returns a field such as `VmRSS`, in bytes.
pub(crate) fn memory_bytes(pid: u32, field: &str) -> Result<usize> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let value = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    let kib: usize = value.with_context(|| format!("no {field}"))?.trim().trim_end_matches(" kB").parse()?;
    Ok(kib * 1024)
}

/// Like [`memory_bytes`], in MiB.
pub(crate) fn memory_mib(pid: u32, field: &str) -> Result<u64> {
    Ok((memory_bytes(pid, field)? >> 20) as u64)
}
