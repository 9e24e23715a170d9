//! Limits the free memory that glibc's allocator keeps for RocksDB and zstd.
//!
//! glibc creates up to eight arenas per core, and returns free memory only from their ends. The blocks of RocksDB's
//! cache move between the arenas over time, so each arena would eventually keep the size of its own peak.

use std::time::Duration;

const TRIM_INTERVAL: Duration = Duration::from_secs(30);
const ARENA_LIMIT_VARIABLE: &str = "MALLOC_ARENA_MAX";

/// Allows one arena per core, unless the environment sets a limit, and starts a thread that returns the free pages
/// inside the arenas. Call it before any other thread starts.
#[expect(unsafe_code, reason = "mallopt and malloc_trim have no safe wrappers")]
pub fn limit_glibc_heap() {
    if std::env::var_os(ARENA_LIMIT_VARIABLE).is_none() {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        // SAFETY: The function takes no pointers, and no other thread allocates yet.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, cores as libc::c_int) };
    }

    // The process also works without the thread.
    let _ = std::thread::Builder::new().name("malloc-trim".to_owned()).spawn(|| {
        loop {
            std::thread::sleep(TRIM_INTERVAL);
            // SAFETY: The function is thread-safe, and affects only free memory.
            unsafe { libc::malloc_trim(0) };
        }
    });
}
