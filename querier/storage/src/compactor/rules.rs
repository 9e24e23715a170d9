//! Decides which downsampling rules and log retention rules a compaction applies.

use std::sync::Arc;

use tricord_model::downsampling::DownsamplingCutoff;
use tricord_model::{ExpiredLogs, LogRetention, Tenant};

use super::plan::ShardSources;
use super::purge::generation_end_ms;
use crate::logs::retention::to_tombstones;
use crate::manifest::ManifestEntry;
use crate::metrics::downsampling::rules::rule_text;
use crate::signal::Signal;
use crate::store_core::StoreCore;
use crate::tombstone::Tombstone;
use crate::{Error, ExpiryTarget};

/// Returns the tenant's rules that a compaction of `input` applies: those whose cutoff has passed all sources.
pub(crate) fn due_rules(
    core: &StoreCore,
    input: &ShardSources,
    tenant: &Tenant,
    now_ms: i64,
) -> Vec<DownsamplingCutoff> {
    let window_ms = core.config.window_ms;
    if !core.writes_downsampled() {
        return Vec::new();
    }

    let start_ms = input.sources.iter().map(|(start_ms, _)| *start_ms).min().unwrap_or(0);
    let end_ms =
        input.sources.iter().map(|(start_ms, entry)| generation_end_ms(core, *start_ms, entry)).max();
    let end_ms = end_ms.unwrap_or(0);

    let decision = core.expiry(&input.handle.state.read(), now_ms).decision;
    let mut rules = core.config.retention.downsampling().cutoffs_with(tenant, |rule| {
        // Allow a margin for queries that started earlier and for nodes with a slower clock.
        let before_ms = decision.before_ms(&ExpiryTarget::from_downsampling_rule(rule));
        before_ms.saturating_sub(window_ms)
    });
    rules.retain(|rule| rule.before_ms >= end_ms);
    if !rules.is_empty() && !has_all_samples(core, input, tenant, start_ms, end_ms) {
        rules.clear();
    }
    rules
}

/// Returns whether `input` has all samples and deletes of the shard in `[start_ms, end_ms)`. Downsampling a part
/// of an interval would keep other samples than a query does.
fn has_all_samples(
    core: &StoreCore,
    input: &ShardSources,
    tenant: &Tenant,
    start_ms: i64,
    end_ms: i64,
) -> bool {
    let shard = input.handle.state.read();
    let mut memtables = shard.windows.range(start_ms..end_ms).flat_map(|(_, window)| window.memtables());
    let has_samples_in_memory = memtables.any(|memtable| !memtable.tables.metrics.columns.is_empty());

    let is_other_generation = |window_ms: i64, entry: &ManifestEntry| {
        let is_source = |(source_ms, source): &(i64, ManifestEntry)| {
            source.generation(*source_ms) == entry.generation(window_ms)
        };
        entry.records[Signal::Metrics] > 0
            && generation_end_ms(core, window_ms, entry) > start_ms
            && input.sources.iter().any(|(_, source)| source.class == entry.class)
            && !input.sources.iter().any(is_source)
    };
    let has_other_generations = shard
        .manifest
        .range(..end_ms)
        .any(|(window_ms, manifest)| manifest.iter().any(|entry| is_other_generation(*window_ms, entry)));

    let applied_through = input.tombstones.last().map(|tombstone| tombstone.seq).unwrap_or_default();
    let deletes = shard.tombstones.for_samples(tenant, start_ms, end_ms - 1);
    let has_later_deletes = deletes.applicable(applied_through, start_ms, end_ms - 1).next().is_some();

    !has_samples_in_memory && !has_other_generations && !has_later_deletes
}

/// Returns whether a shard's generations have series that are due for downsampling.
pub(crate) fn has_pending_downsampling(
    core: &StoreCore,
    input: &ShardSources,
    now_ms: i64,
) -> Result<bool, Error> {
    if !core.writes_downsampled() {
        return Ok(false);
    }

    let opened = input.open(core);
    for tenant in input.tenants(core)? {
        let rules = due_rules(core, input, &tenant, now_ms);
        if rules.is_empty() {
            continue;
        }

        for source in input.sources.iter().filter(|(_, entry)| entry.records[Signal::Metrics] > 0) {
            let reader = opened.reader(*source, &tenant);
            let applied = reader.applied_downsampling_rules()?;
            for rule in rules.iter().filter(|rule| !applied.contains(&rule_text(rule))) {
                if !reader.select(&rule.matchers)?.is_empty() {
                    return Ok(true);
                }
            }
        }
    }
    Ok(false)
}

/// Returns tombstones for the tenant's retention rules that have expired all matching records before
/// `end_ms`.
pub(super) fn expired_rule_tombstones(
    core: &StoreCore,
    shard: &ShardSources,
    tenant: &Tenant,
    end_ms: i64,
    now_ms: i64,
) -> Result<Vec<Arc<Tombstone>>, Error> {
    let decision = core.expiry(&shard.handle.state.read(), now_ms).decision;
    let to_expired = |rule: &LogRetention| {
        // Allow a margin for queries that started earlier or use a slower clock.
        let before_ms =
            decision.before_ms(&ExpiryTarget::from_log_rule(rule)).saturating_sub(core.config.window_ms);
        ExpiredLogs { selector: rule.selector.clone(), before_ms }
    };

    let mut rules: Vec<ExpiredLogs> = core.config.retention.log_rules_for(tenant).map(to_expired).collect();
    rules.retain(|rule| rule.before_ms >= end_ms);
    to_tombstones(tenant, &rules)
}

/// Returns whether a shard's generations, which end before `end_ms`, have streams with expired records.
pub(crate) fn has_expired_logs(
    core: &StoreCore,
    shard: &ShardSources,
    end_ms: i64,
    now_ms: i64,
) -> Result<bool, Error> {
    if core.config.retention.log_rules().is_empty() {
        return Ok(false);
    }

    let opened = shard.open(core);
    for tenant in shard.tenants(core)? {
        let expired = expired_rule_tombstones(core, shard, &tenant, end_ms, now_ms)?;
        for source in shard.sources.iter().filter(|(_, entry)| entry.records[Signal::Logs] > 0) {
            let reader = opened.reader(*source, &tenant);
            for tombstone in reader.pending_tombstones(&expired)? {
                if reader.has_logs_matching(&tombstone.deletion)? {
                    return Ok(true);
                }
            }
        }
    }
    Ok(false)
}
