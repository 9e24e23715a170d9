//! Routes profiles. Each upload becomes one chunk with its own symbols, in the batch of one shard.

use tricord_model::Labels;
use tricord_profile::{ChunkBuilder, SERVICE_LABEL};
use tricord_routing::profile_shard;

use super::ShardRouter;
use crate::config::TenantLimits;
use crate::decode::DecodeBudget;
use crate::decode::labels::truncate_for_message;
use crate::decode::profiles::{DecodedProfile, ProfileSink};
use crate::error::Error;
use crate::limits::check_label_limits;

impl ShardRouter {
    /// Runs `decode` with a sink that routes each upload immediately. `limit` is the maximum decoded size of
    /// all uploads in bytes.
    pub fn add_profiles<R>(
        &mut self,
        limit: usize,
        decode: impl FnOnce(&mut dyn ProfileSink) -> Result<R, Error>,
    ) -> Result<R, Error> {
        decode(&mut ProfileRouter { router: self, budget: DecodeBudget::new(limit) })
    }
}

struct ProfileRouter<'a> {
    router: &'a mut ShardRouter,
    budget: DecodeBudget,
}

impl ProfileSink for ProfileRouter<'_> {
    fn push_profile(&mut self, profile: DecodedProfile) -> Result<(), Error> {
        let router = &mut *self.router;
        self.budget.charge(profile.work_bytes())?;
        let shard = profile_shard(&router.tenant, profile.labels(), router.shard_count);
        let mut chunk = profile.finish();
        self.budget.charge(chunk.memory_bytes())?;

        let decoded_count = chunk.profiles.len();
        chunk.profiles.retain(|profile| {
            let Some(reason) = check_profile_limits(&profile.header.labels, &router.limits) else {
                return true;
            };
            router.routed.over_limit.profiles += 1;
            router.routed.over_limit.add_reason(reason);
            false
        });
        if chunk.profiles.is_empty() {
            return Ok(());
        }

        if chunk.profiles.len() < decoded_count {
            // Leave out the symbols that only the rejected profiles use.
            let mut builder = ChunkBuilder::default();
            builder.add(&chunk.symbols, std::mem::take(&mut chunk.profiles));
            chunk = builder.finish();
        }

        let count = chunk.profiles.len() as u64;
        let encoded = chunk.encode();
        self.budget.charge(encoded.len())?;
        router.writer_for(shard, encoded.len()).push_profile_chunk(&encoded);

        router.builders[router.last_builder].profiles += count;
        router.routed.items += count;
        router.routed.profiles += count;
        Ok(())
    }

    fn reject_profile(&mut self, reason: String) {
        self.router.routed.invalid.profiles += 1;
        self.router.routed.invalid.add_reason(reason);
    }
}

/// Returns the rejection reason if a profile's labels exceed a limit.
fn check_profile_limits(labels: &Labels, limits: &TenantLimits) -> Option<String> {
    let pairs: Vec<(&str, &str)> = labels.iter().collect();
    let service = labels.get(SERVICE_LABEL).unwrap_or_default();
    check_label_limits(&pairs, limits, || format!("a profile of {:?}", truncate_for_message(service)))
}
