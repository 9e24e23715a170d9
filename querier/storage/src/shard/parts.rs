//! Validates idempotent batches of counter increments, such as span metrics.
//!
//! Such a batch consists of parts that were counted on other shards. A part is resent if its delivery is
//! uncertain, so it is deduplicated by its hash, like a retried request. Each series has one running total
//! regardless of which shard counted a part, and the new parts of a batch are summed into one increment.

use tricord_model::{BatchView, Exemplar, Labels, Parts, SeriesView, Tenant, Value};

use super::payload::{Others, PayloadSeries, PayloadWriter};
use super::{Rules, Shard};
use crate::metrics::delta;
use crate::traces::Note;
use crate::{Counts, Error, Validated};

/// A series with the sum of its increments in the new parts of a batch.
struct Increment<'a> {
    series: &'a SeriesView<'a>,
    labels: Labels,
    value: Value,
}

impl Shard {
    /// Validates an idempotent batch, skipping the parts that were already accepted.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the batch is inconsistent. The shard is unchanged in that case.
    pub(super) fn validate_parts(
        &mut self,
        tenant: &Tenant,
        batch: &BatchView<'_>,
        parts: &Parts,
        rules: Rules,
    ) -> Result<Validated, Error> {
        let known = self.repeats.of(tenant);
        let is_new: Vec<bool> = parts.hashes.iter().map(|part| !known.contains(*part)).collect();
        let duplicates = is_new.iter().filter(|is_new| !**is_new).count() as u64;
        let mut counts = Counts { duplicates, ..Counts::default() };
        if !is_new.contains(&true) {
            return Ok(Validated { is_empty: true, counts, ..Validated::default() });
        }
        let number = self.registry.tenant(tenant);
        let increments = self.new_of(number, &batch.series, &is_new)?;
        let mut payload = PayloadWriter::with_capacity(increments.len());
        for Increment { series, labels, value } in increments {
            let (id, introduce) = self.series_id(number, series.fingerprint, &labels, rules.now_ms);
            let slot = self.registry.find(number, series.fingerprint, u32::MAX);
            let Some(totals) = slot.and_then(|slot| self.registry.totals(slot)) else { continue };
            let (state, samples) = delta::count(totals.latest(), &value, rules.now_ms, parts.over_ms);
            totals.validated(state);
            match value {
                Value::Float(_) => counts.samples += 1,
                Value::Histogram(_) => counts.histograms += 1,
            }
            let accepted = series.exemplars().iter().filter(|one| rules.refuse(one.t_ms).is_none());
            let exemplars: Vec<Exemplar> = accepted.cloned().collect();
            counts.exemplars += exemplars.len() as u64;
            let labels = introduce.then_some(&labels);
            payload.series(&PayloadSeries {
                id,
                labels,
                samples: &samples,
                increments: Some(&[]),
                exemplars: &exemplars,
            });
        }
        let new: Vec<u64> =
            parts.hashes.iter().zip(is_new).filter(|(_, is_new)| *is_new).map(|(part, _)| *part).collect();
        let mut known = self.repeats.of(tenant);
        new.iter().for_each(|part| known.note(*part));
        let metadata = batch.metadata.iter().filter(|(family, of)| self.is_news(tenant, family, of));
        let mut others = Others { metadata: metadata.cloned().collect(), ..Others::default() };
        let [spans, ..] = &mut others.events;
        *spans = Note::Parts(new).section().into();
        Ok(Validated { payload: payload.finish(tenant, &others), is_empty: false, counts })
    }

    /// Sums the increments of each series over the new parts. In these batches, a sample's `t_ms` is the
    /// index of its part.
    fn new_of<'a>(
        &mut self,
        tenant: u32,
        all: &'a [SeriesView<'a>],
        is_new: &[bool],
    ) -> Result<Vec<Increment<'a>>, Error> {
        let mut guess = 0;
        let mut increments = Vec::with_capacity(all.len());
        for series in all {
            let samples = series.samples();
            let is_of_new = |at: i64| usize::try_from(at).is_ok_and(|at| is_new.get(at) == Some(&true));
            let mut values =
                samples.iter().filter(|sample| is_of_new(sample.t_ms)).map(|sample| sample.value);
            let Some(first) = values.next() else { continue };
            let value = values.try_fold(first, |sum, value| delta::sum(&sum, &value));
            let value = value
                .ok_or_else(|| Error::Invalid("increments of a series are of different kinds".to_owned()))?;
            let slot = self.registry.find(tenant, series.fingerprint, guess);
            let labels = match slot.and_then(|slot| self.registry.labels_in(slot)) {
                Some(known) => known,
                None => series
                    .decode_labels()
                    .map_err(|error| Error::Invalid(format!("cannot read a series: {error}")))?,
            };
            guess = slot.map_or(guess, |slot| slot + 1);
            increments.push(Increment { series, labels, value });
        }
        Ok(increments)
    }
}
