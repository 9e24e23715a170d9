//! Validates a batch on the primary and encodes the accepted data as a WAL payload. Replicas apply entries
//! without validating them.

mod collisions;
mod series;

use tricord_model::downsampling::DownsamplingCutoff;
use tricord_model::{BatchView, Labels, MetricMetadata, Origin, Tenant};

use self::series::{is_backfill_of_new_series, is_fully_accepted, reject_new_series};
use super::Shard;
use super::memtable::HeadWindow;
use super::payload::{NonSeriesSections, PayloadWriter};
use crate::config::QUOTAS_PER_SHARD;
use crate::ingest::{MAX_REASONS, ValidationContext, ValidationRules};
use crate::metrics::origins::OriginRange;
use crate::traces::rollup::ExistingSpans;
use crate::traces::{self, EntryMetadata};
use crate::{Error, SeriesLimits, ValidatedBatch, WriteCounts, logs, profiles};

const MAX_EVICTIONS_PER_ENTRY: usize = 1000;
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

impl Shard {
    /// Validates a batch and returns the accepted data as the payload of the shard's next entry. New series
    /// are added to the registry immediately.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the batch is inconsistent; [`Error::UnknownSeries`] if it omits the labels of a
    /// series that the shard does not have; [`Error::BackfillOverloaded`]. The shard is unchanged in all cases.
    pub(crate) fn validate(
        &mut self,
        tenant: &Tenant,
        mut batch: BatchView<'_>,
        rules: ValidationRules,
        cutoffs: &[DownsamplingCutoff],
        stored_spans: &ExistingSpans,
    ) -> Result<ValidatedBatch, Error> {
        if let Some(parts) = batch.idempotency_keys.take() {
            return self.validate_idempotent_batch(tenant, &batch, &parts, rules);
        }

        let mut series = std::mem::take(&mut batch.series);
        let metadata = std::mem::take(&mut batch.metadata);
        let tenant_number = self.registry.intern_tenant(tenant);
        let SeriesLimits { quota, is_memory_full } = rules.series_limits;
        let max_series = match quota {
            _ if is_memory_full => 0,
            Some(quota) => self.registry.active_series_count(tenant_number).saturating_add(quota.remaining),
            None => u64::MAX,
        };

        let retained_range = rules.accepted_range();
        let lookups = self.look_up_series(tenant_number, &series, &retained_range)?;
        if is_memory_full && is_backfill_of_new_series(&series, &lookups, rules.now_ms) {
            return Err(Error::BackfillOverloaded);
        }

        // Whether a sample before a downsampling cutoff is accepted depends on its labels, so it takes the slow
        // path.
        let raw_from_ms =
            cutoffs.iter().map(|cutoff| cutoff.before_ms).fold(*retained_range.start(), i64::max);
        let accepted_range = raw_from_ms..=*retained_range.end();

        let mut counts = WriteCounts::default();
        let mut sections = NonSeriesSections::default();
        // Validate the other signals before changing any series, because this can fail.
        let mut event_counts = WriteCounts::default();
        let mut context = ValidationContext {
            tenant: tenant_number,
            dedup: self.dedup.for_tenant(tenant),
            accepted_hashes: Vec::new(),
        };
        let memtables = self.windows.values().flat_map(HeadWindow::memtables);
        let profile_tables = memtables.map(|memtable| &memtable.tables.profiles);
        sections.events = [
            traces::entry::validate(&mut batch, &mut context, stored_spans, rules, &mut event_counts)?,
            logs::entry::validate(&mut batch, &mut context, rules, &mut event_counts)?,
            profiles::entry::validate(&mut batch, &mut context, profile_tables, rules, &mut event_counts)?,
        ];
        for hash in context.accepted_hashes {
            context.dedup.insert(hash);
        }

        let mut payload = PayloadWriter::with_capacity(series.len());
        let mut samples = Vec::new();
        let mut separated = None;
        let inputs = lookups.into_iter().zip(Origin::decode_all(batch.origins));
        for ((index, view), (mut lookup, origin)) in (0u32..).zip(&mut series).zip(inputs) {
            // A point from a wrong clock must not take a series.
            let point = OriginRange::from_point(origin, view)
                .filter(|point| retained_range.contains(&point.last_ms()));
            if let Some(point) = &point {
                lookup = self.resolve_collisions(
                    tenant_number,
                    point,
                    (view, lookup),
                    &mut separated,
                    rules.now_ms,
                    &mut counts,
                );
            }
            let first_point = point.filter(|_| matches!(lookup, SeriesLookup::New(_)));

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
                    match lookup {
                        SeriesLookup::New(labels)
                            if self.registry.active_series_count(tenant_number) >= max_series =>
                        {
                            reject_new_series(tenant, view, &labels, rules.series_limits, &mut counts);
                        }
                        lookup => self.validate_series(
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

            if let Some(point) = &first_point {
                self.record_first_origin(tenant_number, view.fingerprint, point);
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
                has_quota && self.metadata.len() < QUOTAS_PER_SHARD * MAX_METRIC_FAMILIES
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
}
