//! Coordinates a test with the background senders of its oracles.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use tricord_testkit::eventually;

use super::TIMEOUT;

/// The state that one sender shares with its [`SenderGroup`].
#[derive(Default)]
pub(crate) struct SenderState {
    is_stopped: AtomicBool,
    has_ack: AtomicBool,
}

impl SenderState {
    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    pub(super) fn record_ack(&self) {
        self.has_ack.store(true, Ordering::Relaxed);
    }
}

/// Senders that start and stop together.
#[derive(Default)]
pub(super) struct SenderGroup {
    senders: Vec<(&'static str, Arc<SenderState>)>,
}

impl SenderGroup {
    /// Registers a sender. `signal` names it in errors.
    pub(super) fn add(&mut self, signal: &'static str) -> Arc<SenderState> {
        let state = Arc::new(SenderState::default());
        self.senders.push((signal, Arc::clone(&state)));
        state
    }

    /// Waits until every sender has an acknowledged request. An earlier fault or stop could leave an oracle with
    /// nothing to verify.
    pub(super) async fn wait_for_acks(&self) -> Result<()> {
        eventually(TIMEOUT, || async {
            for (signal, state) in &self.senders {
                ensure!(state.has_ack.load(Ordering::Relaxed), "no {signal} were acknowledged");
            }
            Ok(())
        })
        .await
    }

    /// Makes every sender return after its current request.
    pub(super) fn stop(&self) {
        for (_, state) in &self.senders {
            state.is_stopped.store(true, Ordering::Relaxed);
        }
    }
}
