//! Chooses the WAL position at which a backup ends for each shard.
//!
//! Shards are copied one after another, so their copies end at different times. Span metrics need a
//! consistent cut across shards: a shard counts its spans for a period, appends a WAL entry that ends the
//! period, and writes the counts to other shards. If a backup contains the counts but not that entry, the
//! spans are counted twice after a restore. If it contains the entry but not the counts, the counts are lost.
//! The backup therefore extends every copy with WAL entries, up to the positions that all shards had at one
//! point in time.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tricord_metadata_client::ClusterHandle;
use tricord_wire::proto::datanode as pb;

use crate::node_status;

/// Timeout of a status request. A data node that exceeds it is ignored.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of attempts to read all positions while no span metrics period ends.
const MAX_ATTEMPTS: usize = 20;
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The highest positions that any replica of a shard reports.
#[derive(Clone, Copy, Default)]
struct ShardProgress {
    committed_seq: u64,
    span_period_seq: u64,
}

type ClusterProgress = BTreeMap<u32, ShardProgress>;

/// Returns the committed position of every shard that a data node reports.
///
/// Reading the positions is not atomic. They are consistent if no span metrics period ended during the read.
/// To verify this, each attempt also reads the progress before and afterward. If all attempts fail, the
/// positions of the last attempt are returned.
pub(crate) async fn find_positions(cluster: &ClusterHandle) -> BTreeMap<u32, u64> {
    let mut point = ClusterProgress::new();
    for _ in 0..MAX_ATTEMPTS {
        let before = read_progress(cluster).await;
        point = read_progress(cluster).await;
        if is_consistent(&before, &point, &read_progress(cluster).await) {
            break;
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
    point.into_iter().map(|(shard, progress)| (shard, progress.committed_seq)).collect()
}

fn is_consistent(before: &ClusterProgress, point: &ClusterProgress, after: &ClusterProgress) -> bool {
    // A shard's `span_period_seq` is the position of the WAL entry that ended its latest span metrics period.
    // If that entry was already committed in `before`, it was appended before any position in `point` was
    // read.
    after.iter().all(|(shard, after)| {
        let has_period_end = |progress: &ClusterProgress| {
            progress.get(shard).is_some_and(|progress| progress.committed_seq >= after.span_period_seq)
        };
        has_period_end(before) && has_period_end(point)
    })
}

async fn read_progress(cluster: &ClusterHandle) -> ClusterProgress {
    let map = cluster.map();
    let mut nodes = node_status::replica_nodes(&map);
    nodes.retain(|node| map.node(*node).is_some_and(|info| info.alive));
    let statuses = join_all(nodes.into_iter().map(|node| async move {
        tokio::time::timeout(STATUS_TIMEOUT, node_status::request_status(cluster, node, false))
            .await
            .ok()?
            .ok()
    }));
    let mut progress = ClusterProgress::new();
    for status in statuses.await.into_iter().flatten() {
        let is_in_sync = |replica: &&pb::ReplicaStatus| {
            let config = map.shards.get(replica.shard as usize);
            config.is_some_and(|config| config.in_sync.iter().any(|node| node.0 == status.node))
        };
        for replica in status.replicas.iter().filter(is_in_sync) {
            let shard = progress.entry(replica.shard).or_default();
            shard.committed_seq = shard.committed_seq.max(replica.committed_seq);
            shard.span_period_seq = shard.span_period_seq.max(replica.span_period_seq);
        }
    }
    progress
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_is_inconsistent_if_a_period_ends_while_it_is_read() {
        let progress_at = |committed_seq, span_period_seq| {
            ClusterProgress::from([(0, ShardProgress { committed_seq, span_period_seq })])
        };
        assert!(is_consistent(&progress_at(5, 3), &progress_at(7, 3), &progress_at(9, 3)));
        assert!(!is_consistent(&progress_at(5, 3), &progress_at(7, 6), &progress_at(9, 6)));
        assert!(!is_consistent(&progress_at(5, 3), &progress_at(7, 3), &progress_at(9, 8)));
        assert!(
            !is_consistent(&progress_at(5, 6), &progress_at(7, 6), &progress_at(9, 6)),
            "the period end was not committed yet"
        );
    }
}
