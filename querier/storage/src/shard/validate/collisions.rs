//! Moves the data points of an OTLP input to a series of their own if another input has their series.
//!
//! A point has four candidate series: the translated one, and those whose [`COLLISION_LABEL`] identifies the resource,
//! the whole origin, and the origin with the start time. The second lets queries match the metrics of one sender with each
//! other. The sharding rule ignores the label, so all four belong to this shard.
//!
//! An input stays in the most specific candidate that exists. The registry is replicated, so inputs do not swap series
//! after a restart or failover, which would make their counters jump.

use tricord_model::{COLLISION_LABEL, Labels, METRIC_NAME, SeriesView};

use super::SeriesLookup;
use crate::WriteCounts;
use crate::ingest::add_rejection_reason;
use crate::metrics::origins::OriginRange;
use crate::shard::Shard;

const SEPARATION_REASON: &str = "another OTLP sender, scope or metric has the same labels, so this one gets the label \
     otel_collision; set a unique service.instance.id or metric name to avoid it";

const TRANSLATED: usize = 0;
const BY_ORIGIN: usize = 2;
const BY_START: usize = 3;

/// The last data point of a batch that was separated. The series of a classic histogram are consecutive, and the later
/// ones follow the first, even if a bucket has no collision of its own.
pub(super) struct SeparatedPoint {
    point: OriginRange,
    /// The translated labels.
    labels: Labels,
    candidate: usize,
}

impl SeparatedPoint {
    fn has_input_and_time(&self, point: &OriginRange) -> bool {
        self.point.origin == point.origin && self.point.last_ms() == point.last_ms()
    }

    fn has_attributes(&self, labels: &Labels) -> bool {
        let is_attribute = |(name, _): &(&str, &str)| ![METRIC_NAME, "le"].contains(name);
        self.labels.iter().filter(is_attribute).eq(labels.iter().filter(is_attribute))
    }
}

impl Shard {
    /// Selects the series of a data point and sets the fingerprint in `view` to it. If the series is new, the caller
    /// must pass the point to [`Self::record_first_origin`] after it has created the series.
    #[inline]
    pub(super) fn resolve_collisions(
        &mut self,
        tenant: u32,
        point: &OriginRange,
        (view, lookup): (&mut SeriesView<'_>, SeriesLookup),
        separated: &mut Option<SeparatedPoint>,
        now_ms: i64,
        counts: &mut WriteCounts,
    ) -> SeriesLookup {
        let translated = match lookup {
            SeriesLookup::Known(slot) => Some(slot),
            // An earlier point of this batch may have created the series after the lookup.
            SeriesLookup::New(_) => self.registry.find(tenant, view.fingerprint, u32::MAX),
            SeriesLookup::Rejected => return lookup,
        };
        let sibling = separated.as_ref().filter(|separated| separated.has_input_and_time(point));
        if sibling.is_none() && self.try_keep_series(tenant, translated, point) {
            return translated.map_or(lookup, SeriesLookup::Known);
        }

        let labels = match lookup {
            SeriesLookup::New(labels) => labels,
            _ => translated.and_then(|slot| self.registry.labels_at(slot)).unwrap_or_default(),
        };
        let inherited =
            sibling.filter(|sibling| sibling.has_attributes(&labels)).map(|sibling| sibling.candidate);
        let mut candidates = candidate_labels(labels, point);
        let fingerprints: [u128; 4] = std::array::from_fn(|index| match index {
            TRANSLATED => view.fingerprint,
            _ => candidates[index].fingerprint(),
        });
        let slots = fingerprints.map(|fingerprint| self.registry.find(tenant, fingerprint, u32::MAX));
        let selected = self.select_candidate(slots, inherited.unwrap_or(TRANSLATED), point);
        view.fingerprint = fingerprints[selected];

        // Ingesters still address the translated series, and would have to resend its labels after an eviction.
        if let Some(translated) = translated.and_then(|slot| self.registry.series_mut(slot)) {
            translated.record_write(now_ms);
        }

        if selected != TRANSLATED {
            let labels = std::mem::take(&mut candidates[TRANSLATED]);
            *separated = Some(SeparatedPoint { point: *point, labels, candidate: selected });
            if slots[selected].is_none() {
                add_rejection_reason(counts, &candidates[selected], SEPARATION_REASON);
            }
        }
        match slots[selected] {
            Some(slot) => SeriesLookup::Known(slot),
            None => SeriesLookup::New(std::mem::take(&mut candidates[selected])),
        }
    }

    /// Returns `true` and records `point` if it belongs to the translated series, whose slot is `translated` unless it is
    /// new. Returns `false` if the other candidates must be looked up.
    #[inline]
    fn try_keep_series(&mut self, tenant: u32, translated: Option<u32>, point: &OriginRange) -> bool {
        if translated.is_some_and(|slot| self.registry.origins.try_continue(slot, point)) {
            return true;
        }

        let has_separated_series =
            self.registry.postings(tenant).is_some_and(|postings| postings.has_label(COLLISION_LABEL));
        !has_separated_series
            && translated.is_none_or(|slot| self.registry.origins.admit(slot, point).is_ok())
    }

    /// Returns the index of the candidate that gets `point`, which is at least `first`, and records the point if that
    /// series exists.
    fn select_candidate(&mut self, slots: [Option<u32>; 4], first: usize, point: &OriginRange) -> usize {
        let origins = &mut self.registry.origins;
        // A retry goes where the original went, so that it is recognized as a duplicate.
        if let Some(index) = (first..=BY_START)
            .find(|index| slots[*index].is_some_and(|slot| origins.try_continue(slot, point)))
        {
            return index;
        }

        let mut index = slots.iter().rposition(Option::is_some).unwrap_or(TRANSLATED).max(first);
        while index < BY_START
            && let Some(slot) = slots[index]
            && let Err(other) = origins.admit(slot, point)
        {
            index = if other.has_same_origin(point) {
                BY_START
            } else if other.origin.resource == point.origin.resource {
                BY_ORIGIN.max(index + 1)
            } else {
                index + 1
            };
        }
        index
    }

    /// Records the point that created a series, unless the series was rejected.
    pub(super) fn record_first_origin(&mut self, tenant: u32, fingerprint: u128, point: &OriginRange) {
        if let Some(slot) = self.registry.find(tenant, fingerprint, u32::MAX) {
            // A new series has no origin to collide with.
            _ = self.registry.origins.admit(slot, point);
        }
    }
}

/// Returns the labels of a point's candidate series.
fn candidate_labels(translated: Labels, point: &OriginRange) -> [Labels; 4] {
    let resource = format!("{:016x}", point.origin.resource);
    let whole_origin = format!("{resource}-{:08x}", point.origin.names ^ point.origin.details);
    let sender = format!("{whole_origin}-{}", point.sender_start_ms());

    let mut builder = translated.to_builder();
    let by_resource = builder.set(COLLISION_LABEL, &resource).finish();
    let by_origin = builder.set(COLLISION_LABEL, &whole_origin).finish();
    let by_start = builder.set(COLLISION_LABEL, &sender).finish();
    [translated, by_resource, by_origin, by_start]
}
