//! The shard map watch stream. It sends the current map immediately, then each newer version, and a keepalive
//! every second that confirms the version. Every message also carries the current rules revision, the
//! version of the configuration store and the addresses of the other members.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream;
use tokio::sync::watch;
use tokio::time::timeout_at;
use tricord_metadata_client::convert;
use tricord_runtime::{GaugeGuard, next_aligned_instant};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use super::MetadataMember;
use crate::raft::RaftGroup;
use crate::state::ClusterState;

/// Interval at which an unchanged map version is confirmed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The state of one watch stream.
struct MapWatcher {
    states: watch::Receiver<Arc<ClusterState>>,
    group: Arc<RaftGroup>,
    shutdown: tricord_runtime::Shutdown,
    /// The newest map version that the client has.
    version: u64,
    /// The rules revision that was last sent to the client.
    rules_revision: u64,
    sent_first_message: bool,
    _watch_gauge: GaugeGuard,
}

impl MetadataMember {
    pub(super) fn watch_map(
        &self,
        request: &pb::WatchRequest,
    ) -> Result<ResponseStream<pb::ShardMap>, Error> {
        self.record_foreign_call(&request.cluster_id, None);
        self.step_down_if_superseded(&request.cluster_id, request.version)?;
        let watcher = MapWatcher {
            states: self.states.subscribe(),
            group: self.require_group()?,
            shutdown: self.shutdown.clone(),
            version: request.version,
            rules_revision: 0,
            sent_first_message: false,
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
        let state = self.states.borrow_and_update().clone();
        if !state.is_bootstrapped() {
            return Err(unavailable("the cluster is being created"));
        }

        self.sent_first_message = true;
        self.rules_revision = state.rules.revision;
        if state.version > self.version {
            self.version = state.version;
            return Ok(pb::ShardMap {
                rules_revision: self.rules_revision,
                store_version: state.store_version(),
                other_members: self.group.other_members(),
                ..convert::map_to_proto(&state.map())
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
}

fn unavailable(message: &str) -> Error {
    Error::new(ErrorKind::Unavailable, message)
}
