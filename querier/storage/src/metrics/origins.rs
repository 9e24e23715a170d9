//! Detects different OTLP resources, scopes or metrics that write to the same series.
//!
//! The ingester sends each data point with its [origin](tricord_model::BatchView::origins). One origin may follow
//! another, as when a service restarts with a new version, but their time ranges must not overlap. The check runs on
//! the primary, because only the primary sees the writes of all ingesters. Its state is neither stored nor replicated.

use smallvec::SmallVec;

/// An origin without data points for this long, in sample time, no longer holds a series. This is the query lookback.
const ORIGIN_TTL_MS: i64 = 5 * 60_000;
/// Origins whose points are closer than this overlap, because a sender reads its clock for each metric of an export.
const MIN_GAP_MS: i64 = 1000;
const MAX_ORIGINS_PER_SERIES: usize = 8;
const SLOTS_PER_PAGE: usize = 64;

/// The times of one origin's data points in a series.
#[derive(Clone, Copy)]
struct OriginRange {
    origin: u64,
    first_ms: i64,
    /// The newest accepted point, or `i64::MIN` if all were rejected.
    accepted_ms: i64,
    /// The newest point, even if it was rejected.
    seen_ms: i64,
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

#[inline]
fn heap_bytes(ranges: &OriginRanges) -> usize {
    if ranges.spilled() { ranges.capacity() * size_of::<OriginRange>() } else { 0 }
}

#[inline]
fn admit_point(ranges: &mut OriginRanges, origin: u64, t_ms: i64, start_ms: i64) -> bool {
    let expired_ms = t_ms.saturating_sub(ORIGIN_TTL_MS);
    // An origin that has restarted, as after a rollback, did not write in the meantime.
    let is_obsolete = |range: &OriginRange| {
        let has_restarted =
            range.origin == origin && start_ms != 0 && range.seen_ms < start_ms && start_ms < t_ms;
        has_restarted || range.seen_ms < expired_ms
    };
    if ranges.iter().any(is_obsolete) {
        ranges.retain(|range| !is_obsolete(range));
        ranges.shrink_to_fit();
    }

    let index = if let Some(index) = ranges.iter().position(|range| range.origin == origin) {
        index
    } else {
        if ranges.len() == MAX_ORIGINS_PER_SERIES {
            // Many origins either collide or follow each other. The oldest would be the first to recur, so they stay.
            if ranges.iter().any(|range| range.seen_ms > range.accepted_ms) {
                return false;
            }
            ranges.pop();
        }
        ranges.push(OriginRange { origin, first_ms: t_ms, accepted_ms: i64::MIN, seen_ms: t_ms });
        ranges.len() - 1
    };

    let first_ms = ranges[index].first_ms.min(t_ms);
    let last_ms = ranges[index].accepted_ms.max(t_ms);
    let collides = ranges.iter().any(|other| {
        other.origin != origin
            && other.accepted_ms >= expired_ms
            && other.first_ms < last_ms + MIN_GAP_MS
            && first_ms < other.accepted_ms + MIN_GAP_MS
    });

    let own = &mut ranges[index];
    own.seen_ms = own.seen_ms.max(t_ms);
    if !collides {
        own.first_ms = first_ms;
        own.accepted_ms = last_ms;
    }
    !collides
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends points such as `a15` or `a15@10`: an origin, a time and a start time in seconds. `!` marks a rejection.
    #[track_caller]
    fn check(points: &str) {
        let mut origins = SeriesOrigins::default();
        let to_ms = |seconds: &str| (seconds.parse::<f64>().unwrap() * 1000.0) as i64;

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
        check("a1 b2 c3 d4 e5 f6 g7 h8 i9 j10 k11 k12");
    }

    #[test]
    fn only_one_of_several_concurrent_origins_writes() {
        check("a0 b0! b15! a15 a30 b30!");
        check("a1 b1.002! c0.998!");
        check("a0 a15 b7! b22! a30");
        check("a0 b7 a15! b22 a200! b207 a400! b407");
        check("a1 b2 c3 d4 e5 f6 g7 h8 i9 j10 a11! h18! i19! j20");
    }

    #[test]
    fn rejected_origin_takes_over_an_abandoned_series() {
        check("a0 b0! b200! b301 a301! b316");
    }
}
