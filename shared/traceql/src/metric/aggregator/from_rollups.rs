//! Computes metrics from rollups, which are precomputed span counts.

use std::collections::BTreeSet;

use super::super::bucket::Bucket;
use super::super::series_state::StateKind;
use super::SpanAggregator;
use crate::ast::{Attribute, Intrinsic};
use crate::spans::{SpanSource, service_name};

/// The level of detail that rollups must have to serve a query.
///
/// Rollups always record the service, kind, status, power-of-two duration bucket and whether a span is a
/// root. Their counts include sampling weights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RollupRequirements {
    /// All step boundaries of the query are multiples of this interval, in nanoseconds.
    pub unit_ns: u64,
    /// Whether the query uses span names.
    pub needs_names: bool,
    /// Whether the query uses duration buckets.
    pub needs_durations: bool,
    /// The service name, if the query is restricted to one service.
    pub service: Option<String>,
}

fn gcd(mut a: u64, mut b: u64) -> u64 {
    while b > 0 {
        (a, b) = (b, a % b);
    }
    a
}

impl SpanAggregator {
    /// Returns the requirements for rollups to give the same result as raw spans, or `None` if the query
    /// needs data that rollups do not have.
    #[must_use]
    pub fn rollup_requirements(&self) -> Option<RollupRequirements> {
        let is_duration = |attribute: &Attribute| *attribute == Attribute::Intrinsic(Intrinsic::Duration);
        let measures_other_attribute =
            self.measured.as_ref().is_some_and(|expr| !expr.as_attribute().is_some_and(is_duration));
        let is_weighted_count =
            self.kind == StateKind::Counts && self.comparison.is_none() && self.is_weighted;
        let needs_exact_durations = self.is_precise || self.is_by_end;
        if !is_weighted_count || needs_exact_durations || self.max_exemplars > 0 || measures_other_attribute {
            return None;
        }
        let mut referenced = BTreeSet::new();
        let needs_only_attributes =
            self.local_filter.as_ref()?.node.collect_rollup_attributes(&mut referenced)
                && self.group_by.iter().all(|(expr, _)| expr.node.collect_rollup_attributes(&mut referenced));
        let (name, service) = (Attribute::Intrinsic(Intrinsic::Name), service_name());
        let rollup_fields = [Intrinsic::Kind, Intrinsic::Status].map(Attribute::Intrinsic);
        let is_in_rollups = |attribute: &&Attribute| {
            **attribute == name || **attribute == service || rollup_fields.contains(attribute)
        };
        let unit_ns = gcd(self.grid.step_ns.unsigned_abs(), self.grid.after_ns().unsigned_abs());
        let service = self.local_filter.as_ref()?.required_service().map(str::to_owned);
        (needs_only_attributes && referenced.iter().all(is_in_rollups)).then(|| RollupRequirements {
            unit_ns,
            needs_names: referenced.contains(&name),
            needs_durations: self.is_bucketed,
            service,
        })
    }

    /// Adds the rollup counts of spans that have the same attributes as `representative`.
    ///
    /// Each count covers an interval between multiples of [`RollupRequirements::unit_ns`], excluding the
    /// start and including the end, and has the end as its timestamp. `bucket` is the power-of-two duration
    /// bucket, if the spans have one.
    pub fn add_rollup(
        &mut self,
        representative: &dyn SpanSource,
        bucket: Option<u8>,
        counts: impl IntoIterator<Item = (i64, u64)>,
    ) {
        let bucket = bucket.map(|exponent| Bucket(u32::from(exponent))).or(self.zero_bucket);
        let is_match =
            self.local_filter.as_ref().is_some_and(|filter| filter.matches_locally(representative, 0));
        if !is_match || self.is_bucketed && bucket.is_none() {
            return;
        }
        let mut cached_slot = None;
        for (time_ns, span_count) in counts {
            let Some(step) = self.grid.bucket_index(time_ns) else { continue };
            let slot = *cached_slot.get_or_insert_with(|| {
                let mut key = self.group_values(representative, None, 0);
                key.extend(bucket.filter(|_| self.is_bucketed).map(Bucket::to_key));
                self.slot_for_key(&key)
            });
            self.states[slot as usize].add(step, 0.0, span_count);
        }
    }
}
