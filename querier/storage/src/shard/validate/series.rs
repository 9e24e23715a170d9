//! Validates the samples and exemplars of one series, and encodes those that are accepted.

use std::ops::RangeInclusive;

use tricord_model::downsampling::{DownsamplingCutoff, format_interval};
use tricord_model::{
    Epoch, Exemplar, Labels, LabelsView, PlainSamples, Sample, SampleValue, SeriesView, Tenant,
    format_timestamp,
};

use super::SeriesLookup;
use crate::ingest::{ValidationRules, add_rejection_reason};
use crate::metrics::delta::{self, DeltaOutcome};
use crate::shard::Shard;
use crate::shard::payload::{PayloadSeries, PayloadWriter};
use crate::{Error, SeriesLimits, SeriesQuota, WriteCounts};

/// A batch belongs to a backfill if all of its samples are older than this.
const MIN_BACKFILL_AGE_MS: i64 = 60 * 60_000;

impl Shard {
    /// Looks up all series of a batch, and decodes and validates the labels of new series.
    pub(super) fn look_up_series(
        &self,
        tenant: u32,
        series: &[SeriesView<'_>],
        accepted_range: &RangeInclusive<i64>,
    ) -> Result<Vec<SeriesLookup>, Error> {
        let mut slot_hint = 0;
        let mut lookups = Vec::with_capacity(series.len());
        for view in series {
            if let Some(slot) = self.registry.find(tenant, view.fingerprint, slot_hint) {
                slot_hint = slot + 1;
                lookups.push(SeriesLookup::Known(slot));
            } else if matches!(view.labels, LabelsView::Omitted) {
                let is_accepted = |sample: Sample| accepted_range.contains(&sample.t_ms);
                if view.samples().iter().any(is_accepted) || !view.exemplars().is_empty() {
                    return Err(Error::UnknownSeries(self.id));
                }
                lookups.push(SeriesLookup::Rejected);
            } else {
                let to_error = |error| Error::Invalid(format!("cannot decode series labels: {error}"));
                lookups.push(SeriesLookup::New(view.decode_labels().map_err(to_error)?));
            }
        }
        Ok(lookups)
    }

    /// Fast path for the most common case: a known series with plain float samples that are all accepted.
    #[inline]
    pub(super) fn validate_plain(
        &mut self,
        slot: u32,
        samples: PlainSamples<'_>,
        now_ms: i64,
        payload: &mut PayloadWriter,
        counts: &mut WriteCounts,
    ) {
        if samples.iter().len() == 0 {
            return;
        }
        let Some((id, labels)) = self.use_known_series(slot, now_ms) else { return };
        payload.write_plain(id, labels.as_ref(), samples);
        counts.samples += samples.iter().len() as u64;
    }

    /// Encodes any other known series whose data is all accepted. No rejection reason is needed, so this also
    /// avoids building its labels.
    pub(super) fn validate_accepted(
        &mut self,
        slot: u32,
        samples: &[Sample],
        exemplars: &[Exemplar],
        now_ms: i64,
        payload: &mut PayloadWriter,
        counts: &mut WriteCounts,
    ) {
        let Some((id, labels)) = self.use_known_series(slot, now_ms) else { return };
        payload.write_series(&PayloadSeries {
            id,
            labels: labels.as_ref(),
            samples,
            increments: None,
            exemplars,
        });
        count_accepted(samples, exemplars, counts);
    }

    /// Like [`Shard::mark_used`], but returns the labels if the entry must include them.
    #[inline]
    fn use_known_series(&mut self, slot: u32, now_ms: i64) -> Option<(u32, Option<Labels>)> {
        let (id, needs_labels) = self.mark_used(slot, now_ms)?;
        Some((id, if needs_labels { self.registry.labels_at(slot) } else { None }))
    }

    /// Marks a known series as used by the next entry. Returns its ID and whether the entry must include its
    /// labels.
    #[inline]
    pub(in crate::shard) fn mark_used(&mut self, slot: u32, now_ms: i64) -> Option<(u32, bool)> {
        let series = self.registry.series_mut(slot)?;
        series.record_write(now_ms);
        let needs_labels = must_include_labels(series.announced_epoch, self.epoch);
        series.announced_epoch = self.epoch;
        Some((series.id, needs_labels))
    }

    pub(super) fn validate_series(
        &mut self,
        tenant: u32,
        view: &SeriesView<'_>,
        lookup: SeriesLookup,
        (rules, cutoffs): (ValidationRules, &[DownsamplingCutoff]),
        payload: &mut PayloadWriter,
        counts: &mut WriteCounts,
    ) {
        let labels = match lookup {
            SeriesLookup::New(labels) => labels,
            SeriesLookup::Rejected => return reject_unlabeled_series(view, rules, counts),
            SeriesLookup::Known(slot) => match self.registry.labels_at(slot) {
                Some(labels) => labels,
                None => return,
            },
        };

        let fingerprint = view.fingerprint;
        let samples = view.samples();
        let mut exemplars = view.exemplars().to_vec();
        if labels.is_empty() {
            counts.rejected_samples += samples.len() as u64;
            counts.rejected_exemplars += exemplars.len() as u64;
            add_rejection_reason(counts, &labels, "series has no labels");
            return;
        }

        let mut samples: Vec<Sample> = samples.iter().collect();
        let cutoff =
            cutoffs.iter().filter(|cutoff| cutoff.matches(&labels)).max_by_key(|cutoff| cutoff.before_ms);
        let rejection_reason = |t_ms: i64| {
            let passed = cutoff.filter(|cutoff| t_ms < cutoff.before_ms);
            rules.rejection_reason(t_ms).or_else(|| passed.map(|cutoff| downsampled_reason(t_ms, cutoff)))
        };

        samples.retain(|sample| match rejection_reason(sample.t_ms) {
            None => true,
            Some(reason) => {
                counts.rejected_samples += 1;
                add_rejection_reason(counts, &labels, reason);
                false
            }
        });
        exemplars.retain(|exemplar| match rules.rejection_reason(exemplar.t_ms) {
            None => true,
            Some(reason) => {
                counts.rejected_exemplars += 1;
                add_rejection_reason(counts, &labels, reason);
                false
            }
        });
        if samples.is_empty() && exemplars.is_empty() {
            return;
        }

        let allows_baseline = |t_ms: i64| rules.writes_baselines && rejection_reason(t_ms).is_none();
        let increments = view.is_delta().then(|| {
            self.convert_to_totals(tenant, fingerprint, &labels, &mut samples, allows_baseline, counts)
        });
        count_accepted(increments.as_ref().unwrap_or(&samples), &exemplars, counts);
        if samples.is_empty() && exemplars.is_empty() {
            return;
        }

        let (id, needs_labels) = self.get_or_create_series_id(tenant, fingerprint, &labels, rules.now_ms);
        payload.write_series(&PayloadSeries {
            id,
            labels: needs_labels.then_some(&labels),
            samples: &samples,
            increments: increments.as_deref(),
            exemplars: &exemplars,
        });
    }

    /// Returns the ID of a series and whether the entry must include its labels. Registers the series if it
    /// is new.
    pub(in crate::shard) fn get_or_create_series_id(
        &mut self,
        tenant: u32,
        fingerprint: u128,
        labels: &Labels,
        now_ms: i64,
    ) -> (u32, bool) {
        let epoch = self.epoch;
        let found = self.registry.find(tenant, fingerprint, u32::MAX);
        if let Some(known) = found.and_then(|slot| self.mark_used(slot, now_ms)) {
            return known;
        }
        let id = self.registry.next_id();
        let slot = self.registry.insert(id, tenant, labels, fingerprint, epoch);
        if let Some(series) = slot.and_then(|slot| self.registry.series_mut(slot)) {
            series.record_write(now_ms);
        }
        (id, true)
    }

    /// Replaces the increments in `samples` with running totals, and returns the increments that were
    /// counted. A baseline is omitted unless `allows_baseline` returns `true` for its time.
    fn convert_to_totals(
        &mut self,
        tenant: u32,
        fingerprint: u128,
        labels: &Labels,
        samples: &mut Vec<Sample>,
        allows_baseline: impl Fn(i64) -> bool,
        counts: &mut WriteCounts,
    ) -> Vec<Sample> {
        samples.sort_by_key(|sample| sample.t_ms);
        let slot = self.registry.find(tenant, fingerprint, u32::MAX);
        let mut state = slot.and_then(|slot| self.registry.totals.latest(slot, self.registry.id_at(slot)?));

        let mut increments = Vec::with_capacity(samples.len());
        let mut totals = Vec::with_capacity(samples.len());
        let mut has_unwritten_total = false;
        for increment in samples.drain(..) {
            if let Some(state) =
                state.as_mut().filter(|state| has_unwritten_total && increment.t_ms > state.end_ms)
            {
                totals.push(state.reemit_total());
                has_unwritten_total = false;
            }

            let baseline =
                delta::baseline(state.as_ref(), &increment).filter(|sample| allows_baseline(sample.t_ms));
            match delta::add_increment(&mut state, &increment) {
                DeltaOutcome::Total(total) => totals.extend(baseline.into_iter().chain([total])),
                DeltaOutcome::Late => has_unwritten_total = true,
                DeltaOutcome::Duplicate => {
                    counts.duplicates += 1;
                    continue;
                }
                DeltaOutcome::Rejected(reason) => {
                    counts.rejected_samples += 1;
                    add_rejection_reason(
                        counts,
                        labels,
                        format_args!("increment ending at {}: {reason}", format_timestamp(increment.t_ms)),
                    );
                    continue;
                }
            }
            increments.push(increment);
        }

        if let Some(state) = state.as_mut().filter(|_| has_unwritten_total) {
            totals.push(state.reemit_total());
        }
        *samples = totals;

        if let Some(state) = state.filter(|_| !samples.is_empty()) {
            let slot = slot.or_else(|| {
                let id = self.registry.next_id();
                // No primary has epoch 0, so the entry will still include the labels.
                self.registry.insert(id, tenant, labels, fingerprint, Epoch(0))
            });
            if let Some(id) = slot.and_then(|slot| self.registry.id_at(slot)) {
                self.registry.totals.set_validated(id, state);
            }
        }
        increments
    }
}

/// Returns whether a series has samples and all of its samples and exemplars are accepted. Also decodes its
/// samples into `samples`.
pub(super) fn is_fully_accepted(
    view: &SeriesView<'_>,
    accepted_range: &RangeInclusive<i64>,
    samples: &mut Vec<Sample>,
) -> bool {
    samples.clear();
    samples.extend(view.samples().iter());
    let mut times =
        samples.iter().map(|sample| sample.t_ms).chain(view.exemplars().iter().map(|exemplar| exemplar.t_ms));
    !samples.is_empty() && times.all(|t_ms| accepted_range.contains(&t_ms))
}

fn count_accepted(samples: &[Sample], exemplars: &[Exemplar], counts: &mut WriteCounts) {
    counts.exemplars += exemplars.len() as u64;
    for sample in samples {
        match sample.value {
            SampleValue::Float(_) => counts.samples += 1,
            SampleValue::Histogram(_) => counts.histograms += 1,
        }
    }
}

/// Returns the reason for rejecting a sample before a downsampling cutoff.
fn downsampled_reason(time_ms: i64, cutoff: &DownsamplingCutoff) -> String {
    format!(
        "timestamp {} is before {}, up to which the series is downsampled to {}; import history before adding \
         the downsampling rule",
        format_timestamp(time_ms),
        format_timestamp(cutoff.before_ms),
        format_interval(cutoff.interval_ms)
    )
}

/// Rejects all samples of an unknown series that is identified only by its fingerprint.
fn reject_unlabeled_series(view: &SeriesView<'_>, rules: ValidationRules, counts: &mut WriteCounts) {
    counts.rejected_samples += view.samples().len() as u64;
    if let Some(reason) = view.samples().iter().find_map(|sample| rules.rejection_reason(sample.t_ms)) {
        add_rejection_reason(counts, &"previously sent series", reason);
    }
}

/// Returns whether a batch has only old samples, and some of them belong to a new series. Its sender can wait for
/// memory, because that delays no current samples, and the earlier series of a backfill are evicted soon.
pub(super) fn is_backfill_of_new_series(
    series: &[SeriesView<'_>],
    lookups: &[SeriesLookup],
    now_ms: i64,
) -> bool {
    let before_ms = now_ms.saturating_sub(MIN_BACKFILL_AGE_MS);
    let is_old = series.iter().all(|view| view.samples().iter().all(|sample| sample.t_ms < before_ms));

    is_old
        && series
            .iter()
            .zip(lookups)
            .any(|(view, lookup)| matches!(lookup, SeriesLookup::New(_)) && !view.samples().is_empty())
}

/// Rejects a new series that would exceed the tenant's quota or the memory of a replica. The rejection is permanent,
/// because a sender that retries would also hold back its existing series.
pub(super) fn reject_new_series(
    tenant: &Tenant,
    view: &SeriesView<'_>,
    labels: &Labels,
    limits: SeriesLimits,
    counts: &mut WriteCounts,
) {
    let samples = view.samples().len() as u64;
    counts.rejected_samples += samples;
    counts.over_series_limit += samples;
    counts.rejected_exemplars += view.exemplars().len() as u64;

    match limits.quota {
        Some(SeriesQuota { allowed, .. }) if !limits.is_memory_full => add_rejection_reason(
            counts,
            labels,
            format_args!(
                "new series rejected because tenant {tenant} is at its limit of {allowed} active series; \
                 raise it with `tricord tenant limits {tenant} --max-series N` or reduce label cardinality"
            ),
        ),
        _ => add_rejection_reason(
            counts,
            labels,
            format_args!(
                "new series rejected because a data node has no memory for more series of tenant {tenant}; \
                 reduce label cardinality or raise memory_limit"
            ),
        ),
    }
}

/// Returns whether the next entry must include the labels of a series, given the epoch in which they were
/// last written to the WAL.
fn must_include_labels(announced: Epoch, current: Epoch) -> bool {
    announced != current || current.0 == 0
}
