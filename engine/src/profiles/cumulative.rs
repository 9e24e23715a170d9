//! Detects uploads of totals since the start of a process, such as Go's `/debug/pprof/heap`. They have the same format
//! as deltas, but keep growing.

use std::collections::{BTreeMap, HashMap};

use tricord_model::Labels;
use tricord_profile::{ProfileHeader, ProfileSelector, SERVICE_LABEL};

use super::list_profiles;
use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;

/// The sample types that Go's runtime accumulates.
const SAMPLE_TYPES: [&str; 4] = ["alloc_objects", "alloc_space", "contentions", "delay"];
/// The number of newest profiles to examine.
const MAX_PROFILES: u64 = 2000;
/// Fewer increases are too likely to be chance.
const MIN_INCREASES: usize = 4;
/// The minimum number of increases per decrease. A restart resets the totals.
const MIN_INCREASES_PER_DECREASE: usize = 8;

/// Warns if the selected profiles of a service appear to be cumulative. The caller must not hold a permit.
pub(super) async fn warn_if_cumulative(
    engine: &Engine,
    context: &QueryContext,
    selector: &ProfileSelector,
) -> Result<(), Error> {
    if !selector.profile_type.as_ref().is_some_and(|id| SAMPLE_TYPES.contains(&id.sample_type())) {
        return Ok(());
    }

    // The main query waits for missing shards and reports them.
    let lookup_context = context.clone().with_partial_results(true).without_shard_wait();
    let headers = list_profiles(engine, &lookup_context, selector.clone(), MAX_PROFILES).await?;
    if let Some(service) = find_cumulative_service(&headers.value) {
        context.warn(format!(
            "the profiles of service {service:?} keep growing; if they are cumulative, their sum is too high, so \
             upload deltas or let Tricord pull them"
        ));
    }
    Ok(())
}

/// Returns a service whose totals almost never decrease. `headers` are ordered newest first.
fn find_cumulative_service(headers: &[ProfileHeader]) -> Option<&str> {
    let mut later_totals: HashMap<&Labels, u64> = HashMap::new();
    let mut changes: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for header in headers {
        let Some(later_total) = later_totals.insert(&header.labels, header.total) else { continue };
        let service = header.labels.get(SERVICE_LABEL).unwrap_or_default();
        let (increases, decreases) = changes.entry(service).or_default();
        *increases += usize::from(later_total > header.total);
        *decreases += usize::from(later_total < header.total);
    }

    changes.retain(|_, (increases, decreases)| {
        *increases >= MIN_INCREASES.max(*decreases * MIN_INCREASES_PER_DECREASE)
    });
    changes.into_keys().next()
}
