//! Validates a batch on the primary and encodes the accepted data as a WAL payload. Replicas apply entries
//! without validating them.

mod series;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use tricord_model::downsampling::DownsamplingCutoff;
use tricord_model::{BatchView, Labels, MetricMetadata, Tenant, format_timestamp};

use self::series::{is_fully_accepted, reject_over_quota};
use super::Shard;
use super::memtable::HeadWindow;
use super::payload::{NonSeriesSections, PayloadWriter};
use crate::logs::TenantDedupWindow;
use crate::signal::{EVENT_SIGNALS, SignalTables};
use crate::traces::EntryMetadata;
use crate::{Error, SeriesQuota, ValidatedBatch, WriteCounts};

/// The limits and context for validating one batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValidationRules {
    /// The retention period in milliseconds, or `None` for unlimited retention.
    pub(crate) retention_ms: Option<i64>,
    /// How far in the future a timestamp may be, in milliseconds.
    pub(crate) max_future_ms: i64,
    /// The primary's clock, in milliseconds.
    pub(crate) now_ms: i64,
    /// Whether span metrics are derived from the batch's spans.
    pub(crate) counts_spans: bool,
    /// The tenant's series quota, if it has one.
    pub(crate) series_quota: Option<SeriesQuota>,
    /// Whether the cluster itself generated the batch.
    pub(crate) is_internal: bool,
}

/// The state of a shard against which a signal validates its records.
pub(crate) struct ValidationContext<'s> {
    /// The tenant's number in the shard.
    pub(crate) tenant: u32,
    /// The hashes of earlier batches.
    pub(crate) dedup: TenantDedupWindow<'s>,
    /// The hashes of this batch's accepted parts. They are added to `dedup` after all signals are validated,
    /// so that a malformed batch leaves no trace.
    pub(crate) accepted_hashes: Vec<u64>,
    windows: &'s BTreeMap<i64, HeadWindow>,
}

impl<'s> ValidationContext<'s> {
    /// Iterates over the tables of all memtables.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &'s SignalTables> + use<'s> {
        let windows = self.windows;
        windows.values().flat_map(HeadWindow::memtables).map(|memtable| &memtable.tables)
    }
}

/// The maximum number of rejection reasons reported per batch. Further reasons would mostly be repetitions.
const MAX_REASONS: usize = 5;
const MAX_EVICTIONS_PER_ENTRY: usize = 1000;
/// A timestamp further than this from 1970 (about 140,000 years) must be in the wrong unit.
const MAX_TIME_MS: i64 = 1 << 52;
/// The maximum number of metric families with metadata per shard and tenant. Metadata for further families
/// is dropped.
const MAX_METRIC_FAMILIES: usize = 100_000;

/// The result of looking up a batch's series in the registry, before anything is changed.
enum SeriesLookup {
    /// The series is in this registry slot.
    Known(u32),
    /// The series is new and has these valid labels.
    New(Labels),
    /// The series is unknown and was sent without labels. All of its samples are rejected, so the labels need
    /// not be resent.
    Rejected,
}

impl ValidationRules {
    /// Returns the range of timestamps for which [`ValidationRules::rejection_reason`] returns `None`.
    pub(crate) fn accepted_range(&self) -> RangeInclusive<i64> {
        let latest = self.now_ms.saturating_add(self.max_future_ms).min(MAX_TIME_MS);
        let horizon = self.retention_ms.map(|retention| self.now_ms.saturating_sub(retention));
        horizon.unwrap_or(i64::MIN).max(-MAX_TIME_MS)..=latest
    }

    /// Returns the reason why a timestamp is rejected, or `None` if it is accepted.
    pub(crate) fn rejection_reason(&self, time_ms: i64) -> Option<String> {
        let Self { retention_ms, max_future_ms, now_ms, .. } = *self;
        if time_ms.unsigned_abs() > MAX_TIME_MS.unsigned_abs() {
            return Some(format!(
                "timestamp {time_ms} ms is out of range; check that its unit is milliseconds"
            ));
        }

        if time_ms > now_ms.saturating_add(max_future_ms) {
            let time = format_timestamp(time_ms);
            let max_future_s = max_future_ms / 1000;
            return Some(format!(
                "timestamp {time} is more than {max_future_s} s in the future; check the clocks of the \
                 client and the server"
            ));
        }

        let horizon = retention_ms.map(|retention| now_ms.saturating_sub(retention));
        horizon.filter(|horizon| time_ms < *horizon).map(|horizon| {
            format!(
                "timestamp {} is outside the retention period, which starts at {}",
                format_timestamp(time_ms),
                format_timestamp(horizon)
            )
        })
    }
}

pub(crate) fn add_rejection_reason(counts: &mut WriteCounts, subject: &dyn std::fmt::Display, reason: &str) {
    if counts.reasons.len() < MAX_REASONS {
        counts.reasons.push(format!("{subject}: {reason}"));
    }
}

impl Shard {
    /// Validates a batch and returns the accepted data as the payload of the shard's next entry. New series
    /// are added to the registry immediately.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the batch is inconsistent; [`Error::UnknownSeries`] if it omits the labels of a
    /// series that the shard does not have. The shard is unchanged in both cases.
    pub(crate) fn validate(
        &mut self,
        tenant: &Tenant,
        mut batch: BatchView<'_>,
        rules: ValidationRules,
        cutoffs: &[DownsamplingCutoff],
    ) -> Result<ValidatedBatch, Error> {
        if let Some(parts) = batch.idempotency_keys.take() {
            return self.validate_idempotent_batch(tenant, &batch, &parts, rules);
        }

        let series = std::mem::take(&mut batch.series);
        let metadata = std::mem::take(&mut batch.metadata);
        let tenant_number = self.registry.intern_tenant(tenant);
        let series_limit = rules.series_quota.map(|quota| {
            (self.registry.active_series_count(tenant_number).saturating_add(quota.remaining), quota)
        });

        let accepted_range = rules.accepted_range();
        let lookups = self.look_up_series(tenant_number, &series, &accepted_range)?;
        // Whether a sample before a downsampling cutoff is accepted depends on its labels, so it takes the slow
        // path.
        let raw_from_ms =
            cutoffs.iter().map(|cutoff| cutoff.before_ms).fold(*accepted_range.start(), i64::max);
        let accepted_range = raw_from_ms..=*accepted_range.end();

        let mut counts = WriteCounts::default();
        let mut sections = NonSeriesSections::default();
        // Validate the other signals before changing any series, because this can fail.
        let mut event_counts = WriteCounts::default();
        let mut context = ValidationContext {
            tenant: tenant_number,
            dedup: self.dedup.for_tenant(tenant),
            accepted_hashes: Vec::new(),
            windows: &self.windows,
        };
        for ((_, signal), section) in EVENT_SIGNALS.into_iter().zip(&mut sections.events) {
            *section = signal.validate(&mut batch, &mut context, rules, &mut event_counts)?;
        }
        for hash in context.accepted_hashes {
            context.dedup.insert(hash);
        }

        let mut payload = PayloadWriter::with_capacity(series.len());
        let mut samples = Vec::new();
        for ((index, view), lookup) in (0u32..).zip(&series).zip(lookups) {
            match (view.as_plain_samples(), &lookup) {
                (Some(plain), SeriesLookup::Known(slot))
                    if plain.iter().all(|(t_ms, _)| accepted_range.contains(&t_ms)) =>
                {
                    self.validate_plain(*slot, plain, rules.now_ms, &mut payload, &mut counts);
                }
                (_, SeriesLookup::Known(slot))
                    if !view.is_delta() && is_fully_accepted(view, &accepted_range, &mut samples) =>
                {
                    self.validate_accepted(
                        *slot,
                        &samples,
                        view.exemplars(),
                        rules.now_ms,
                        &mut payload,
                        &mut counts,
                    );
                }
                _ => {
                    let rejected_before = counts.rejected_samples;
                    match series_limit.filter(|(series_limit, _)| {
                        matches!(lookup, SeriesLookup::New(_))
                            && self.registry.active_series_count(tenant_number) >= *series_limit
                    }) {
                        Some((_, quota)) => reject_over_quota(tenant, view, &lookup, quota, &mut counts),
                        None => self.validate_series(
                            tenant_number,
                            view,
                            lookup,
                            (rules, cutoffs),
                            &mut payload,
                            &mut counts,
                        ),
                    }
                    counts
                        .rejected_series_indexes
                        .extend((rejected_before..counts.rejected_samples).map(|_| index));
                }
            }
        }

        for (family, metadata) in metadata {
            if self.should_store_metadata(tenant, &family, &metadata) {
                sections.metadata.push((family, metadata));
            }
        }

        counts.add_events(event_counts);
        counts.reasons.truncate(MAX_REASONS);
        counts.series = self.registry.active_series_count(tenant_number);

        let is_empty = payload.is_empty()
            && sections.metadata.is_empty()
            && sections.events.iter().all(|section| section.is_empty());
        if !is_empty {
            sections.evicted = self.take_evictable(rules.now_ms);
            let [spans, ..] = &mut sections.events;
            if rules.is_internal && !self.has_client_data && spans.is_empty() {
                *spans = EntryMetadata::Internal.to_span_section().into();
            }
        }
        Ok(ValidatedBatch { payload: payload.finish(tenant, &sections), is_empty, counts })
    }

    /// Returns the payload of an entry that only evicts idle series. The result is marked as empty if there
    /// are none.
    pub(crate) fn validate_eviction(&mut self, now_ms: i64) -> ValidatedBatch {
        let sections =
            NonSeriesSections { evicted: self.take_evictable(now_ms), ..NonSeriesSections::default() };
        let is_empty = sections.evicted.is_empty();
        // Series IDs are unique within the shard, so the entry's tenant is irrelevant.
        let payload = PayloadWriter::with_capacity(0).finish(&Tenant::self_monitoring(), &sections);
        ValidatedBatch { payload, is_empty, counts: WriteCounts::default() }
    }

    /// Returns whether `metadata` differs from the stored metadata, or is for a new metric family within the
    /// limit.
    pub(super) fn should_store_metadata(
        &self,
        tenant: &Tenant,
        family: &str,
        metadata: &MetricMetadata,
    ) -> bool {
        match self.metadata.get(&(tenant.clone(), family.to_owned())) {
            Some(known) => known != metadata,
            None => {
                let has_quota =
                    self.family_counts.get(tenant).is_none_or(|count| *count < MAX_METRIC_FAMILIES);
                has_quota && self.metadata.len() < super::QUOTAS_PER_SHARD * MAX_METRIC_FAMILIES
            }
        }
    }

    /// Stores the metadata of a metric family, and counts a new family toward the tenant's limit.
    pub(super) fn insert_metadata(&mut self, tenant: &Tenant, family: String, metadata: MetricMetadata) {
        if self.metadata.insert((tenant.clone(), family), metadata).is_none() {
            *self.family_counts.entry(tenant.clone()).or_default() += 1;
        }
    }

    /// Takes up to [`MAX_EVICTIONS_PER_ENTRY`] candidates from the last idle scan and returns those that are
    /// still idle. A series in the current batch has just been written, so it is never returned.
    fn take_evictable(&mut self, now_ms: i64) -> Vec<u32> {
        let remaining = self.evictable.len().saturating_sub(MAX_EVICTIONS_PER_ENTRY);
        let candidates = self.evictable.split_off(remaining);
        let is_idle = |id: &u32| self.registry.is_idle(*id, self.idle_thresholds, now_ms);
        let evicted: Vec<u32> = candidates.into_iter().filter(is_idle).collect();
        // Start the eviction now, so that the next batch assigns a new ID instead of using an ID that this
        // entry evicts.
        evicted.iter().for_each(|id| self.registry.begin_eviction(*id, self.epoch));
        evicted
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn metadata_limit_applies_per_tenant() {
        let mut shard = Shard::default();
        let busy = Tenant::new("busy").unwrap();
        let metadata =
            MetricMetadata { kind: tricord_model::MetricKind::Counter, unit: "".into(), help: "".into() };
        for family in 0..MAX_METRIC_FAMILIES {
            shard.insert_metadata(&busy, family.to_string(), metadata.clone());
        }

        assert!(!shard.should_store_metadata(&busy, "new", &metadata));
        assert!(shard.should_store_metadata(&Tenant::default(), "new", &metadata));
    }

    proptest! {
        #[test]
        fn accepted_range_matches_rejection_reason(
            retention_ms in proptest::option::of(0i64..1 << 40),
            max_future_ms in 0i64..1 << 40,
            now_ms in prop_oneof![any::<i64>(), 0i64..1 << 42],
            near in -3i64..4,
        ) {
            let rules = ValidationRules { retention_ms, max_future_ms, now_ms, counts_spans: false, series_quota: None, is_internal: false };
            let horizon = now_ms.saturating_sub(retention_ms.unwrap_or(0));
            let edges = [0, MAX_TIME_MS, -MAX_TIME_MS, now_ms.saturating_add(max_future_ms), horizon, i64::MIN, i64::MAX];
            for edge in edges {
                let time_ms = edge.saturating_add(near);
                prop_assert_eq!(rules.accepted_range().contains(&time_ms), rules.rejection_reason(time_ms).is_none());
            }
        }
    }
}
