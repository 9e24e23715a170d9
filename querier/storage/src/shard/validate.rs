//! Validates a batch on the primary and encodes the accepted data as a WAL payload. Replicas apply entries
//! without validating them.

use std::ops::RangeInclusive;

use tricord_model::{
    BatchView, Epoch, Exemplar, Labels, LabelsView, MetricMetadata, PlainSamples, Sample, SeriesView, Tenant,
    Value, moment,
};

use super::Shard;
use super::payload::{Others, PayloadSeries, PayloadWriter};
use crate::metrics::delta::{self, Added};
use crate::signal::EVENTS;
use crate::traces::Note;
use crate::{Counts, Error, SeriesRoom, Validated};

/// The limits and context for validating one batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// The retention period in milliseconds, or `None` for unlimited retention.
    pub(crate) retention_ms: Option<i64>,
    /// How far in the future a timestamp may be, in milliseconds.
    pub(crate) future_ms: i64,
    /// The primary's clock, in milliseconds.
    pub(crate) now_ms: i64,
    /// Whether span metrics are derived from the batch's spans.
    pub(crate) counts_spans: bool,
    /// The tenant's series quota, if it has one.
    pub(crate) series: Option<SeriesRoom>,
    /// Whether the cluster itself generated the batch.
    pub(crate) is_internal: bool,
}

/// The maximum number of rejection reasons reported per batch. Further reasons would mostly be repetitions.
const MAX_REASONS: usize = 5;
const MAX_EVICTED: usize = 1000;
/// A timestamp further than this from 1970 (about 140,000 years) must be in the wrong unit.
const MAX_TIME_MS: i64 = 1 << 52;
/// The maximum number of metric families with metadata per shard, across all tenants. Metadata for further
/// families is dropped.
const MAX_FAMILIES: usize = 100_000;

/// The result of looking up a batch's series in the registry, before anything is changed.
enum Place {
    /// The series is in this registry slot.
    Known(u32),
    /// The series is new and has these valid labels.
    New(Labels),
    /// The series is unknown and was sent without labels. All of its samples are rejected, so the labels need
    /// not be resent.
    Refused,
}

impl Rules {
    /// Returns the range of timestamps for which [`ValidationRules::rejection_reason`] returns `None`.
    pub(crate) fn accepted(&self) -> RangeInclusive<i64> {
        let latest = self.now_ms.saturating_add(self.future_ms).min(MAX_TIME_MS);
        let horizon = self.retention_ms.map(|retention| self.now_ms.saturating_sub(retention));
        horizon.unwrap_or(i64::MIN).max(-MAX_TIME_MS)..=latest
    }

    /// Returns the reason why a timestamp is rejected, or `None` if it is accepted.
    pub(crate) fn refuse(&self, time_ms: i64) -> Option<String> {
        let Self { retention_ms, future_ms, now_ms, .. } = *self;
        if time_ms.unsigned_abs() > MAX_TIME_MS.unsigned_abs() {
            return Some(format!("time {time_ms} ms is out of range: are its units milliseconds?"));
        }
        if time_ms > now_ms.saturating_add(future_ms) {
            let (time, ahead) = (moment(time_ms), future_ms / 1000);
            return Some(format!("time {time} is more than {ahead} s in the future: is a clock wrong?"));
        }
        let horizon = retention_ms.map(|retention| now_ms.saturating_sub(retention));
        horizon.filter(|horizon| time_ms < *horizon).map(|horizon| {
            format!("time {} is before {}, where retention ends", moment(time_ms), moment(horizon))
        })
    }
}

pub(crate) fn give_reason(counts: &mut Counts, of: &dyn std::fmt::Display, why: &str) {
    if counts.reasons.len() < MAX_REASONS {
        counts.reasons.push(format!("{of}: {why}"));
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
        rules: Rules,
    ) -> Result<Validated, Error> {
        if let Some(parts) = batch.parts.take() {
            return self.validate_parts(tenant, &batch, &parts, rules);
        }
        let (series, metadata) = (std::mem::take(&mut batch.series), std::mem::take(&mut batch.metadata));
        let number = self.registry.tenant(tenant);
        let most = rules.series.map(|room| (self.registry.series_of(number).saturating_add(room.left), room));
        let accepted = rules.accepted();
        let places = self.places(number, &series, &accepted)?;
        let (mut counts, mut others) = (Counts::default(), Others::default());
        // Validate spans and logs before changing any series, because this can fail.
        let mut of_events = Counts::default();
        let mut repeats = self.repeats.of(tenant);
        for ((_, signal), section) in EVENTS.into_iter().zip(&mut others.events) {
            *section = signal.validate(&mut batch, &mut repeats, rules, &mut of_events)?;
        }
        let (mut payload, mut samples) = (PayloadWriter::with_capacity(series.len()), Vec::new());
        for ((at, one), place) in (0u32..).zip(&series).zip(places) {
            match (one.only_plain(), &place) {
                (Some(plain), Place::Known(slot))
                    if plain.iter().all(|(t_ms, _)| accepted.contains(&t_ms)) =>
                {
                    self.validate_plain(*slot, plain, rules.now_ms, &mut payload, &mut counts);
                }
                (_, Place::Known(slot)) if !one.is_delta() && is_accepted(one, &accepted, &mut samples) => {
                    self.validate_accepted(
                        *slot,
                        &samples,
                        one.exemplars(),
                        rules.now_ms,
                        &mut payload,
                        &mut counts,
                    );
                }
                _ => {
                    let before = counts.rejected_samples;
                    match most.filter(|(most, _)| {
                        matches!(place, Place::New(_)) && self.registry.series_of(number) >= *most
                    }) {
                        Some((_, room)) => refuse_new(tenant, one, &place, room, &mut counts),
                        None => self.validate_series(number, one, place, rules, &mut payload, &mut counts),
                    }
                    counts.refused_series.extend((before..counts.rejected_samples).map(|_| at));
                }
            }
        }
        for (family, metadata) in metadata {
            if self.is_news(tenant, &family, &metadata) {
                others.metadata.push((family, metadata));
            }
        }
        counts.add_events(of_events);
        counts.reasons.truncate(MAX_REASONS);
        counts.series = self.registry.series_of(number);
        let is_empty = payload.is_empty()
            && others.metadata.is_empty()
            && others.events.iter().all(|section| section.is_empty());
        if !is_empty {
            others.evicted = self.take_evictable(rules.now_ms);
            let [spans, ..] = &mut others.events;
            if rules.is_internal && !self.has_client_data && spans.is_empty() {
                *spans = Note::Internal.section().into();
            }
        }
        Ok(Validated { payload: payload.finish(tenant, &others), is_empty, counts })
    }

    /// Returns the payload of an entry that only evicts idle series. The result is marked as empty if there
    /// are none.
    pub(crate) fn validate_idle(&mut self, now_ms: i64) -> Validated {
        let others = Others { evicted: self.take_evictable(now_ms), ..Others::default() };
        let is_empty = others.evicted.is_empty();
        // Series IDs are unique within the shard, so the entry's tenant is irrelevant.
        let payload = PayloadWriter::with_capacity(0).finish(&Tenant::own(), &others);
        Validated { payload, is_empty, counts: Counts::default() }
    }

    /// Looks up all series of a batch, and decodes and validates the labels of new series.
    fn places(
        &self,
        tenant: u32,
        series: &[SeriesView<'_>],
        accepted: &RangeInclusive<i64>,
    ) -> Result<Vec<Place>, Error> {
        let mut guess = 0;
        let mut places = Vec::with_capacity(series.len());
        for one in series {
            places.push(match self.registry.find(tenant, one.fingerprint, guess) {
                Some(slot) => {
                    guess = slot + 1;
                    Place::Known(slot)
                }
                None if matches!(one.labels, LabelsView::Known) => {
                    let is_accepted = |sample: Sample| accepted.contains(&sample.t_ms);
                    if one.samples().iter().any(is_accepted) || !one.exemplars().is_empty() {
                        return Err(Error::UnknownSeries(self.id));
                    }
                    Place::Refused
                }
                None => Place::New(
                    one.decode_labels()
                        .map_err(|error| Error::Invalid(format!("cannot read a series: {error}")))?,
                ),
            });
        }
        Ok(places)
    }

    /// Fast path for the most common case: a known series with plain float samples that are all accepted.
    #[inline]
    fn validate_plain(
        &mut self,
        slot: u32,
        samples: PlainSamples<'_>,
        now_ms: i64,
        payload: &mut PayloadWriter,
        counts: &mut Counts,
    ) {
        if samples.iter().len() == 0 {
            return;
        }
        let Some((id, labels)) = self.use_known(slot, now_ms) else { return };
        payload.plain(id, labels.as_ref(), samples);
        counts.samples += samples.iter().len() as u64;
    }

    /// Encodes any other known series whose data is all accepted. No rejection reason is needed, so this also
    /// avoids building its labels.
    fn validate_accepted(
        &mut self,
        slot: u32,
        samples: &[Sample],
        exemplars: &[Exemplar],
        now_ms: i64,
        payload: &mut PayloadWriter,
        counts: &mut Counts,
    ) {
        let Some((id, labels)) = self.use_known(slot, now_ms) else { return };
        payload.series(&PayloadSeries { id, labels: labels.as_ref(), samples, increments: None, exemplars });
        count(samples, exemplars, counts);
    }

    /// Like [`Shard::mark_used`], but returns the labels if the entry must include them.
    #[inline]
    fn use_known(&mut self, slot: u32, now_ms: i64) -> Option<(u32, Option<Labels>)> {
        let (id, introduce) = self.mark_used(slot, now_ms)?;
        Some((id, if introduce { self.registry.labels_in(slot) } else { None }))
    }

    /// Marks a known series as used by the next entry. Returns its ID and whether the entry must include its
    /// labels.
    #[inline]
    fn mark_used(&mut self, slot: u32, now_ms: i64) -> Option<(u32, bool)> {
        let series = self.registry.in_slot(slot)?;
        series.use_at(now_ms);
        let introduce = is_to_introduce(series.announced, self.epoch);
        series.announced = self.epoch;
        Some((series.id, introduce))
    }

    fn validate_series(
        &mut self,
        tenant: u32,
        one: &SeriesView<'_>,
        place: Place,
        rules: Rules,
        payload: &mut PayloadWriter,
        counts: &mut Counts,
    ) {
        let labels = match place {
            Place::New(labels) => labels,
            Place::Refused => return refuse_nameless(one, rules, counts),
            Place::Known(slot) => match self.registry.labels_in(slot) {
                Some(labels) => labels,
                None => return,
            },
        };
        let (fingerprint, samples, mut exemplars) =
            (one.fingerprint, one.samples(), one.exemplars().to_vec());
        if labels.is_empty() {
            counts.rejected_samples += samples.len() as u64;
            counts.rejected_exemplars += exemplars.len() as u64;
            give_reason(counts, &labels, "a series needs labels");
            return;
        }
        let mut samples: Vec<Sample> = samples.iter().collect();
        samples.retain(|sample| match rules.refuse(sample.t_ms) {
            None => true,
            Some(why) => {
                counts.rejected_samples += 1;
                give_reason(counts, &labels, &why);
                false
            }
        });
        exemplars.retain(|exemplar| match rules.refuse(exemplar.t_ms) {
            None => true,
            Some(why) => {
                counts.rejected_exemplars += 1;
                give_reason(counts, &labels, &why);
                false
            }
        });
        if samples.is_empty() && exemplars.is_empty() {
            return;
        }
        let increments =
            one.is_delta().then(|| self.add_up(tenant, fingerprint, &labels, &mut samples, counts));
        count(increments.as_ref().unwrap_or(&samples), &exemplars, counts);
        if samples.is_empty() && exemplars.is_empty() {
            return;
        }
        let (id, introduce) = self.series_id(tenant, fingerprint, &labels, rules.now_ms);
        payload.series(&PayloadSeries {
            id,
            labels: introduce.then_some(&labels),
            samples: &samples,
            increments: increments.as_deref(),
            exemplars: &exemplars,
        });
    }

    /// Returns the ID of a series and whether the entry must include its labels. Registers the series if it
    /// is new.
    pub(super) fn series_id(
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
        if let Some(series) = slot.and_then(|slot| self.registry.in_slot(slot)) {
            series.use_at(now_ms);
        }
        (id, true)
    }

    /// Replaces the increments in `samples` with running totals, and returns the increments that were
    /// counted.
    fn add_up(
        &mut self,
        tenant: u32,
        fingerprint: u128,
        labels: &Labels,
        samples: &mut Vec<Sample>,
        counts: &mut Counts,
    ) -> Vec<Sample> {
        samples.sort_by_key(|sample| sample.t_ms);
        let slot = self.registry.find(tenant, fingerprint, u32::MAX);
        let mut state = slot.and_then(|slot| self.registry.known_totals(slot)?.latest());
        let mut increments = Vec::with_capacity(samples.len());
        let mut totals = Vec::with_capacity(samples.len());
        let mut is_unsaid = false;
        for increment in samples.drain(..) {
            if let Some(state) = state.as_mut().filter(|state| is_unsaid && increment.t_ms > state.end_ms) {
                totals.push(state.again());
                is_unsaid = false;
            }
            match delta::add(&mut state, &increment) {
                Added::Total(total) => totals.push(total),
                Added::Late => is_unsaid = true,
                Added::Duplicate => {
                    counts.duplicates += 1;
                    continue;
                }
                Added::Refused(why) => {
                    counts.rejected_samples += 1;
                    give_reason(
                        counts,
                        labels,
                        &format!("increment up to {}: {why}", moment(increment.t_ms)),
                    );
                    continue;
                }
            }
            increments.push(increment);
        }
        if let Some(state) = state.as_mut().filter(|_| is_unsaid) {
            totals.push(state.again());
        }
        *samples = totals;
        if let Some(state) = state.filter(|_| !samples.is_empty()) {
            let slot = slot.or_else(|| {
                let id = self.registry.next_id();
                // No primary has epoch 0, so the entry will still include the labels.
                self.registry.insert(id, tenant, labels, fingerprint, Epoch(0))
            });
            if let Some(totals) = slot.and_then(|slot| self.registry.totals(slot)) {
                totals.validated(state);
            }
        }
        increments
    }

    /// Returns whether `metadata` differs from the stored metadata, or is for a new metric family within the
    /// limit.
    pub(super) fn is_news(&self, tenant: &Tenant, family: &str, metadata: &MetricMetadata) -> bool {
        match self.metadata.get(&(tenant.clone(), family.to_owned())) {
            Some(known) => known != metadata,
            None => self.metadata.len() < MAX_FAMILIES,
        }
    }

    /// Takes up to [`MAX_EVICTIONS_PER_ENTRY`] candidates from the last idle scan and returns those that are
    /// still idle. This excludes the series of the current batch.
    fn take_evictable(&mut self, now_ms: i64) -> Vec<u32> {
        let keep = self.evictable.len().saturating_sub(MAX_EVICTED);
        let candidates = self.evictable.split_off(keep);
        let is_idle = |id: &u32| self.registry.is_idle(*id, self.idle, now_ms);
        let evicted: Vec<u32> = candidates.into_iter().filter(is_idle).collect();
        // Retire them immediately, so that the next batch assigns a new ID instead of using an ID that this
        // entry evicts.
        evicted.iter().for_each(|id| self.registry.retire(*id, self.epoch));
        evicted
    }
}

/// Returns whether a series has samples and all of its samples and exemplars are accepted. Also decodes its
/// samples into `samples`.
fn is_accepted(one: &SeriesView<'_>, accepted: &RangeInclusive<i64>, samples: &mut Vec<Sample>) -> bool {
    samples.clear();
    samples.extend(one.samples().iter());
    let mut times = samples.iter().map(|sample| sample.t_ms).chain(one.exemplars().iter().map(|of| of.t_ms));
    !samples.is_empty() && times.all(|t_ms| accepted.contains(&t_ms))
}

fn count(samples: &[Sample], exemplars: &[Exemplar], counts: &mut Counts) {
    counts.exemplars += exemplars.len() as u64;
    for sample in samples {
        match sample.value {
            Value::Float(_) => counts.samples += 1,
            Value::Histogram(_) => counts.histograms += 1,
        }
    }
}

/// Rejects all samples of an unknown series that is identified only by its fingerprint.
fn refuse_nameless(one: &SeriesView<'_>, rules: Rules, counts: &mut Counts) {
    counts.rejected_samples += one.samples().len() as u64;
    if let Some(why) = one.samples().iter().find_map(|sample| rules.refuse(sample.t_ms)) {
        give_reason(counts, &"a series that was sent before", &why);
    }
}

/// Rejects a new series that would exceed the tenant's series limit. Existing series are not affected.
fn refuse_new(tenant: &Tenant, one: &SeriesView<'_>, place: &Place, room: SeriesRoom, counts: &mut Counts) {
    let samples = one.samples().len() as u64;
    counts.rejected_samples += samples;
    counts.over_series += samples;
    counts.rejected_exemplars += one.exemplars().len() as u64;
    if let Place::New(labels) = place {
        let allowed = room.allowed;
        let why = format!(
            "tenant {tenant} is at its limit of {allowed} series in use, so new ones are refused: raise it with `tricord \
             tenant limits {tenant} --max-series N`, or send fewer different labels"
        );
        give_reason(counts, labels, &why);
    }
}

/// Returns whether the next entry must include the labels of a series, given the epoch in which they were
/// last written to the WAL.
fn is_to_introduce(announced: Epoch, now: Epoch) -> bool {
    announced != now || now.0 == 0
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn what_is_accepted_is_what_is_not_refused(
            retention_ms in proptest::option::of(0i64..1 << 40),
            future_ms in 0i64..1 << 40,
            now_ms in prop_oneof![any::<i64>(), 0i64..1 << 42],
            near in -3i64..4,
        ) {
            let rules = Rules { retention_ms, future_ms, now_ms, counts_spans: false, series: None, is_internal: false };
            let horizon = now_ms.saturating_sub(retention_ms.unwrap_or(0));
            let edges = [0, MAX_TIME_MS, -MAX_TIME_MS, now_ms.saturating_add(future_ms), horizon, i64::MIN, i64::MAX];
            for edge in edges {
                let time_ms = edge.saturating_add(near);
                prop_assert_eq!(rules.accepted().contains(&time_ms), rules.refuse(time_ms).is_none());
            }
        }
    }
}
