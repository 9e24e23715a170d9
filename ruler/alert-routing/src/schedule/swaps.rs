//! Finds the overrides with which people swap their shifts.
//!
//! Overrides normally form chains: if B replaces A, and then C replaces B, C covers the shifts of both. A chain
//! that returns to its start would give all shifts to one person, so it is a swap, which moves each shift once.
//! The exception is an override whose replaced person has no shift to give in return. It hands a shift back.

use std::collections::HashMap;

use super::{Schedule, ScheduleOverride};

/// Maximum number of people in a swap, and of overrides that are searched for a substitute's shift.
const MAX_SEARCH_LENGTH: usize = 20;

/// An override that overlaps the requested period.
#[derive(Clone, Copy)]
pub(super) struct OverrideCandidate<'a> {
    pub(super) entry: &'a ScheduleOverride,
    /// Whether the replaced person has a shift during the override that does not come from its substitute.
    can_complete_swap: bool,
}

impl<'a> OverrideCandidate<'a> {
    /// `all` has every override of `schedule`, so that the result does not depend on the requested period.
    pub(super) fn new(schedule: &Schedule, entry: &'a ScheduleOverride, all: &[&ScheduleOverride]) -> Self {
        let Some(replaced) = &entry.replaces else { return Self { entry, can_complete_swap: false } };

        let mut covers = all
            .iter()
            .filter(|other| other.person == *replaced && other.replaces.as_ref() != Some(&entry.person))
            .map(|other| {
                (&other.replaces, other.start_ms.max(entry.start_ms)..other.end_ms.min(entry.end_ms))
            })
            .filter(|(_, overlap)| !overlap.is_empty())
            .take(MAX_SEARCH_LENGTH);
        let can_complete_swap = schedule.has_turn(replaced, entry.start_ms..entry.end_ms)
            || covers.any(|(covered, overlap)| {
                covered.as_ref().is_none_or(|person| schedule.has_turn(person, overlap))
            });
        Self { entry, can_complete_swap }
    }
}

/// Returns a number for the swap that each override belongs to. `active` has the overrides of one time, oldest first.
pub(super) fn find_swaps(active: &[OverrideCandidate<'_>]) -> Vec<Option<usize>> {
    let mut swaps = vec![None; active.len()];
    // The index of the newest override that replaces each person, unless it belongs to a swap.
    let mut unmatched: HashMap<&String, usize> = HashMap::new();

    for (index, candidate) in active.iter().enumerate() {
        let Some(replaced) = &candidate.entry.replaces else { continue };
        unmatched.insert(replaced, index);

        let (mut chain, mut person) = (vec![(replaced, index)], &candidate.entry.person);
        while person != replaced
            && chain.len() < MAX_SEARCH_LENGTH
            && let Some(&next) = unmatched.get(person)
        {
            chain.push((person, next));
            person = &active[next].entry.person;
        }

        if person == replaced && candidate.can_complete_swap {
            for (name, member) in chain {
                swaps[member] = Some(index);
                unmatched.remove(name);
            }
        }
    }
    swaps
}
