//! Decides which rules a compaction applies, and records them in the generation, so that cleanup does not
//! rewrite it again.

use std::sync::atomic::{AtomicU64, Ordering};

use tricord_model::Tenant;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::downsampling::{DownsamplingCutoff, MAX_INTERVAL_MS, format_interval};

use crate::shard::ManifestEntry;
use crate::signal::Signal;
use crate::store_core::StoreCore;
use crate::window::cache::ReadCache;
use crate::window::compact::ShardSources;
use crate::window::compact::purge::generation_end_ms;
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, KeySection};
use crate::{Error, ExpiryTarget};

/// The format version of a generation's list of applied rules.
const VERSION: u8 = 1;

impl StoreCore {
    /// Returns whether compactions may store downsampled series. No interval may span two windows.
    pub(crate) fn writes_downsampled(&self) -> bool {
        !self.config.retention.downsampling().is_empty()
            && self.allows_downsampling.load(Ordering::Relaxed)
            && self.config.window_ms % MAX_INTERVAL_MS == 0
    }
}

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

    let cache = ReadCache::new(0, 0);
    let bytes_read = AtomicU64::new(0);
    for tenant in input.tenants(core)? {
        let rules = due_rules(core, input, &tenant, now_ms);
        if rules.is_empty() {
            continue;
        }

        for source in input.sources.iter().filter(|(_, entry)| entry.records[Signal::Metrics] > 0) {
            let reader = GenerationReader::new(
                core.read_context(),
                &cache,
                *source,
                input.handle.id,
                &tenant,
                &bytes_read,
            );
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

/// Returns the text that identifies a rule in a generation, such as `5m{job="api"}`.
fn rule_text(rule: &DownsamplingCutoff) -> String {
    let matchers: Vec<String> = rule.matchers.iter().map(ToString::to_string).collect();
    format!("{}{{{}}}", format_interval(rule.interval_ms), matchers.join(","))
}

/// Encodes the rules that have been applied to a generation.
pub(crate) fn encode_rules(rules: &[DownsamplingCutoff]) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    let out = &mut Writer::new(&mut bytes);
    out.u64(rules.len() as u64);
    rules.iter().for_each(|rule| out.str(&rule_text(rule)));
    bytes
}

fn decode_rules(bytes: &[u8]) -> Result<Vec<String>, CodecError> {
    let input = &mut Reader::new(bytes);
    if input.u8()? != VERSION {
        return Err(CodecError::Invalid(
            "list of applied downsampling rules has an unknown format version; it may have been written by \
             a newer Tricord version",
        ));
    }
    (0..input.count(1)?).map(|_| Ok(input.str()?.to_owned())).collect()
}

impl GenerationReader<'_> {
    /// Returns the text of each downsampling rule that has been applied to this generation.
    pub(crate) fn applied_downsampling_rules(&self) -> Result<Vec<String>, Error> {
        let key = keys::section(self.prefix(), KeySection::DownsamplingRules);
        let Some(bytes) = self.get(keys::INDEX, &key)? else { return Ok(Vec::new()) };
        self.attribute_corruption(decode_rules(&bytes).map_err(Error::from))
    }
}
