//! Moves the data points of an OTLP input to a series of their own if another input has their series.
//!
//! A point has three candidate series: the translated one, one whose [`COLLISION_LABEL`] identifies the resource, and
//! one whose label identifies the whole origin. The second lets queries match the metrics of one sender with each other.
//! The sharding rule ignores the label, so all three belong to this shard.
//!
//! An input stays in the most specific candidate that exists. The registry is replicated, so inputs do not swap series
//! after a restart or failover, which would make their counters jump.

use tricord_model::{COLLISION_LABEL, Labels, Origin, SeriesView};

use super::SeriesLookup;
use crate::WriteCounts;
use crate::ingest::MAX_REASONS;
use crate::metrics::origins::OriginRange;
use crate::shard::Shard;

const TRANSLATED: usize = 0;
const BY_ORIGIN: usize = 2;

impl Shard {
    /// Selects the series of a data point and sets the fingerprint in `view` to it. If the series is new, the caller
    /// must pass the point to [`Self::record_first_origin`] after it has created the series.
    #[inline]
    pub(super) fn resolve_collisions(
        &mut self,
        tenant: u32,
        point: &OriginRange,
        (view, lookup): (&mut SeriesView<'_>, SeriesLookup),
        now_ms: i64,
        counts: &mut WriteCounts,
    ) -> SeriesLookup {
        let labels = match lookup {
            SeriesLookup::Known(slot) if self.registry.origins.try_continue(slot, point) => return lookup,
            SeriesLookup::Known(slot) => self.registry.labels_at(slot).unwrap_or_default(),
            SeriesLookup::New(labels) => labels,
            SeriesLookup::Rejected => return lookup,
        };

        // An earlier point of this batch may have created a series that was new at the lookup.
        let mut candidates = candidate_labels(labels, point.origin);
        let fingerprints = [view.fingerprint, candidates[1].fingerprint(), candidates[2].fingerprint()];
        let slots = fingerprints.map(|fingerprint| self.registry.find(tenant, fingerprint, u32::MAX));
        let selected = self.select_candidate(slots, point);
        view.fingerprint = fingerprints[selected];

        // Ingesters still address the translated series, and would have to resend its labels after an eviction.
        if let Some(translated) = slots[TRANSLATED].and_then(|slot| self.registry.series_mut(slot)) {
            translated.record_write(now_ms);
        }

        if let Some(slot) = slots[selected] {
            return SeriesLookup::Known(slot);
        }
        let labels = std::mem::take(&mut candidates[selected]);
        if selected != TRANSLATED && counts.reasons.len() < MAX_REASONS {
            // The labels come last, because the ingester truncates long reasons.
            counts.reasons.push(format!(
                "another OTLP resource, scope or metric has the same labels, so this one gets the label \
                 {COLLISION_LABEL}; set a unique service.instance.id or metric name to avoid it: {labels}"
            ));
        }
        SeriesLookup::New(labels)
    }

    /// Returns the index of the candidate that gets `point`, and records the point if that series exists.
    fn select_candidate(&mut self, slots: [Option<u32>; 3], point: &OriginRange) -> usize {
        let origins = &mut self.registry.origins;
        // A retry goes where the original went, so that it is recognized as a duplicate.
        if let Some(index) =
            slots.iter().position(|slot| slot.is_some_and(|slot| origins.try_continue(slot, point)))
        {
            return index;
        }

        let mut index = slots.iter().rposition(Option::is_some).unwrap_or(TRANSLATED);
        while index < BY_ORIGIN
            && let Some(slot) = slots[index]
            && let Err(other) = origins.admit(slot, point)
        {
            index = if other.resource == point.origin.resource { BY_ORIGIN } else { index + 1 };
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
fn candidate_labels(translated: Labels, origin: Origin) -> [Labels; 3] {
    let resource = format!("{:016x}", origin.resource);
    let whole_origin = format!("{resource}-{:08x}", origin.names ^ origin.details);

    let mut builder = translated.to_builder();
    let by_resource = builder.set(COLLISION_LABEL, &resource).finish();
    let by_origin = builder.set(COLLISION_LABEL, &whole_origin).finish();
    [translated, by_resource, by_origin]
}
