//! Cancellation of blocking work whose caller has stopped waiting.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Sets a cancellation flag when its request is dropped or times out.
pub(crate) struct CancelOnDrop(pub(crate) Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
