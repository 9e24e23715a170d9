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
const TELL_AFTER: Duration = Duration::from_secs(4);
/// Interval between repeated warnings.
const TELL_AGAIN: Duration = Duration::from_secs(60);

/// Tracks whether the metadata service is reachable and logs changes.
pub(crate) struct Reach(Mutex<State>);

struct State {
    /// The last error of each address since the last successful response.
    failed: BTreeMap<String, String>,
    /// Time of the last successful response, or of startup if there was none.
    since: Instant,
    told: Option<Instant>,
    /// The cluster ID of the current shard map. Empty until the first map arrives.
    cluster_id: String,
}

impl Default for Reach {
    fn default() -> Self {
        let state =
            State { failed: BTreeMap::new(), since: Instant::now(), told: None, cluster_id: String::new() };
        Self(Mutex::new(state))
    }
}

impl Reach {
    /// Records that a member sent or confirmed the shard map.
    pub(crate) fn answered(&self, address: &str, map: &ShardMap) {
        let mut state = self.0.lock();
        if state.cluster_id != map.cluster_id {
            state.cluster_id.clone_from(&map.cluster_id);
            tracing::info!(cluster = map.cluster_id, metadata = address, "following the cluster's shard map");
        } else if state.told.is_some() {
            tracing::info!(metadata = address, "metadata answers again");
        }
        state.failed.clear();
        state.since = Instant::now();
        state.told = None;
    }

    /// Records a failure to get the shard map from `address`, and logs a rate-limited warning.
    pub(crate) fn failed(&self, address: &str, error: &Error) {
        let mut state = self.0.lock();
        state.failed.insert(address.to_owned(), error.message.clone());
        let is_time =
            state.told.map_or(state.since.elapsed() > TELL_AFTER, |told| told.elapsed() > TELL_AGAIN);
        if is_time {
            state.told = Some(Instant::now());
            let tried = state.tried();
            if state.cluster_id.is_empty() {
                tracing::warn!("{}", no_map(&tried));
            } else {
                tracing::warn!("no metadata member answers, the last shard map stays in use: {tried}");
            }
        }
    }

    /// Fails with a user-facing message if no shard map has been received yet.
    pub(crate) fn check(&self) -> Result<(), String> {
        let state = self.0.lock();
        match state.cluster_id.is_empty() {
            true => Err(no_map(&state.tried())),
            false => Ok(()),
        }
    }
}

impl State {
    fn tried(&self) -> String {
        let tried = self.failed.iter().map(|(address, error)| format!("{address}: {error}"));
        tried.collect::<Vec<_>>().join("; ")
    }
}

fn no_map(tried: &str) -> String {
    match tried {
        "" => "no shard map yet: the metadata members are being asked".to_owned(),
        // The member runs in this process, so there is no configured address to check.
        _ if tried.starts_with("local: ") => format!("no shard map yet: {}", &tried["local: ".len()..]),
        _ => format!(
            "no shard map yet, see that --metadata names the --rpc-listen of metadata members: {tried}"
        ),
    }
}

#[cfg(test)]
mod tests {
    use tricord_wire::ErrorKind;

    use super::*;

    #[test]
    fn what_was_tried_is_said_until_a_map_comes() {
        let reach = Reach::default();
        assert!(reach.check().unwrap_err().contains("are being asked"));
        reach.failed("a:1", &Error::new(ErrorKind::Unavailable, "connection refused"));
        reach.failed("b:1", &Error::new(ErrorKind::Timeout, "no answer in time"));
        let said = reach.check().unwrap_err();
        assert!(said.ends_with("a:1: connection refused; b:1: no answer in time"), "{said}");
        reach.answered("a:1", &ShardMap { cluster_id: "c".into(), ..ShardMap::default() });
        reach.failed("a:1", &Error::new(ErrorKind::Unavailable, "connection refused"));
        assert_eq!(reach.check(), Ok(()), "the last map stays in use");
    }
}
