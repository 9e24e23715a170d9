//! Routes metric series: applies the write relabeling rules, checks the label limits and selects the shard.

use tricord_model::{
    BatchWriter, Exemplar, Labels, METRIC_NAME, Origin, Sample, SampleValue, SeriesData, ShardId,
};
use tricord_relabel::RelabeledSeries;

use super::{ShardRouter, TARGET_BATCH_BYTES};
use crate::limits::check_series_limits;
use crate::outcome::Rejections;

/// How a series was routed. It consists of bytes, so that it needs no padding in a cache entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SeriesRoute {
    /// The fingerprint of the labels after relabeling.
    fingerprint: [u8; 16],
    shard: [u8; 2],
    effect: RuleEffect,
}

/// The effect of the write relabeling rules on a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum RuleEffect {
    Unchanged,
    Rewritten,
    Dropped,
}

impl SeriesRoute {
    const DROPPED: Self = Self { fingerprint: [0; 16], shard: [0; 2], effect: RuleEffect::Dropped };

    fn new(fingerprint: u128, shard: ShardId, effect: RuleEffect) -> Option<Self> {
        let shard = u16::try_from(shard.0).ok()?;
        Some(Self { fingerprint: fingerprint.to_le_bytes(), shard: shard.to_le_bytes(), effect })
    }

    /// Returns whether the series is stored with other labels than the client sent.
    pub(crate) fn is_rewritten(&self) -> bool {
        self.effect == RuleEffect::Rewritten
    }
}

impl ShardRouter {
    /// Relabels and adds a series. Returns its route, or `None` if the route must not be cached because the
    /// series was rejected.
    pub fn add_series(&mut self, labels: &[(&str, &str)], data: &SeriesData<'_>) -> Option<SeriesRoute> {
        tricord_runtime::fair_scheduler::maybe_yield();
        match self.write_rules.as_ref().map(|request| request.rules.apply(labels)) {
            None | Some(RelabeledSeries::Unchanged) => {
                self.add_relabeled(labels, data, RuleEffect::Unchanged)
            }
            Some(RelabeledSeries::Changed(changed)) => {
                let pairs: Vec<(&str, &str)> =
                    changed.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
                self.add_relabeled(&pairs, data, RuleEffect::Rewritten)
            }
            Some(RelabeledSeries::Dropped) => {
                self.routed.relabeled.count_dropped(data);
                Some(SeriesRoute::DROPPED)
            }
            Some(RelabeledSeries::Invalid(reason)) => {
                let metric =
                    labels.iter().find(|(name, _)| *name == METRIC_NAME).map_or("", |(_, value)| *value);
                let reason = format!("write relabeling failed for a series of {metric:?}: {reason}");
                reject(&mut self.routed.invalid, data, self.is_auxiliary, reason);
                None
            }
        }
    }

    /// Adds a series without applying the write relabeling rules.
    pub fn add_stored_series(&mut self, labels: &[(&str, &str)], data: &SeriesData<'_>) {
        self.add_relabeled(labels, data, RuleEffect::Unchanged);
    }

    /// Adds a series with its final labels.
    fn add_relabeled(
        &mut self,
        labels: &[(&str, &str)],
        data: &SeriesData<'_>,
        effect: RuleEffect,
    ) -> Option<SeriesRoute> {
        if let Some(reason) = check_series_limits(labels, &self.limits) {
            reject(&mut self.routed.over_limit, data, self.is_auxiliary, reason);
            return None;
        }

        let exemplars = self.rewrite_exemplars(data.exemplars);
        let data = &SeriesData { exemplars: exemplars.as_deref().unwrap_or(data.exemplars), ..*data };

        let shard = self.shard_resolver.series(labels);
        let mut remaining = None;
        if effect == RuleEffect::Rewritten {
            let fingerprint = Labels::from_pairs(labels.iter().copied()).fingerprint();
            remaining = self.remove_collisions(fingerprint, data);
            if is_fully_discarded(remaining.as_deref(), data) {
                return SeriesRoute::new(fingerprint, shard, effect);
            }
        }

        let samples = remaining.as_deref().unwrap_or(data.samples);
        let data = &SeriesData { samples, exemplars: data.exemplars, delta: data.delta };
        self.routed.items += data.samples.len() as u64;

        let label_bytes: usize = labels.iter().map(|(name, value)| name.len() + value.len() + 4).sum();
        let size = label_bytes + data_bytes(data);
        let is_rewritten_delta = effect == RuleEffect::Rewritten && data.delta;
        let fingerprint = if size > TARGET_BATCH_BYTES {
            self.add_oversized_series(shard, labels, label_bytes, data, is_rewritten_delta)
        } else {
            self.writer_for_series(shard, size, is_rewritten_delta).push_series(labels.iter().copied(), data)
        };
        SeriesRoute::new(fingerprint, shard, effect)
    }

    /// Adds a series by a route that was cached under the same [`ShardRouter::rules_revision`]. If
    /// `wire_labels` is `None`, the batch omits the labels.
    ///
    /// Returns `false` if the caller must use [`ShardRouter::add_series`] instead: the series is too large for
    /// one batch, or `wire_labels` are the original labels of a rewritten series.
    #[inline]
    pub fn add_cached_series(
        &mut self,
        route: SeriesRoute,
        wire_labels: Option<&[u8]>,
        data: &SeriesData<'_>,
    ) -> bool {
        if route.effect == RuleEffect::Dropped {
            self.routed.relabeled.count_dropped(data);
            return true;
        }

        let exemplars = self.rewrite_exemplars(data.exemplars);
        let data = &SeriesData { exemplars: exemplars.as_deref().unwrap_or(data.exemplars), ..*data };

        let size = wire_labels.map_or(0, <[u8]>::len) + data_bytes(data);
        if size > TARGET_BATCH_BYTES || (route.is_rewritten() && wire_labels.is_some()) {
            return false;
        }

        let fingerprint = u128::from_le_bytes(route.fingerprint);
        let shard = ShardId(u16::from_le_bytes(route.shard).into());
        if route.is_rewritten()
            && let Some(samples) = self.remove_collisions(fingerprint, data)
        {
            if !is_fully_discarded(Some(samples.as_slice()), data) {
                self.routed.items += samples.len() as u64;
                let data = SeriesData { samples: &samples, exemplars: data.exemplars, delta: data.delta };
                self.writer_for_series(shard, size, data.delta).push_known_series(fingerprint, &data);
            }
            return true;
        }

        self.routed.items += data.samples.len() as u64;
        let writer = self.writer_for_series(shard, size, route.is_rewritten() && data.delta);
        match wire_labels {
            Some(wire_labels) => writer.push_wire_series(fingerprint, wire_labels, data),
            None => writer.push_known_series(fingerprint, data),
        }
        true
    }

    /// Like [`Self::writer_for`], but also counts the series that the caller is about to write. A delta series
    /// that write relabeling has changed is sent without an origin, because the rules may add up senders on purpose.
    #[inline(always)]
    fn writer_for_series(
        &mut self,
        shard: ShardId,
        additional_bytes: usize,
        is_rewritten_delta: bool,
    ) -> &mut BatchWriter {
        self.writer_for(shard, additional_bytes);
        let builder = &mut self.builders[self.last_builder];
        if self.is_auxiliary {
            builder.auxiliary_series.push(builder.series);
        }
        builder.origins.push(builder.series, if is_rewritten_delta { Origin::NONE } else { self.origin });
        builder.series += 1;
        &mut builder.batch
    }

    /// Splits a series over several batches and returns its label fingerprint.
    fn add_oversized_series(
        &mut self,
        shard: ShardId,
        labels: &[(&str, &str)],
        label_bytes: usize,
        data: &SeriesData<'_>,
        is_rewritten_delta: bool,
    ) -> u128 {
        let mut unwritten = data.samples;
        let mut exemplars = data.exemplars;
        let mut fingerprint = 0;
        while !unwritten.is_empty() || !exemplars.is_empty() {
            let mut size = label_bytes + exemplars.iter().map(exemplar_bytes).sum::<usize>();
            let exceeds_target = |sample: &Sample| {
                size += sample_bytes(sample);
                size > TARGET_BATCH_BYTES
            };
            // Write at least one sample, even if it exceeds the target size.
            let count = unwritten
                .iter()
                .position(exceeds_target)
                .unwrap_or(unwritten.len())
                .max(1)
                .min(unwritten.len());

            let (samples, remaining) = unwritten.split_at(count);
            fingerprint = self
                .writer_for_series(shard, TARGET_BATCH_BYTES, is_rewritten_delta)
                .push_series(labels.iter().copied(), &SeriesData { samples, exemplars, delta: data.delta });
            (unwritten, exemplars) = (remaining, &[]);
        }
        fingerprint
    }

    /// Returns the remaining samples of a rewritten series if some collide with earlier samples.
    fn remove_collisions(&mut self, fingerprint: u128, data: &SeriesData<'_>) -> Option<Vec<Sample>> {
        self.write_rules.as_mut()?.remove_collisions(fingerprint, data, &mut self.routed.relabeled)
    }
}

/// Returns whether collisions have left nothing of `data` to write.
fn is_fully_discarded(remaining: Option<&[Sample]>, data: &SeriesData<'_>) -> bool {
    remaining.is_some_and(<[Sample]>::is_empty) && data.exemplars.is_empty()
}

fn reject(rejected: &mut Rejections, data: &SeriesData<'_>, is_auxiliary: bool, reason: String) {
    rejected.samples += if is_auxiliary { 0 } else { data.samples.len() as u64 };
    rejected.exemplars += data.exemplars.len() as u64;
    rejected.add_reason(reason);
}

/// Returns an upper bound for a sample's encoded size.
fn sample_bytes(sample: &Sample) -> usize {
    match &sample.value {
        SampleValue::Float(_) => 29,
        SampleValue::Histogram(histogram) => {
            let buckets = histogram.positive_buckets.len() + histogram.negative_buckets.len();
            let spans = histogram.positive_spans.len() + histogram.negative_spans.len();
            80 + 8 * (buckets + histogram.custom_values.len()) + 10 * spans
        }
    }
}

#[inline]
fn data_bytes(data: &SeriesData<'_>) -> usize {
    data.samples.iter().map(sample_bytes).chain(data.exemplars.iter().map(exemplar_bytes)).sum()
}

#[inline(never)]
fn exemplar_bytes(exemplar: &Exemplar) -> usize {
    20 + exemplar.labels.iter().map(|(name, value)| name.len() + value.len() + 4).sum::<usize>()
}
