//! A process-wide record that a durable write has failed because the disk was full.
//!
//! A server restarts itself if this has happened and space is free again. Do not record failures that their
//! caller recovers from, such as those of caches and compaction output.

use std::io::{Error, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};

static HAS_OCCURRED: AtomicBool = AtomicBool::new(false);

/// Records that a write has failed because the disk was full.
pub fn record() {
    HAS_OCCURRED.store(true, Ordering::Relaxed);
}

/// Calls [`record`] if `error` reports a full disk or an exceeded quota.
pub fn observe(error: &Error) {
    if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
        record();
    }
}

/// Returns whether [`record`] has been called in this process.
#[must_use]
pub fn has_occurred() -> bool {
    HAS_OCCURRED.load(Ordering::Relaxed)
}
