//! Repeats the calls that lack cold data on other replicas, because only one node may have lost the bucket.

use std::time::Instant;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};

use super::call::NodeResponse;
use super::retry::RetryState;
use super::{CallReport, ScatterExecutor, ScatterJob, ScatterResult};

impl ScatterExecutor {
    /// Replaces each response with gaps if other replicas have fewer. A failure leaves the partial result as it is.
    pub(super) async fn fill_cold_gaps(
        &self,
        job: &ScatterJob,
        fragment: &Bytes,
        state: &RetryState,
        result: &mut ScatterResult,
    ) {
        if result.calls.iter().all(|call| call.stats.cold.gaps.is_empty()) {
            return;
        }

        let repeats: Vec<_> =
            result.calls.iter().map(|call| self.repeat_call(job, fragment, state, call)).collect();
        for (index, responses) in join_all(repeats).await.into_iter().enumerate().rev() {
            let Some(responses) = responses else { continue };
            result.partials.remove(index);
            result.calls.remove(index);
            result.extend(responses);
        }
    }

    async fn repeat_call(
        &self,
        job: &ScatterJob,
        fragment: &Bytes,
        state: &RetryState,
        call: &CallReport,
    ) -> Option<Vec<NodeResponse>> {
        let map = self.cluster.map();
        let mut tried = state.tried.clone();
        tried.extend(call.shards.iter().map(|shard| (*shard, call.node)));

        let assigned = self.assign_replicas(job, &map, &call.shards, &tried, 0);
        if call.stats.cold.gaps.is_empty() || !assigned.unassigned.is_empty() {
            return None;
        }

        // If the bucket is down for all nodes, the query still needs time to return its partial result.
        let timeout = job.deadline.saturating_duration_since(Instant::now()) / 4;
        let start_call =
            |(node, shards)| self.call(job, map.cluster_id.clone(), node, shards, fragment.clone(), false);
        let calls: Vec<_> = assigned.by_node.into_iter().map(start_call).collect();
        let responses = tokio::time::timeout(timeout, try_join_all(calls)).await.ok()?.ok()?;

        let gaps: usize = responses.iter().map(|response| response.report.stats.cold.gaps.len()).sum();
        (gaps < call.stats.cold.gaps.len()).then_some(responses)
    }
}
