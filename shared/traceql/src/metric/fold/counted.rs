//! Series made of spans that were counted before.

use std::collections::BTreeSet;

use super::super::column::Kind;
use super::Fold;
use crate::ast::{Attribute, Intrinsic};
use crate::spans::{Spans, service_name};
use crate::value::Value;

/// What counts of spans must tell, beside service, kind, status, the power of two of their duration, and whether they are roots.
/// Those that samplers left out count, too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counted {
    /// All times that matter are multiples of this, in nanoseconds.
    pub unit_ns: u64,
    /// Whether names are asked.
    pub names: bool,
    /// The service that is asked, where it is a single one.
    pub service: Option<String>,
}

fn common_divisor(mut a: u64, mut b: u64) -> u64 {
    while b > 0 {
        (a, b) = (b, a % b);
    }
    a
}

impl Fold {
    /// What counts must tell so that they are as good as spans; nothing where the series ask for more.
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
        // Nothing but services has texts here.
        let service = self.local.as_ref()?.texts().first().map(|(_, text)| (*text).to_owned());
        (is_all && asked.iter().all(is_told)).then(|| Counted {
            unit_ns,
            names: asked.contains(&name),
            service,
        })
    }

    /// Adds spans that are alike and began between two multiples of [`Counted::unit_ns`]: the first one excluded, the second
    /// one, at which they are counted, included. `power` is that of two up to which their durations go, if there is any.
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
