//! Tracks the errors of each metadata address for logs and readiness checks, so that a misconfigured address
//! is visible. Once a shard map has been received, a metadata outage does not affect readiness, because the
//! last map stays in use.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tricord_routing::ShardMap;
use tricord_wire::Error;

/// Time without a response before the first warning is logged. A leader election takes less time.
const FIRST_WARNING_DELAY: Duration = Duration::from_secs(4);
/// Interval between repeated warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Tracks whether the metadata service is reachable and logs changes.
pub(crate) struct ConnectivityTracker(Mutex<ConnectivityState>);

struct ConnectivityState {
    /// The last error of each address since the last successful response.
    errors: BTreeMap<String, String>,
    /// Time of the last successful response, or of startup if there was none.
    last_success: Instant,
    last_warning: Option<Instant>,
    /// The cluster ID of the current shard map. Empty until the first map arrives.
    cluster_id: String,
}

impl Default for ConnectivityTracker {
    fn default() -> Self {
        let state = ConnectivityState {
            errors: BTreeMap::new(),
            last_success: Instant::now(),
            last_warning: None,
            cluster_id: String::new(),
        };
        Self(Mutex::new(state))
    }
}

impl ConnectivityTracker {
    /// Records that a member sent or confirmed the shard map.
    pub(crate) fn record_success(&self, address: &str, map: &ShardMap) {
        let mut state = self.0.lock();
        if state.cluster_id != map.cluster_id {
            state.cluster_id.clone_from(&map.cluster_id);
            tracing::info!(cluster = map.cluster_id, metadata = address, "following the cluster's shard map");
        } else if state.last_warning.is_some() {
            tracing::info!(metadata = address, "metadata service is reachable again");
        }
        state.errors.clear();
        state.last_success = Instant::now();
        state.last_warning = None;
    }

    /// Records a failure to get the shard map from `address`, and logs a rate-limited warning.
    pub(crate) fn record_failure(&self, address: &str, error: &Error) {
        let mut state = self.0.lock();
        state.errors.insert(address.to_owned(), error.message.clone());
        let should_warn =
            state.last_warning.map_or(state.last_success.elapsed() > FIRST_WARNING_DELAY, |last_warning| {
                last_warning.elapsed() > WARNING_INTERVAL
            });
        if should_warn {
            state.last_warning = Some(Instant::now());
            let errors = state.format_errors();
            if state.cluster_id.is_empty() {
                tracing::warn!("{}", no_map_message(&errors));
            } else {
                tracing::warn!("no metadata member is reachable; using the last shard map: {errors}");
            }
        }
    }

    /// Fails with a user-facing message if no shard map has been received yet.
    pub(crate) fn check(&self) -> Result<(), String> {
        let state = self.0.lock();
        if state.cluster_id.is_empty() { Err(no_map_message(&state.format_errors())) } else { Ok(()) }
    }
}

impl ConnectivityState {
    fn format_errors(&self) -> String {
        let errors = self.errors.iter().map(|(address, error)| format!("{address}: {error}"));
        errors.collect::<Vec<_>>().join("; ")
    }
}

fn no_map_message(errors: &str) -> String {
    match errors {
        "" => "no shard map yet: connecting to the metadata members".to_owned(),
        // The member runs in this process, so there is no configured address to check.
        _ if errors.starts_with("local: ") => format!("no shard map yet: {}", &errors["local: ".len()..]),
        _ => format!(
            "no shard map yet; check that --metadata lists the --rpc-listen addresses of the metadata \
             members: {errors}"
        ),
    }
}

#[cfg(test)]
mod tests {
    use tricord_wire::ErrorKind;

    use super::*;

    #[test]
    fn reports_errors_until_first_map() {
        let tracker = ConnectivityTracker::default();
        assert!(tracker.check().unwrap_err().contains("connecting to the metadata members"));
        tracker.record_failure("a:1", &Error::new(ErrorKind::Unavailable, "connection refused"));
        tracker.record_failure("b:1", &Error::new(ErrorKind::Timeout, "request timed out"));
        let message = tracker.check().unwrap_err();
        assert!(message.ends_with("a:1: connection refused; b:1: request timed out"), "{message}");
        tracker.record_success("a:1", &ShardMap { cluster_id: "c".into(), ..ShardMap::default() });
        tracker.record_failure("a:1", &Error::new(ErrorKind::Unavailable, "connection refused"));
        assert_eq!(tracker.check(), Ok(()), "the last map stays in use");
    }
}
