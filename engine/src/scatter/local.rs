//! Fast path to a data node in this process that has all shards. For a small fragment, replica selection,
//! encoding and decoding take longer than the execution.

use std::sync::Arc;
use std::time::Instant;

use tricord_fragment::LocalNode;
use tricord_model::{NodeId, ShardId};

use super::{ScatterExecutor, ScatterJob, ScatterResult, select_shards};
use crate::resources::{QueryResources, estimate_partial_bytes};

/// A data node in this process.
pub(super) type LocalDataNode = (NodeId, Arc<dyn LocalNode>);

impl ScatterExecutor {
    /// Registers the data node in this process. Only the first call has an effect.
    pub fn set_local(&self, node: NodeId, service: Arc<dyn LocalNode>) {
        let _ = self.local.set((node, service));
    }

    /// Runs `job` synchronously on the local data node. Returns `None` unless that node is the only in-sync
    /// replica of all the job's shards and can respond immediately.
    pub(super) fn try_run_inline(&self, job: &ScatterJob) -> Option<ScatterResult> {
        let (node, service) = self.local.get()?;
        let map = self.cluster.map();
        let started = Instant::now();
        if map.shards.is_empty() || started >= job.deadline {
            return None;
        }
        let ids: Vec<ShardId> = select_shards(job, &map);
        let mut shards = Vec::with_capacity(ids.len());
        for id in &ids {
            shards.push((*id, map.shard(*id).filter(|config| config.in_sync == [*node])?.epoch));
        }
        let (mut partial, bytes) = service.try_execute_inline(&job.tenant, &shards, &job.fragment)?;
        let resources = QueryResources::try_reserve(estimate_partial_bytes(&partial, bytes), &self.memory)?;
        let report = self.record_call(*node, ids, &mut partial, started.elapsed(), bytes);
        Some(ScatterResult { partials: vec![partial], missing: Vec::new(), calls: vec![report], resources })
    }
}
