//! Detects different OTLP resources, scopes or metrics that write to the same series.
//!
//! The ingester sends each data point with its [`Origin`]. One origin may follow another, as when a service restarts
//! with a new version, but they must not be active at the same time. The check runs on the primary, because only the
//! primary sees the writes of all ingesters. Its state is neither stored nor replicated.

use smallvec::SmallVec;
use tricord_model::{Origin, SeriesView};

/// An origin without data points for this long is forgotten. Like all durations here, this is sample time.
const ORIGIN_TTL_MS: i64 = 3 * 3_600_000;
/// The times within one export differ by less than this. A sender reads its clock for each metric.
const EXPORT_DURATION_MS: i64 = 1000;
/// The assumed export interval, if neither of two origins has sent two points.
const DEFAULT_INTERVAL_MS: i64 = 10_000;
/// An origin that reports less often is assumed to report only on events.
const MAX_INTERVAL_MS: i64 = 120_000;
/// Start times this close are equal. A host's boot time varies by a second between readings.
const START_TOLERANCE_MS: u64 = 2000;
const MAX_RANGES_PER_SERIES: usize = 8;
const SLOTS_PER_PAGE: usize = 64;

/// Consecutive data points of one origin in a series.
#[derive(Clone, Copy)]
pub(crate) struct OriginRange {
    pub(crate) origin: Origin,
    first_ms: i64,
    last_ms: i64,
    /// The start time of the first point, or 0 if it is unknown.
    start_ms: i64,
    /// The shortest known time between two points, or 0 if there is only one.
    interval_ms: u32,
    is_delta: bool,
}

impl OriginRange {
    /// Returns the range of the data point in `view`, or `None` if it has no origin or no sample.
    #[inline]
    pub(crate) fn from_point(origin: Origin, view: &SeriesView<'_>) -> Option<Self> {
        if origin == Origin::NONE {
            return None;
        }
        let sample = view.samples().iter().next()?;
        Some(Self::new(origin, sample.t_ms, sample.start_ms, view.is_delta()))
    }

    fn new(origin: Origin, t_ms: i64, start_ms: i64, is_delta: bool) -> Self {
        // Some senders give a point its own time as the start, which says nothing about the sender's lifetime.
        let start_ms = if start_ms < t_ms { start_ms } else { 0 };
        Self { origin, first_ms: t_ms, last_ms: t_ms, start_ms, interval_ms: 0, is_delta }
    }

    /// Returns the time of the last point.
    pub(crate) fn last_ms(&self) -> i64 {
        self.last_ms
    }

    fn contains(&self, point: &Self) -> bool {
        self.origin == point.origin && (self.first_ms..=self.last_ms).contains(&point.last_ms)
    }

    fn interval_ms(&self) -> Option<i64> {
        (self.interval_ms > 0).then_some(self.interval_ms.into())
    }

    #[inline]
    fn add(&mut self, point: &Self) {
        let t_ms = point.last_ms;
        for distance_ms in [t_ms.abs_diff(self.first_ms), t_ms.abs_diff(self.last_ms)] {
            let distance_ms = u32::try_from(distance_ms).unwrap_or(u32::MAX);
            if distance_ms > 0 && (self.interval_ms == 0 || distance_ms < self.interval_ms) {
                self.interval_ms = distance_ms;
            }
        }

        self.last_ms = self.last_ms.max(t_ms);
        if t_ms < self.first_ms {
            self.first_ms = t_ms;
            self.start_ms = point.start_ms;
        }
    }

    /// Returns whether this range's origin can have replaced that of `earlier`, which is a different one.
    fn can_follow(&self, earlier: &Self) -> bool {
        let gap_ms = self.first_ms.saturating_sub(earlier.last_ms);
        let has_restarted = self.start_ms != 0 && self.start_ms >= earlier.last_ms;
        let is_same_resource = self.origin.resource == earlier.origin.resource;

        if gap_ms <= 0 {
            return false;
        }
        if is_same_resource && self.origin.names != earlier.origin.names {
            // Every delta point has a new start time, so it does not show that the metric was renamed.
            return has_restarted && !self.is_delta;
        }
        if has_restarted {
            return true;
        }
        if self.start_ms != 0
            && earlier.start_ms != 0
            && self.start_ms.abs_diff(earlier.start_ms) > START_TOLERANCE_MS
        {
            return false;
        }
        if is_same_resource {
            return gap_ms >= EXPORT_DURATION_MS;
        }

        // A successor first exports one interval after its start, when its predecessor's next point is due.
        let interval_ms = earlier.interval_ms().or(self.interval_ms()).unwrap_or(DEFAULT_INTERVAL_MS);
        gap_ms >= interval_ms.clamp(EXPORT_DURATION_MS, MAX_INTERVAL_MS) * 9 / 10
    }

    /// Returns whether the origin was inactive between `earlier` and this range, as before a rollback. `other` lies between
    /// them. A delta sender is also silent while it has nothing to report.
    fn can_resume(&self, earlier: &Self, other: &Self) -> bool {
        // Collectors behind a load balancer may add different attributes to the same counter.
        let is_same_counter = self.start_ms != 0 && self.start_ms == other.start_ms;
        let has_restarted = self.start_ms != 0 && self.start_ms > earlier.last_ms;

        let gap_ms = self.first_ms.saturating_sub(earlier.last_ms);
        let interval_ms = earlier.interval_ms().or(self.interval_ms());
        let has_missed_export = interval_ms.is_some_and(|interval_ms| gap_ms > interval_ms * 3 / 2);
        !self.is_delta && (is_same_counter || has_restarted || has_missed_export)
    }
}

/// Sorted by time. The ranges never overlap.
type OriginRanges = SmallVec<[OriginRange; 1]>;

/// The recent origins of a shard's series, by registry slot.
#[derive(Default)]
pub(crate) struct SeriesOrigins {
    /// A page is empty until one of its series has an origin, so other protocols use almost no memory.
    pages: Vec<Vec<OriginRanges>>,
    bytes: usize,
}

impl SeriesOrigins {
    fn ranges_mut(&mut self, slot: u32) -> Option<&mut OriginRanges> {
        self.pages.get_mut(slot as usize / SLOTS_PER_PAGE)?.get_mut(slot as usize % SLOTS_PER_PAGE)
    }

    /// Records `point` and returns `true` if its origin is the latest of the series, or had the series at that time.
    #[inline]
    pub(crate) fn try_continue(&mut self, slot: u32, point: &OriginRange) -> bool {
        let Some(ranges) = self.ranges_mut(slot) else { return false };
        let own = match ranges.as_mut_slice() {
            [.., last] if last.origin == point.origin && last.first_ms <= point.last_ms => Some(last),
            ranges => ranges.iter_mut().find(|range| range.contains(point)),
        };
        own.map(|own| own.add(point)).is_some()
    }

    /// Records a point for which [`Self::try_continue`] has failed.
    ///
    /// # Errors
    /// Returns the origin with which the point collides, and records nothing.
    pub(crate) fn admit(&mut self, slot: u32, point: &OriginRange) -> Result<(), Origin> {
        let page_index = slot as usize / SLOTS_PER_PAGE;
        if self.pages.len() <= page_index {
            self.pages.resize_with(page_index + 1, Vec::new);
        }
        let page = &mut self.pages[page_index];
        if page.is_empty() {
            page.resize_with(SLOTS_PER_PAGE, SmallVec::new);
            self.bytes += SLOTS_PER_PAGE * size_of::<OriginRanges>();
        }

        let ranges = &mut page[slot as usize % SLOTS_PER_PAGE];
        self.bytes -= heap_bytes(ranges);
        ranges.retain(|range| range.last_ms >= point.last_ms.saturating_sub(ORIGIN_TTL_MS));
        let result = insert_point(ranges, point);
        self.bytes += heap_bytes(ranges);
        result
    }

    /// Forgets the origins of a slot, so that it can be reused.
    pub(crate) fn remove(&mut self, slot: u32) {
        if let Some(ranges) = self.ranges_mut(slot).map(std::mem::take) {
            self.bytes -= heap_bytes(&ranges);
        }
    }

    /// Returns the estimated memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

fn heap_bytes(ranges: &OriginRanges) -> usize {
    if ranges.spilled() { ranges.capacity() * size_of::<OriginRange>() } else { 0 }
}

fn insert_point(ranges: &mut OriginRanges, point: &OriginRange) -> Result<(), Origin> {
    let index = ranges.partition_point(|range| range.first_ms <= point.first_ms);
    let (earlier, later) = ranges.split_at(index);
    let is_own = |range: &&OriginRange| range.origin == point.origin;

    let previous = earlier.last().filter(|range| !is_own(range));
    let next = later.first().filter(|range| !is_own(range));
    let overlapping = previous
        .filter(|previous| !point.can_follow(previous))
        .or_else(|| next.filter(|next| !next.can_follow(point)));
    if let Some(other) = overlapping {
        return Err(other.origin);
    }

    // Concurrent origins that report rarely appear to follow each other, until one of them returns.
    let alternating = previous
        .filter(|other| earlier.iter().filter(is_own).any(|own| !point.can_resume(own, other)))
        .or_else(|| {
            next.filter(|other| later.iter().filter(is_own).any(|own| !own.can_resume(point, other)))
        });
    if let Some(other) = alternating {
        return Err(other.origin);
    }

    let neighbors = index.saturating_sub(1)..ranges.len().min(index + 1);
    match ranges[neighbors].iter_mut().find(|range| range.origin == point.origin) {
        Some(own) => own.add(point),
        None => ranges.insert(index, *point),
    }
    if ranges.len() > MAX_RANGES_PER_SERIES {
        ranges.remove(0);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends points such as `a15` or `a15@10`: an origin, a time and a start time in seconds. `!` marks a collision.
    /// Each letter is a resource, but `N` and `V` are `a` with another metric name and another scope version.
    #[track_caller]
    fn check(is_delta: bool, points: &str) {
        let mut origins = SeriesOrigins::default();
        let to_ms = |seconds: &str| (seconds.parse::<f64>().unwrap() * 1000.0).round() as i64;

        for text in points.split(' ') {
            let origin = match text.as_bytes()[0] {
                b'N' => Origin { resource: b'a'.into(), names: 1, details: 0 },
                b'V' => Origin { resource: b'a'.into(), names: 0, details: 1 },
                letter => Origin { resource: letter.into(), ..Origin::NONE },
            };
            let times = text[1..].trim_end_matches('!');
            let (time, start) = times.split_once('@').unwrap_or((times, "0"));
            let point = OriginRange::new(origin, to_ms(time), to_ms(start), is_delta);

            let is_admitted = origins.try_continue(70, &point) || origins.admit(70, &point).is_ok();
            assert_eq!(is_admitted, !text.ends_with('!'), "{text}");
        }
    }

    #[test]
    fn origins_can_follow_each_other() {
        check(false, "a0 a15 b30 b45 a15 c60");
        check(false, "b30 b45 a0 a15 b60");
        check(false, "a75 a0 a15 b90");
        check(false, "a10@1 b10.5@10.25 b25@10.25");
        check(false, "a15@1 a30@1 b45@1");
        check(false, "a60@1 a120@1 V125@2");
        check(false, "a60@1 N180@100");
        check(false, "a10 b20 c30 d40 e50 f60 g70 h80 i90 j100");
        check(false, "a0 N20000");
        check(true, "a20@10 b30@20 c90@80");
    }

    #[test]
    fn origin_returns_after_a_rollback() {
        check(false, "a0 a15 b30 b45 a60 a75");
        check(false, "a10@1 b30@20 a50@40 a60@40");
        check(false, "a60@1 b120@1 a180@1 b240@1");
    }

    #[test]
    fn concurrent_origins_collide() {
        check(false, "a0 b0! a15 b15! a30");
        check(false, "a1 V1.002! N0.998!");
        check(false, "a0 b7! a15 b22! a30 a45 b40!");
        check(false, "b7 a0!");
        check(false, "a0 a60 b90!");
        check(false, "a0 b300 a600!");
        check(false, "b300 a600 a0!");
        check(false, "a100@1 b400@50!");
        check(false, "a1@1 b7@7!");
        check(false, "a0 N600!");
        check(true, "a20@10 b27@17!");
        check(true, "a20@10 a30@20 b15@5!");
        check(true, "a20@10 N90@80!");
        check(true, "a20@10 a30@20 b300@290 a600@590!");
    }
}
