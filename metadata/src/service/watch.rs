//! The shard map watch stream. It sends the current map immediately, then each newer version, and a keepalive
//! every second that confirms the version. Every message also carries the current rules revision, the
//! version of the configuration store and the addresses of the other members.
//!
//! A failure in a large cluster changes thousands of shards, each with its own version. A watcher therefore
//! skips versions if the member has many watchers, and receives only the differences.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};
use tricord_metadata_client::convert;
use tricord_routing::PREVIOUS_FORMAT_LEVEL;
use tricord_runtime::{GaugeGuard, next_aligned_instant};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use super::format_level::UNSUPPORTED_FORMAT_LEVEL;
use super::map_history::MapHistory;
use super::{MetadataMember, check_serving};
use crate::raft::RaftGroup;
use crate::state::ClusterState;

/// Interval at which an unchanged map version is confirmed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between two maps to one watcher grows by this value for each of the member's watchers. This
/// limits a member to about 5,000 maps per second.
const MAP_INTERVAL_PER_WATCHER: Duration = Duration::from_micros(200);

/// The state of one watch stream.
struct MapWatcher {
    states: watch::Receiver<Arc<ClusterState>>,
    history: Arc<Mutex<MapHistory>>,
    group: Arc<RaftGroup>,
    shutdown: tricord_runtime::Shutdown,
    /// The newest map version that the client has.
    version: u64,
    /// The rules revision that was last sent to the client.
    rules_revision: u64,
    sent_first_message: bool,
    /// Whether `history` has recorded `version`, so that the next map can be a delta.
    has_delta_base: bool,
    /// The earliest time of the next message, if the last one was a map.
    paused_until: Option<Instant>,
    /// The number of this member's watchers.
    watchers: Gauge,
    _watch_gauge: GaugeGuard,
}

impl MetadataMember {
    pub(super) fn watch_map(
        &self,
        request: &pb::WatchRequest,
    ) -> Result<ResponseStream<pb::ShardMap>, Error> {
        self.record_foreign_call(&request.cluster_id, None);
        self.step_down_if_superseded(&request.cluster_id, request.version)?;
        if !request.accepts_deltas {
            self.check_peer("the calling process", UNSUPPORTED_FORMAT_LEVEL)?;
        }
        // Reject only the first watch. A process that has one stays ready, and would serve with outdated tokens and routes.
        if request.version == 0 {
            self.check_peer("the calling process", request.format_level.max(PREVIOUS_FORMAT_LEVEL))?;
        }

        let watcher = MapWatcher {
            states: self.states.subscribe(),
            history: self.map_history.clone(),
            group: self.require_group()?,
            shutdown: self.shutdown.clone(),
            version: request.version,
            rules_revision: 0,
            sent_first_message: false,
            has_delta_base: false,
            paused_until: None,
            watchers: self.metrics.watches.clone(),
            _watch_gauge: GaugeGuard::new(&self.metrics.watches),
        };
        Ok(stream::unfold(Some(watcher), next_stream_item).boxed())
    }
}

/// Returns the next stream item. The stream ends after an error, and the client then connects to another
/// member.
async fn next_stream_item(
    watcher: Option<MapWatcher>,
) -> Option<(Result<pb::ShardMap, Error>, Option<MapWatcher>)> {
    let mut watcher = watcher?;
    match watcher.next_message().await {
        Ok(map) => Some((Ok(map), Some(watcher))),
        Err(error) => Some((Err(error), None)),
    }
}

impl MapWatcher {
    async fn next_message(&mut self) -> Result<pb::ShardMap, Error> {
        if let Some(paused_until) = self.paused_until.take() {
            sleep_until(paused_until).await;
        }
        if self.sent_first_message {
            let has_changed = |state: &Arc<ClusterState>| {
                state.version > self.version || state.rules.revision > self.rules_revision
            };
            let newer = self.states.wait_for(has_changed);
            tokio::select! {
                () = self.shutdown.cancelled() => return Err(unavailable("this metadata member is shutting down")),
                // The code below handles both a new state and a timeout.
                _ = timeout_at(next_aligned_instant(KEEPALIVE_INTERVAL), newer) => {}
            }
        }

        // A partitioned member must not confirm a map that may be stale.
        if !self.group.leader_status().has_leader {
            return Err(unavailable("this metadata member has no known leader"));
        }
        let (state, delta) = self.read_state();
        check_serving(&state)?;

        self.sent_first_message = true;
        self.rules_revision = state.rules.revision;
        self.has_delta_base = state.version >= self.version;
        if state.version > self.version {
            self.version = state.version;
            self.paused_until = Some(next_aligned_instant(self.map_interval()));
            return Ok(pb::ShardMap {
                rules_revision: self.rules_revision,
                store_version: state.store_version(),
                other_members: self.group.other_members(),
                ..delta.unwrap_or_else(|| convert::map_to_proto(&state.map()))
            });
        }

        Ok(pb::ShardMap {
            version: state.version,
            cluster_id: state.cluster_id.clone(),
            rules_revision: self.rules_revision,
            store_version: state.store_version(),
            other_members: self.group.other_members(),
            ..Default::default()
        })
    }

    /// Returns the current state, and the delta from the client's map if the state is newer and has one.
    fn read_state(&mut self) -> (Arc<ClusterState>, Option<pb::ShardMap>) {
        // Reading the state under the lock ensures that the history records the versions in order.
        let mut history = self.history.lock();
        let state = self.states.borrow_and_update().clone();
        history.record(&state);

        let needs_delta = self.has_delta_base && state.version > self.version;
        let delta = if needs_delta { history.delta_since(self.version) } else { None };
        (state, delta)
    }

    fn map_interval(&self) -> Duration {
        let watchers = u32::try_from(self.watchers.get()).unwrap_or(0);
        (MAP_INTERVAL_PER_WATCHER * watchers).min(KEEPALIVE_INTERVAL)
    }
}

fn unavailable(message: &str) -> Error {
    Error::new(ErrorKind::Unavailable, message)
}
