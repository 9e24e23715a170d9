//! Resolves the type IDs that Pyroscope gives to uploads that Tricord stores under another ID.
//!
//! Stored IDs never change, so data of all releases has the same IDs. Instead, the proxy rewrites a selector
//! to match the stored IDs too. Each series has one ID, so no profile is selected twice.

use std::collections::BTreeSet;

use tricord_model::{MatchOp, Matcher};

use crate::profile_type::{PROFILE_TYPE_LABEL, ProfileType};
use crate::query::ProfileSelector;

/// Sample types that are stored with the same name as in Pyroscope. Mutex and block profiles differ only in
/// it.
const NEVER_RENAMED: [&str; 4] = ["contentions", "delay", "goroutine", "live"];

impl ProfileSelector {
    /// Prepares the selector for the data nodes. Sets [`ProfileSelector::lists_snapshots`], and extends the
    /// type, and equality matchers on it, to the IDs under which such profiles are stored.
    #[must_use]
    pub fn resolve_types(mut self) -> Self {
        self.lists_snapshots = self.is_level();

        if let Some(profile_type) = self.profile_type.take_if(|id| stored_types(id).len() > 1) {
            if self.matchers.is_empty() {
                self.matchers.push(Vec::new());
            }
            for list in &mut self.matchers {
                list.push(Matcher::equal(PROFILE_TYPE_LABEL, profile_type.as_str()));
            }
        }

        self.matchers = self.matchers.iter().flat_map(|list| expand_type_matchers(list)).collect();
        self
    }
}

/// Returns a copy of `list` for each stored ID of the first type that it requires.
fn expand_type_matchers(list: &[Matcher]) -> Vec<Vec<Matcher>> {
    let is_type_matcher =
        |matcher: &Matcher| matcher.name == PROFILE_TYPE_LABEL && matcher.op == MatchOp::Equal;
    let first = list.iter().find(|matcher| is_type_matcher(matcher));
    let Some(requested) = first.and_then(|matcher| ProfileType::parse(&matcher.value)) else {
        return vec![list.to_vec()];
    };

    let mut others = list.to_vec();
    others.retain(|matcher| !is_type_matcher(matcher) || matcher.value != requested.as_str());

    let with_type = |stored: ProfileType| {
        let mut expanded = others.clone();
        expanded.push(Matcher::equal(PROFILE_TYPE_LABEL, stored.as_str()));
        expanded
    };
    stored_types(&requested).into_iter().map(with_type).collect()
}

/// Returns `id`, and the IDs of the uploads to which Pyroscope would give `id`.
fn stored_types(id: &ProfileType) -> BTreeSet<ProfileType> {
    let name = id.name();
    let sample = id.sample_type();
    let period_type = (id.period_type(), id.period_unit());
    let mut types = BTreeSet::from([id.clone()]);
    types.extend(stored_text_type(id));

    // Pyroscope names all sample types of a pprof upload after the first that it knows, or else after a
    // sample type. It names OTLP profiles after their period type.
    let is_derived_name = ["process_cpu", "memory", sample, id.period_type()].contains(&name);
    if is_derived_name && !NEVER_RENAMED.contains(&sample) {
        types.insert(ProfileType::derive("", (sample, id.unit()), period_type, false));

        // Old .NET agents, whose period is always a time, send hyphens that Pyroscope replaces.
        if id.period_unit() == "nanoseconds" {
            let hyphenated = sample.replace('_', "-");
            types.insert(ProfileType::derive("", (hyphenated.as_str(), id.unit()), period_type, false));
        }
    }
    types
}

/// Returns the stored ID of the text uploads to which Pyroscope gives `id`. Most of them have no period
/// there.
fn stored_text_type(id: &ProfileType) -> Option<ProfileType> {
    let sample = id.sample_type();
    let (name, sample, period, period_unit) = match (id.name(), id.period_type(), id.period_unit()) {
        ("memory", "", "") => ("memory", sample, "space", "bytes"),
        (name @ ("mutex" | "block"), "", "") => (name, sample, "contentions", "count"),
        ("goroutine", "", "") if sample == "goroutines" => ("goroutines", "goroutine", "goroutine", "count"),
        ("wall", "cpu", "nanoseconds") if sample == "wall" => ("wall", sample, "wall", "nanoseconds"),
        _ => return None,
    };
    Some(ProfileType::new(name, sample, id.unit(), period, period_unit))
}

#[cfg(test)]
mod tests {
    use tricord_model::Labels;

    use super::*;

    /// Checks each way of selecting the type `requested`.
    #[track_caller]
    fn check(requested: &str, stored: &str, expected: bool) {
        let series = |pod: &str| {
            ProfileType::parse(stored).unwrap().series_labels(&Labels::from_pairs([("pod", pod)]))
        };
        let pod = Matcher::equal("pod", "a");
        let both = vec![Matcher::equal(PROFILE_TYPE_LABEL, requested), pod.clone()];

        for (profile_type, matchers) in [
            (ProfileType::parse(requested), vec![]),
            (ProfileType::parse(requested), vec![vec![pod]]),
            (ProfileType::parse(requested), vec![both.clone()]),
            (None, vec![both]),
        ] {
            let selects_all_pods = matchers.is_empty();
            let selector =
                ProfileSelector { profile_type, matchers, ..ProfileSelector::new(0, 1) }.resolve_types();

            assert_eq!(selector.matches_series(&series("a")), expected, "{requested}: {selector:?}");
            assert_eq!(selector.matches_series(&series("b")), expected && selects_all_pods, "{requested}");
        }
    }

    #[test]
    fn pyroscope_ids_select_the_stored_types() {
        for (requested, stored) in [
            ("process_cpu:alloc_size:bytes::nanoseconds", "memory:alloc_size:bytes::nanoseconds"),
            ("process_cpu:alloc_size:bytes::nanoseconds", "alloc-size:alloc-size:bytes::nanoseconds"),
            ("process_cpu:samples:count::milliseconds", "samples:samples:count::milliseconds"),
            ("exception:exception:count:cpu:nanoseconds", "process_cpu:exception:count:cpu:nanoseconds"),
            ("space:inuse_space:bytes:space:bytes", "memory:inuse_space:bytes:space:bytes"),
            ("memory:inuse_space:bytes::", "memory:inuse_space:bytes:space:bytes"),
            ("block:delay:nanoseconds::", "block:delay:nanoseconds:contentions:count"),
            ("goroutine:goroutines:count::", "goroutines:goroutine:count:goroutine:count"),
            ("wall:wall:nanoseconds:cpu:nanoseconds", "wall:wall:nanoseconds:wall:nanoseconds"),
        ] {
            check(requested, stored, true);
            check(requested, requested, true);
            check(stored, stored, true);
        }
    }

    #[test]
    fn different_types_stay_apart() {
        for (requested, stored) in [
            ("block:delay:nanoseconds::", "mutex:delay:nanoseconds:contentions:count"),
            ("block:delay:nanoseconds:contentions:count", "mutex:delay:nanoseconds:contentions:count"),
            ("custom:cpu:nanoseconds:cpu:nanoseconds", ProfileType::CPU),
            ("process_cpu:alloc_size:bytes:cpu:nanoseconds", ProfileType::CPU),
            ("memory:inuse_space:bytes::", "memory:alloc_space:bytes:space:bytes"),
        ] {
            check(requested, stored, false);
        }
    }
}
