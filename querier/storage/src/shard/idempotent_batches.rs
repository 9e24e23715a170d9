//! Validates idempotent batches of counter increments, such as span metrics.
//!
//! Such a batch consists of parts that were counted on other shards. A part is resent if its delivery is
//! uncertain, so it is deduplicated by its hash, like a retried request. Each series has one running total
//! regardless of which shard counted a part, and the new parts of a batch are summed into one increment.

use tricord_model::{BatchView, Exemplar, IdempotencyKeys, Labels, SampleValue, SeriesView, Tenant};

use super::Shard;
use super::payload::{NonSeriesSections, PayloadSeries, PayloadWriter};
use crate::ingest::ValidationRules;
use crate::metrics::delta;
use crate::traces::EntryMetadata;
use crate::{Error, ValidatedBatch, WriteCounts};

/// A series with the sum of its increments in the new parts of a batch.
struct SeriesIncrement<'a> {
    series: &'a SeriesView<'a>,
    target: IncrementTarget,
    value: SampleValue,
}

/// The series to which an increment is added.
enum IncrementTarget {
    /// The series is in this registry slot.
    Known(u32),
    /// The series is new and has these valid labels.
    New(Labels),
}

impl Shard {
    /// Validates an idempotent batch, skipping the parts that were already accepted.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the batch is inconsistent. The shard is unchanged in that case.
    pub(super) fn validate_idempotent_batch(
        &mut self,
        tenant: &Tenant,
        batch: &BatchView<'_>,
        idempotency_keys: &IdempotencyKeys,
        rules: ValidationRules,
    ) -> Result<ValidatedBatch, Error> {
        let dedup = self.dedup.for_tenant(tenant);
        let is_new: Vec<bool> = idempotency_keys.hashes.iter().map(|hash| !dedup.contains(*hash)).collect();
        let duplicates = is_new.iter().filter(|is_new| !**is_new).count() as u64;
        let mut counts = WriteCounts { duplicates, ..WriteCounts::default() };
        if !is_new.contains(&true) {
            return Ok(ValidatedBatch { is_empty: true, counts, ..ValidatedBatch::default() });
        }

        let tenant_number = self.registry.intern_tenant(tenant);
        let increments = self.sum_new_increments(tenant_number, &batch.series, &is_new)?;
        self.registry.totals.reserve_validated(increments.len());

        let mut samples = Vec::new();
        let mut payload = PayloadWriter::with_capacity(increments.len());
        for SeriesIncrement { series, target, value } in increments {
            let (slot, usage) = match target {
                IncrementTarget::Known(slot) => (Some(slot), self.mark_used(slot, rules.now_ms)),
                IncrementTarget::New(labels) => {
                    let usage = self.get_or_create_series_id(
                        tenant_number,
                        series.fingerprint,
                        &labels,
                        rules.now_ms,
                    );
                    (self.registry.find(tenant_number, series.fingerprint, u32::MAX), Some(usage))
                }
            };
            let Some(slot) = slot else { continue };
            let Some((id, needs_labels)) = usage else { continue };

            samples.clear();
            let previous = self.registry.totals.latest(slot, id);
            let period_ms = idempotency_keys.interval_ms;
            let state = delta::add_period_count(previous, &value, rules.now_ms, period_ms, &mut samples);
            self.registry.totals.set_validated(id, state);

            match value {
                SampleValue::Float(_) => counts.samples += 1,
                SampleValue::Histogram(_) => counts.histograms += 1,
            }
            let accepted =
                series.exemplars().iter().filter(|exemplar| rules.rejection_reason(exemplar.t_ms).is_none());
            let exemplars: Vec<Exemplar> = accepted.cloned().collect();
            counts.exemplars += exemplars.len() as u64;

            let labels = if needs_labels { self.registry.labels_at(slot) } else { None };
            payload.write_series(&PayloadSeries {
                id,
                labels: labels.as_ref(),
                samples: &samples,
                increments: Some(&[]),
                exemplars: &exemplars,
            });
        }

        // The hashes of resent parts are renewed, because a part is resent for as long as any of its shards is down.
        let mut dedup = self.dedup.for_tenant(tenant);
        idempotency_keys.hashes.iter().for_each(|hash| dedup.insert(*hash));

        let metadata = batch
            .metadata
            .iter()
            .filter(|(family, metadata)| self.should_store_metadata(tenant, family, metadata));
        let mut sections =
            NonSeriesSections { metadata: metadata.cloned().collect(), ..NonSeriesSections::default() };
        let [spans, ..] = &mut sections.events;
        *spans = EntryMetadata::BatchHashes(idempotency_keys.hashes.clone()).to_span_section().into();
        Ok(ValidatedBatch { payload: payload.finish(tenant, &sections), is_empty: false, counts })
    }

    /// Sums the increments of each series over the new parts. In these batches, a sample's `t_ms` is the
    /// index of its part.
    fn sum_new_increments<'a>(
        &mut self,
        tenant: u32,
        batch_series: &'a [SeriesView<'a>],
        is_new: &[bool],
    ) -> Result<Vec<SeriesIncrement<'a>>, Error> {
        let mut slot_hint = 0;
        let mut increments = Vec::with_capacity(batch_series.len());
        for series in batch_series {
            let samples = series.samples();
            let is_new_part = |part_index: i64| {
                usize::try_from(part_index).is_ok_and(|part_index| is_new.get(part_index) == Some(&true))
            };
            let mut values =
                samples.iter().filter(|sample| is_new_part(sample.t_ms)).map(|sample| sample.value);
            let Some(first) = values.next() else { continue };
            let value = values.try_fold(first, |sum, value| delta::sum_values(&sum, &value));
            let value = value.ok_or_else(|| {
                Error::Invalid("increments of one series have incompatible value types".to_owned())
            })?;

            let slot = self.registry.find(tenant, series.fingerprint, slot_hint);
            let target = match slot {
                Some(slot) => IncrementTarget::Known(slot),
                None => series
                    .decode_labels()
                    .map(IncrementTarget::New)
                    .map_err(|error| Error::Invalid(format!("cannot decode series labels: {error}")))?,
            };
            slot_hint = slot.map_or(slot_hint, |slot| slot + 1);
            increments.push(SeriesIncrement { series, target, value });
        }
        Ok(increments)
    }
}
