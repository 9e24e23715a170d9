//! The channel through which a running source publishes its targets and failures.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tricord_model::HumanDuration;
use tricord_relabel::LabelSet;

/// Shorter refresh intervals are raised to this value.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the time between two refreshes of a source.
pub(crate) fn refresh_interval(configured: Option<HumanDuration>, default: Duration) -> Duration {
    configured.map_or(default, Duration::from).max(MIN_REFRESH_INTERVAL)
}

/// The labels of each target, with `__address__` and the `__meta_` labels.
pub type DiscoveredTargets = Arc<[Arc<LabelSet>]>;

/// The latest result of a source.
#[derive(Debug)]
pub(crate) struct SourceState {
    pub(crate) targets: DiscoveredTargets,
    pub(crate) error: Option<String>,
    /// Whether the source has succeeded or failed at least once.
    pub(crate) is_ready: bool,
}

/// Updates the state of one source. Subscribers are notified only if the state changes.
#[derive(Clone, Debug)]
pub(crate) struct TargetPublisher(watch::Sender<SourceState>);

impl TargetPublisher {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(SourceState { targets: Vec::new().into(), error: None, is_ready: false }))
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<SourceState> {
        self.0.subscribe()
    }

    /// Replaces the targets and clears the error.
    pub(crate) fn publish(&self, targets: DiscoveredTargets) {
        self.update(Some(targets), None);
    }

    /// Sets the error and keeps the targets.
    pub(crate) fn fail(&self, error: String) {
        self.update(None, Some(error));
    }

    /// Replaces the error, and the targets if they are given. A persistent error is logged once.
    pub(crate) fn update(&self, targets: Option<DiscoveredTargets>, error: Option<String>) {
        self.0.send_if_modified(|state| {
            let mut is_modified = !std::mem::replace(&mut state.is_ready, true);
            if let Some(targets) = targets {
                is_modified |= targets != state.targets;
                // Even equal targets are stored, because comparing shared labels next time is cheaper.
                state.targets = targets;
            }
            if error != state.error {
                if let Some(error) = error.as_deref() {
                    tracing::warn!(error, "service discovery failed; keeping the last known targets");
                }
                state.error = error;
                is_modified = true;
            }
            is_modified
        });
    }
}
