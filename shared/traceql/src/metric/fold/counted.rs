//! Computes metrics from rollups, which are precomputed span counts.

use std::collections::BTreeSet;

use super::super::column::Kind;
use super::Fold;
use crate::ast::{Attribute, Intrinsic};
use crate::spans::{Spans, service_name};
use crate::value::Value;

/// The level of detail that rollups must have to serve a query.
///
/// Rollups always record the service, kind, status, power-of-two duration bucket and whether a span is a
/// root. Their counts include sampling weights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counted {
    /// All step boundaries of the query are multiples of this interval, in nanoseconds.
    pub unit_ns: u64,
    /// Whether the query uses span names.
    pub names: bool,
    /// The service name, if the query is restricted to one service.
    pub service: Option<String>,
}

fn common_divisor(mut a: u64, mut b: u64) -> u64 {
    while b > 0 {
        (a, b) = (b, a % b);
    }
    a
}

impl Fold {
    /// Returns the requirements for rollups to give the same result as raw spans, or `None` if the query
    /// needs data that rollups do not have.
    #[must_use]
    pub fn by_counts(&self) -> Option<Counted> {
        let is_duration = |attribute: &Attribute| *attribute == Attribute::Intrinsic(Intrinsic::Duration);
        let measures_more = self.measured.as_ref().is_some_and(|of| !of.attribute().is_some_and(is_duration));
        let is_counted = self.kind == Kind::Counts && self.comparison.is_none() && self.is_weighed;
        if !is_counted || self.exemplars > 0 || measures_more {
            return None;
        }
        let mut asked = BTreeSet::new();
        let is_all = self.local.as_ref()?.node.asked_of_counts(&mut asked)
            && self.by.iter().all(|(of, _)| of.node.asked_of_counts(&mut asked));
        let (name, service) = (Attribute::Intrinsic(Intrinsic::Name), service_name());
        let told = [Intrinsic::Kind, Intrinsic::Status].map(Attribute::Intrinsic);
        let is_told = |of: &&Attribute| **of == name || **of == service || told.contains(of);
        let unit_ns = common_divisor(self.grid.step_ns.unsigned_abs(), self.grid.after_ns().unsigned_abs());
        // The service name is the only string attribute in rollups, so a required string must refer to it.
        let service = self.local.as_ref()?.texts().first().map(|(_, text)| (*text).to_owned());
        (is_all && asked.iter().all(is_told)).then(|| Counted {
            unit_ns,
            names: asked.contains(&name),
            service,
        })
    }

    /// Adds the rollup counts of spans that have the same attributes as `representative`.
    ///
    /// Each count covers an interval between multiples of [`RollupRequirements::unit_ns`], excluding the
    /// start and including the end, and has the end as its timestamp. `bucket` is the power-of-two duration
    /// bucket, if the spans have one.
    pub fn add_counted(
        &mut self,
        alike: &dyn Spans,
        power: Option<u8>,
        counts: impl IntoIterator<Item = (i64, u64)>,
    ) {
        let is_asked = self.local.as_ref().is_some_and(|local| local.holds_alone(alike, 0));
        if !is_asked || self.is_by_power && power.is_none() {
            return;
        }
        let mut series = None;
        for (time_ns, spans) in counts {
            let Some(place) = self.grid.bucket_index(time_ns) else { continue };
            let slot = *series.get_or_insert_with(|| {
                let mut key = self.groups(alike, None, 0);
                key.extend(power.filter(|_| self.is_by_power).map(|power| Value::Int(i64::from(power))));
                self.slot(key)
            });
            self.states[slot as usize].add(place, 0.0, spans);
        }
    }
}
