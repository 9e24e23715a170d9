//! Detects different OTLP resources, scopes or metrics that write to the same series.
//!
//! The ingester sends each data point with its [origin](tricord_model::BatchView::origins). One origin may follow
//! another, as when a service restarts with a new version, but their time ranges must not overlap. A rejected origin
//! takes the series over after the other one has ended. The check runs on the primary, because only the primary sees the
//! writes of all ingesters. Its state is neither stored nor replicated.

use smallvec::SmallVec;

/// An origin without data points for this long is forgotten. Like all durations here, this is sample time.
const ORIGIN_TTL_MS: i64 = 3 * 3_600_000;
/// The shortest silence after which an origin has ended. Collectors delay points, because they send them in batches.
const MIN_TIMEOUT_MS: i64 = 60_000;
/// The assumed export interval of an origin, if no origin of the series has sent two points.
const DEFAULT_INTERVAL_MS: i64 = 120_000;
/// The times within one export differ by less than this. A sender reads its clock for each metric.
const EXPORT_DURATION_MS: i64 = 1000;
const MAX_ORIGINS_PER_SERIES: usize = 8;
const SLOTS_PER_PAGE: usize = 64;

/// The times of one origin's data points in a series. The accepted ranges of a series never overlap.
#[derive(Clone, Copy)]
struct OriginRange {
    origin: u64,
    /// The exclusive start of the range.
    after_ms: i64,
    /// The newest accepted point, or `i64::MIN` if all were rejected.
    accepted_ms: i64,
    /// The newest point, even if it was rejected.
    seen_ms: i64,
    /// The time between the two newest points, or 0 if there is only one.
    interval_ms: i64,
}

impl OriginRange {
    /// Returns whether the origin has missed two exports between `last_ms` and `t_ms`.
    fn has_ended(&self, last_ms: i64, t_ms: i64, default_interval_ms: i64) -> bool {
        let interval_ms = if self.interval_ms > 0 { self.interval_ms } else { default_interval_ms };
        t_ms.saturating_sub(last_ms) > MIN_TIMEOUT_MS.max(interval_ms.saturating_mul(5) / 2)
    }

    #[inline]
    fn observe(&mut self, t_ms: i64) {
        if t_ms > self.seen_ms {
            self.interval_ms = t_ms.saturating_sub(self.seen_ms);
            self.seen_ms = t_ms;
        }
    }
}

type OriginRanges = SmallVec<[OriginRange; 1]>;

/// The recent origins of a shard's series, by registry slot.
#[derive(Default)]
pub(crate) struct SeriesOrigins {
    /// A page is empty until one of its series has an origin, so other protocols use almost no memory.
    pages: Vec<Vec<OriginRanges>>,
    bytes: usize,
}

impl SeriesOrigins {
    /// Records a data point, and returns whether it may be written. `start_ms` is 0 if the point has no start time.
    #[inline]
    pub(crate) fn admit(&mut self, slot: u32, origin: u64, t_ms: i64, start_ms: i64) -> bool {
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
        // Almost always, the only origin of a series sends its next point.
        if let [own] = ranges.as_mut_slice()
            && own.origin == origin
            && t_ms > own.accepted_ms
        {
            own.observe(t_ms);
            own.accepted_ms = t_ms;
            return true;
        }

        self.bytes -= heap_bytes(ranges);
        let is_admitted = admit_point(ranges, origin, t_ms, start_ms);
        self.bytes += heap_bytes(ranges);
        is_admitted
    }

    /// Forgets the origins of a slot, so that it can be reused.
    pub(crate) fn remove(&mut self, slot: u32) {
        let page = self.pages.get_mut(slot as usize / SLOTS_PER_PAGE);
        if let Some(ranges) = page.and_then(|page| page.get_mut(slot as usize % SLOTS_PER_PAGE)) {
            self.bytes -= heap_bytes(&std::mem::take(ranges));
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

fn admit_point(ranges: &mut OriginRanges, origin: u64, t_ms: i64, start_ms: i64) -> bool {
    let expired_ms = t_ms.saturating_sub(ORIGIN_TTL_MS);
    if ranges.iter().any(|range| range.seen_ms < expired_ms) {
        ranges.retain(|range| range.seen_ms >= expired_ms);
        ranges.shrink_to_fit();
    }

    // A start time shows that a sender which restarts quickly does not overlap its predecessor.
    let start_ms = Some(start_ms).filter(|start_ms| *start_ms != 0 && *start_ms <= t_ms);
    let started_after_ms = start_ms.map_or(i64::MIN, |start_ms| start_ms.min(t_ms.saturating_sub(1)));
    let point_after_ms = t_ms.saturating_sub(EXPORT_DURATION_MS).max(started_after_ms);
    let new = OriginRange {
        origin,
        after_ms: point_after_ms,
        accepted_ms: i64::MIN,
        seen_ms: t_ms,
        interval_ms: 0,
    };

    let known_index = ranges.iter().position(|range| range.origin == origin);
    let mut own = known_index.map_or(new, |index| ranges[index]);
    // An origin that returns, as after a rollback, did not write in the meantime.
    // Some senders give every point its own time as the start, which therefore shows no restart.
    let has_restarted = match start_ms.filter(|start_ms| *start_ms < t_ms) {
        Some(start_ms) => start_ms > own.seen_ms.saturating_add(EXPORT_DURATION_MS),
        None => longest_interval(ranges).is_some_and(|longest| own.has_ended(own.seen_ms, t_ms, longest)),
    };
    if has_restarted && ranges.iter().any(|other| other.seen_ms > own.seen_ms) {
        own.after_ms = point_after_ms;
        own.accepted_ms = i64::MIN;
    }
    own.observe(t_ms);

    let index = if let Some(index) = known_index {
        index
    } else if make_room(ranges, t_ms) {
        ranges.push(own);
        ranges.len() - 1
    } else {
        return false;
    };
    ranges[index] = own;

    let default_interval_ms = longest_interval(ranges).unwrap_or(DEFAULT_INTERVAL_MS);
    let mut after_ms = own.after_ms.min(point_after_ms);
    let last_ms = own.accepted_ms.max(t_ms);
    let mut takes_over = false;
    for other in ranges.iter().filter(|other| other.origin != origin) {
        if other.after_ms < last_ms && after_ms < other.accepted_ms {
            if !other.has_ended(other.accepted_ms, t_ms, default_interval_ms) {
                return false;
            }
            takes_over = true;
        }
    }
    if takes_over {
        after_ms = point_after_ms;
    }

    ranges[index] = OriginRange { after_ms, accepted_ms: last_ms, ..own };
    true
}

fn longest_interval(ranges: &OriginRanges) -> Option<i64> {
    ranges.iter().map(|range| range.interval_ms).filter(|interval_ms| *interval_ms > 0).max()
}

/// Removes a range if the series has the maximum number. Returns `false` if all are needed to detect a collision.
fn make_room(ranges: &mut OriginRanges, t_ms: i64) -> bool {
    if ranges.len() < MAX_ORIGINS_PER_SERIES {
        return true;
    }

    let ended = ranges.iter().position(|range| range.has_ended(range.seen_ms, t_ms, DEFAULT_INTERVAL_MS));
    if ended.is_none() && ranges.iter().any(|range| range.seen_ms > range.accepted_ms) {
        return false;
    }
    // Many origins either collide or follow each other. The oldest would be the first to recur, so they stay.
    ranges.remove(ended.unwrap_or(MAX_ORIGINS_PER_SERIES - 1));
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends points such as `a15` or `a15@10`: an origin, a time and a start time in seconds. `!` marks a rejection.
    #[track_caller]
    fn check(points: &str) {
        let mut origins = SeriesOrigins::default();
        let to_ms = |seconds: &str| (seconds.parse::<f64>().unwrap() * 1000.0).round() as i64;

        for point in points.split(' ') {
            let times = point[1..].trim_end_matches('!');
            let (time, start) = times.split_once('@').unwrap_or((times, "0"));
            let is_admitted = origins.admit(70, point.as_bytes()[0].into(), to_ms(time), to_ms(start));
            assert_eq!(is_admitted, !point.ends_with('!'), "{point}");
        }
    }

    #[test]
    fn origins_can_follow_each_other() {
        check("a0 a15 b30 b45 a15 c60");
        check("b30 b45 a0 a15 b60");
        check("a10@1 b30@20 a50@40 a60@40");
        check("a10@1 b10.5@10.25 b25@10.25");
        check("a10@1 b10.5@10.5 b20@10.5");
        check("a0 a15 b30 b45 b60 b75 a90 a105");
        check("a1 b2 c3 d4 e5 f6 g7 h8 i9 j10 k11 k12");
    }

    #[test]
    fn only_one_of_several_concurrent_origins_writes() {
        check("a0 b0! b15! a15 a30 b30!");
        check("a1 b1.002! c0.998!");
        check("a0 a15 b7! b22! a30");
        check("a0 b7 a15! b22 a30! b37");
        check("a1@1 b1@1! a15@15 b22@22! a30@30");
        check("a1@1 b7@7 a15@15! b22@22 a30@30!");
        check("a0 b7 a600! b607 a1200! b1207");
        check("a10@1 b17@2 b32@2 b47@2 a100@1!");
        check("a1 b2 c3 d4 e5 f6 g7 h8 i9 j10 a11! h18! i19! j20");
    }

    #[test]
    fn rejected_origin_takes_over_an_abandoned_series() {
        check("a0 a15 b15! b30! b75! b90 a90! b105");
        check("a0 a60 b60! b120! b180! b240");
    }
}
