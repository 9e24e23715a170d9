//! The shutdown signal for all tasks of a process. Each task decides how to finish its work.

use tokio_util::sync::CancellationToken;

/// A cancellation token. Triggering it affects all its clones and children.
#[derive(Clone, Debug, Default)]
pub struct Shutdown(CancellationToken);

impl Shutdown {
    /// Creates a token that is not triggered.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Signals all tasks to finish. Idempotent.
    pub fn trigger(&self) {
        self.0.cancel();
    }

    /// Waits until the token is triggered. Returns immediately if it already is.
    pub async fn cancelled(&self) {
        self.0.cancelled().await;
    }

    /// Returns whether the token is triggered.
    #[must_use]
    pub fn is_triggered(&self) -> bool {
        self.0.is_cancelled()
    }

    /// Creates a token that is triggered with this one, but can also be triggered separately to stop
    /// components in order.
    #[must_use]
    pub fn child(&self) -> Self {
        Self(self.0.child_token())
    }
}
