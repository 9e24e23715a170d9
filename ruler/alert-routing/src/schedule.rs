//! On-call schedules: a rotation of people, optional working hours, and overrides.
//!
//! Handovers are computed in calendar time, so they keep their local time when the clocks change. If a change
//! skips the handover time, the handover moves forward by the length of the change (02:30 becomes 03:30). If a
//! change repeats it, the first occurrence counts. Each shift ends at the next handover, so a rotation has
//! neither gaps nor overlaps. Nobody is on call before the first handover or outside the working hours.

mod swaps;
#[cfg(test)]
mod tests;

use std::ops::Range;

use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use tricord_model::HumanDuration;
use tricord_model::time_units::{DAY_MS, HOUR_MS, MINUTE_MS};

use crate::error::ConfigError;
use crate::time_interval::{ScheduleHours, TimeInterval};
use swaps::{OverrideCandidate, find_swaps};

const MAX_ROTATION_DAYS: i64 = 366;
const MAX_HOURS_INTERVALS: usize = 20;

/// One entry of `schedules` in the on-call file, before validation.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScheduleConfig {
    time_zone: Option<String>,
    start: String,
    rotation: HumanDuration,
    people: Vec<String>,
    #[serde(default)]
    hours: Vec<ScheduleHours>,
}

/// Puts a substitute on call for a period. If several overrides apply at one time, the newest wins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleOverride {
    /// The identifier, which is unique within a tenant.
    pub id: String,
    /// The name of the schedule.
    pub schedule: String,
    /// The substitute.
    pub person: String,
    /// Limits the override to the shifts of this person, whether they come from the rotation or from an older
    /// override. `None` replaces anyone, and also fills gaps. People who replace each other swap their shifts.
    pub replaces: Option<String>,
    /// The start, inclusive.
    pub start_ms: i64,
    /// The end, exclusive.
    pub end_ms: i64,
    /// The time of creation, which orders overlapping overrides.
    pub created_ms: i64,
    /// The user who created the override.
    pub created_by: String,
    /// The reason for the override. May be empty.
    pub comment: String,
}

/// An uninterrupted period during which one person is on call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shift {
    /// The person on call.
    pub person: String,
    /// The start, inclusive.
    pub start_ms: i64,
    /// The end, exclusive.
    pub end_ms: i64,
    /// The override that put the person on call, or `None` for a shift of the rotation.
    pub override_id: Option<String>,
}

/// A validated schedule. Its methods ignore the overrides of other schedules.
#[derive(Clone, Debug)]
pub struct Schedule {
    name: String,
    zone: TimeZone,
    first_handover: DateTime,
    rotation_hours: i64,
    /// Never empty.
    people: Vec<String>,
    /// Empty if the schedule covers all hours.
    hours: Vec<TimeInterval>,
}

impl Schedule {
    /// Validates the configuration of the schedule `name`.
    ///
    /// # Errors
    /// A message that names the invalid field.
    pub fn new(name: &str, config: ScheduleConfig) -> Result<Self, ConfigError> {
        let ScheduleConfig { time_zone, start, rotation, people, hours } = config;
        let zone = match time_zone {
            None => TimeZone::UTC,
            Some(zone) => TimeZone::get(&zone).ok().filter(|zone| !zone.is_unknown()).ok_or_else(|| {
                format!("unknown time_zone {zone:?}; use an IANA name such as Europe/Berlin")
            })?,
        };
        let first_handover = parse_local_time(&start).ok_or_else(|| {
            format!("invalid start {start:?}; use a local time without an offset, such as 2026-01-05 09:00")
        })?;
        let rotation_ms = rotation.as_millis().cast_signed();
        let rotation_hours = rotation_ms / HOUR_MS;
        if rotation_ms % HOUR_MS != 0 || !(1..=MAX_ROTATION_DAYS * 24).contains(&rotation_hours) {
            return Err(ConfigError(format!(
                "invalid rotation {rotation}; use whole hours, days or weeks from 1h to {MAX_ROTATION_DAYS}d"
            )));
        }
        if people.is_empty() {
            return Err(ConfigError("people is empty; list at least one person".to_owned()));
        }
        if hours.len() > MAX_HOURS_INTERVALS {
            return Err(ConfigError(format!(
                "hours has {} entries; the limit is {MAX_HOURS_INTERVALS}",
                hours.len()
            )));
        }

        let hours = hours.into_iter().map(|hours| hours.0).collect();
        Ok(Self { name: name.to_owned(), zone, first_handover, rotation_hours, people, hours })
    }

    /// Returns the IANA name of the time zone.
    #[must_use]
    pub fn time_zone(&self) -> &str {
        self.zone.iana_name().unwrap_or("UTC")
    }

    /// Returns the people of the rotation, in order.
    #[must_use]
    pub fn people(&self) -> &[String] {
        &self.people
    }

    /// Returns the time of the first handover.
    #[must_use]
    pub fn start_ms(&self) -> i64 {
        self.handover_ms(0)
    }

    /// Returns the person on call at `now_ms`. The cost does not depend on the age of the schedule.
    #[must_use]
    pub fn on_call(&self, overrides: &[&ScheduleOverride], now_ms: i64) -> Option<String> {
        let overrides = self.overlapping_overrides(overrides, &(now_ms..now_ms.saturating_add(1)));
        self.assignment(&overrides, now_ms).map(|(person, _)| person.to_owned())
    }

    /// Returns the shifts in time order, clipped to `range`. Consecutive turns of one person are one shift.
    /// The cost grows with the length of the range, which the caller must limit.
    #[must_use]
    pub fn shifts(&self, overrides: &[&ScheduleOverride], range: Range<i64>) -> Vec<Shift> {
        let overrides = self.overlapping_overrides(overrides, &range);
        let mut shifts: Vec<Shift> = Vec::new();
        let mut start_ms = range.start;
        while start_ms < range.end {
            let end_ms = self.next_boundary_ms(&overrides, start_ms).min(range.end);
            if let Some((person, override_id)) = self.assignment(&overrides, start_ms) {
                let previous = shifts.last_mut().filter(|last| {
                    last.end_ms == start_ms
                        && last.person == person
                        && last.override_id.as_deref() == override_id
                });
                match previous {
                    Some(previous) => previous.end_ms = end_ms,
                    None => shifts.push(Shift {
                        person: person.to_owned(),
                        start_ms,
                        end_ms,
                        override_id: override_id.map(str::to_owned),
                    }),
                }
            }
            start_ms = end_ms;
        }
        shifts
    }

    /// Returns this schedule's overrides that overlap `range`, oldest first.
    fn overlapping_overrides<'a>(
        &self,
        overrides: &[&'a ScheduleOverride],
        range: &Range<i64>,
    ) -> Vec<OverrideCandidate<'a>> {
        let mut own = overrides.to_vec();
        own.retain(|entry| entry.schedule == self.name);
        own.sort_by_key(|entry| (entry.created_ms, &entry.id));

        let overlapping =
            own.iter().copied().filter(|entry| entry.start_ms < range.end && range.start < entry.end_ms);
        overlapping.map(|entry| OverrideCandidate::new(self, entry, &own)).collect()
    }

    /// Returns the person on call at `time_ms` and the ID of the deciding override. `overrides` must be sorted
    /// oldest first.
    fn assignment<'a>(
        &'a self,
        overrides: &[OverrideCandidate<'a>],
        time_ms: i64,
    ) -> Option<(&'a str, Option<&'a str>)> {
        let mut active = overrides.to_vec();
        active.retain(|candidate| (candidate.entry.start_ms..candidate.entry.end_ms).contains(&time_ms));

        // A shift belongs to the scheduled person until it is swapped. A substitute only covers it.
        let mut owner = self.scheduled_person(time_ms);
        let mut assignment = owner.map(|person| (person, None));
        let mut applied_swaps = Vec::new();
        for (candidate, swap) in active.iter().zip(find_swaps(&active)) {
            let entry = candidate.entry;
            let (replaces, current) = (entry.replaces.as_deref(), assignment.map(|(person, _)| person));
            let is_match = replaces.is_none() || replaces == owner || replaces == current;
            if !is_match || swap.is_some_and(|swap| applied_swaps.contains(&swap)) {
                continue;
            }

            assignment = Some((entry.person.as_str(), Some(entry.id.as_str())));
            applied_swaps.extend(swap);
            if swap.is_some() && replaces == owner {
                owner = Some(entry.person.as_str());
            }
        }
        assignment
    }

    /// Returns whether a turn of `person` in the rotation overlaps `range`, which must not be empty.
    fn has_turn(&self, person: &str, range: Range<i64>) -> bool {
        let Some(last) = self.turn_at(range.end - 1) else { return false };
        let turns = self.turn_at(range.start).unwrap_or(0)..=last;
        turns.take(self.people.len()).any(|turn| self.people[turn as usize % self.people.len()] == person)
    }

    /// Returns the person on call at `time_ms` if there are no overrides.
    fn scheduled_person(&self, time_ms: i64) -> Option<&str> {
        let turn = usize::try_from(self.turn_at(time_ms)?).ok()?;
        let is_covered = self.hours.is_empty()
            || Timestamp::from_millisecond(time_ms)
                .is_ok_and(|time| self.hours.iter().any(|interval| interval.contains(&time, &self.zone)));
        is_covered.then(|| self.people[turn % self.people.len()].as_str())
    }

    /// Returns the number of the last handover at or before `time_ms`, counting from 0.
    fn turn_at(&self, time_ms: i64) -> Option<i64> {
        let time_ms = time_ms.min(Timestamp::MAX.as_millisecond());
        let first_ms = self.handover_ms(0);
        if time_ms < first_ms {
            return None;
        }
        // The estimate ignores changes of the UTC offset, so it can be off by a few turns.
        let mut turn = (time_ms - first_ms) / (self.rotation_hours * HOUR_MS);
        while self.handover_ms(turn) > time_ms {
            turn -= 1;
        }
        while self.handover_ms(turn + 1) <= time_ms {
            turn += 1;
        }
        Some(turn)
    }

    /// Returns the time of a handover, or `i64::MAX` if it is after the year 9999.
    fn handover_ms(&self, turn: i64) -> i64 {
        // Civil time has no zone, so all of its days have 24 hours.
        let local = self.first_handover.checked_add(SignedDuration::from_hours(turn * self.rotation_hours));
        local.and_then(|local| self.zone.to_timestamp(local)).map_or(i64::MAX, Timestamp::as_millisecond)
    }

    /// Returns the first time after `time_ms` at which the person on call can change.
    fn next_boundary_ms(&self, overrides: &[OverrideCandidate<'_>], time_ms: i64) -> i64 {
        let handover_ms = self.handover_ms(self.turn_at(time_ms).map_or(0, |turn| turn + 1));
        let hours =
            self.hours.iter().filter_map(|interval| next_hours_boundary_ms(interval, &self.zone, time_ms));
        let overrides =
            overrides.iter().flat_map(|candidate| [candidate.entry.start_ms, candidate.entry.end_ms]);
        hours.chain(overrides).filter(|boundary_ms| *boundary_ms > time_ms).fold(handover_ms, i64::min)
    }
}

/// Returns the first time after `time_ms` at which `interval` can start or end: one of its times of day,
/// midnight, or a change of the UTC offset.
fn next_hours_boundary_ms(interval: &TimeInterval, default_zone: &TimeZone, time_ms: i64) -> Option<i64> {
    let zone = interval.location().unwrap_or(default_zone);
    let time = Timestamp::from_second(time_ms.div_euclid(1_000)).ok()?;
    let time_of_day_ms = (time_ms + i64::from(zone.to_offset(time).seconds()) * 1_000).rem_euclid(DAY_MS);
    let boundaries_ms = interval.boundary_minutes().into_iter().map(|minute| i64::from(minute) * MINUTE_MS);
    let next_ms = boundaries_ms.filter(|boundary_ms| *boundary_ms > time_of_day_ms).fold(DAY_MS, i64::min);
    let transition_ms =
        zone.following(time).next().map_or(i64::MAX, |next| next.timestamp().as_millisecond());
    Some(transition_ms.min(time_ms + next_ms - time_of_day_ms))
}

/// Parses a date with an optional time of day. Rejects an offset, which `DateTime::from_str` would ignore.
fn parse_local_time(text: &str) -> Option<DateTime> {
    let pieces = Pieces::parse(text).ok()?;
    let is_local = pieces.offset().is_none() && pieces.time_zone_annotation().is_none();
    is_local.then(|| pieces.date().to_datetime(pieces.time().unwrap_or_default()))
}

/// Returns the parts of `range` that none of `shifts` covers, in time order. The shifts may be unsorted and
/// may overlap.
#[must_use]
pub fn find_gaps(shifts: impl IntoIterator<Item = Range<i64>>, range: Range<i64>) -> Vec<Range<i64>> {
    let mut shifts: Vec<Range<i64>> =
        shifts.into_iter().filter(|shift| !shift.is_empty() && shift.start < range.end).collect();
    shifts.sort_by_key(|shift| shift.start);
    let (mut gaps, mut covered_until_ms) = (Vec::new(), range.start);
    for shift in shifts {
        if shift.start > covered_until_ms {
            gaps.push(covered_until_ms..shift.start);
        }
        covered_until_ms = covered_until_ms.max(shift.end);
    }
    if covered_until_ms < range.end {
        gaps.push(covered_until_ms..range.end);
    }
    gaps
}
