//! The shard map watch stream. It sends the current map immediately, then each newer version, and a keepalive
//! every second that confirms the version. Every message also carries the current rules revision.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream;
use tokio::sync::watch;
use tokio::time::timeout;
use tricord_metadata_client::convert;
use tricord_runtime::GaugeGuard;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use super::Member;
use crate::raft::Group;
use crate::state::State;

/// Interval at which an unchanged map version is confirmed.
const CONFIRM: Duration = Duration::from_secs(1);

/// The state of one watch stream.
struct Follower {
    states: watch::Receiver<Arc<State>>,
    group: Arc<Group>,
    shutdown: tricord_runtime::Shutdown,
    /// The newest map version that the client has.
    version: u64,
    /// The rules revision that was last sent to the client.
    rules: u64,
    greeted: bool,
    _counted: GaugeGuard,
}

impl Member {
    pub(super) fn follow(&self, request: &pb::WatchRequest) -> Result<ResponseStream<pb::ShardMap>, Error> {
        self.note_call(&request.cluster_id, None);
        self.give_way(&request.cluster_id, request.version)?;
        let follower = Follower {
            states: self.states.subscribe(),
            group: self.joined()?,
            shutdown: self.shutdown.clone(),
            version: request.version,
            rules: 0,
            greeted: false,
            _counted: GaugeGuard::new(&self.metrics.watches),
        };
        Ok(stream::unfold(Some(follower), next).boxed())
    }
}

/// Returns the next stream item. The stream ends after an error, and the client then connects to another
/// member.
async fn next(follower: Option<Follower>) -> Option<(Result<pb::ShardMap, Error>, Option<Follower>)> {
    let mut follower = follower?;
    match follower.next().await {
        Ok(map) => Some((Ok(map), Some(follower))),
        Err(error) => Some((Err(error), None)),
    }
}

impl Follower {
    async fn next(&mut self) -> Result<pb::ShardMap, Error> {
        if self.greeted {
            let is_news =
                |state: &Arc<State>| state.version > self.version || state.rules.revision > self.rules;
            let newer = self.states.wait_for(is_news);
            tokio::select! {
                () = self.shutdown.cancelled() => return Err(away("this metadata member stops")),
                // The code below handles both a new state and a timeout.
                _ = timeout(CONFIRM, newer) => {}
            }
        }
        // A partitioned member must not confirm a map that may be stale.
        if !self.group.leadership().current {
            return Err(away("this metadata member knows no leader"));
        }
        let state = self.states.borrow_and_update().clone();
        if !state.is_bootstrapped() {
            return Err(away("the cluster is being created"));
        }
        self.greeted = true;
        self.rules = state.rules.revision;
        if state.version > self.version {
            self.version = state.version;
            return Ok(pb::ShardMap { rules_revision: self.rules, ..convert::map_to_proto(&state.map()) });
        }
        Ok(pb::ShardMap {
            version: state.version,
            cluster_id: state.cluster_id.clone(),
            rules_revision: self.rules,
            ..Default::default()
        })
    }
}

fn away(text: &str) -> Error {
    Error::new(ErrorKind::Unavailable, text)
}
