//! Detects different OTLP inputs that write to the same series. An input is an [`Origin`](tricord_model::Origin) and,
//! except for deltas, a start time, which is all that distinguishes forked workers.
//!
//! One input may follow another, as when a service restarts, but they must not be active at the same time. The check runs
//! on the primary, because only the primary sees the writes of all ingesters. Its state is neither stored nor replicated.

mod range;

use smallvec::SmallVec;

pub(crate) use range::OriginRange;

/// An origin without data points for this long is forgotten. Like all durations here, this is sample time.
const ORIGIN_TTL_MS: i64 = 3 * 3_600_000;
const MAX_RANGES_PER_SERIES: usize = 8;
/// The number of consecutive ranges that one origin keeps. If none of them has a stable start time, the origin's start
/// times do not identify a sender.
const MAX_STARTS_PER_ORIGIN: usize = 3;
const SLOTS_PER_PAGE: usize = 64;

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

    /// Records `point` and returns `true` if its input is the latest of the series, or had the series at that time.
    #[inline]
    pub(crate) fn try_continue(&mut self, slot: u32, point: &OriginRange) -> bool {
        let Some(ranges) = self.ranges_mut(slot) else { return false };
        let own = match ranges.as_mut_slice() {
            [.., last] if last.has_sender_of(point) && last.first_ms <= point.last_ms => Some(last),
            ranges => ranges.iter_mut().find(|range| range.has_sender_of(point) && range.covers(point)),
        };
        own.map(|own| own.add(point)).is_some()
    }

    /// Records a point for which [`Self::try_continue`] has failed.
    ///
    /// # Errors
    /// Returns the range with which the point collides, and records nothing.
    pub(crate) fn admit(&mut self, slot: u32, point: &OriginRange) -> Result<(), OriginRange> {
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

fn insert_point(ranges: &mut OriginRanges, point: &OriginRange) -> Result<(), OriginRange> {
    let index = ranges.partition_point(|range| range.first_ms <= point.first_ms);
    let (earlier, later) = ranges.split_at(index);
    if let Some(other) = find_concurrent_origin(earlier, later, point) {
        return Err(*other);
    }

    let has_other_start = |range: &&OriginRange| range.has_same_origin(point) && !range.has_sender_of(point);
    let previous = earlier.last().filter(has_other_start).copied();
    if previous.is_some_and(|previous| previous.covers(point) && previous.has_unknown_starts()) {
        return Ok(());
    }

    // A late point is judged together with the range that it extends.
    let mut extended = earlier.last().copied().filter(|range| range.has_sender_of(point)).unwrap_or(*point);
    extended.add(point);

    let own = earlier.iter().rfind(|range| range.has_sender_of(point));
    let next = later.first().filter(has_other_start).copied();
    let concurrent = previous
        .filter(|previous| !point.can_continue(previous, own))
        .or_else(|| next.filter(|next| !next.can_continue(&extended, None)));
    match concurrent {
        // Each export of this sender would get a new series. The point is not recorded, so that the start time in the
        // series can still turn out to be stable.
        Some(_) if own.is_none() && has_changing_start(ranges, point) => return Ok(()),
        Some(other) => return Err(other),
        None => {}
    }

    let neighbors = index.saturating_sub(1)..ranges.len().min(index + 1);
    match ranges[neighbors].iter_mut().find(|range| range.has_sender_of(point)) {
        Some(own) => own.add(point),
        None => {
            let mut range = *point;
            if let Some(previous) = &previous {
                range.inherit_interval(previous);
            }
            ranges.insert(index, range);
            limit_ranges(ranges);
        }
    }
    Ok(())
}

/// Returns the range of another origin that is active at the same time as `point`, which belongs between the two slices.
fn find_concurrent_origin<'r>(
    earlier: &'r [OriginRange],
    later: &'r [OriginRange],
    point: &OriginRange,
) -> Option<&'r OriginRange> {
    let is_own = |range: &&OriginRange| range.has_same_origin(point);
    let previous = earlier.last().filter(|range| !is_own(range));
    let next = later.first().filter(|range| !is_own(range));

    let overlapping = previous
        .filter(|previous| !point.can_follow(previous))
        .or_else(|| next.filter(|next| !next.can_follow(point)));

    // Concurrent origins that report rarely appear to follow each other, until one of them returns.
    overlapping
        .or_else(|| {
            previous
                .filter(|other| earlier.iter().rfind(is_own).is_some_and(|own| !point.can_resume(own, other)))
        })
        .or_else(|| {
            next.filter(|other| later.iter().find(is_own).is_some_and(|own| !own.can_resume(point, other)))
        })
}

/// Returns whether the latest points of a series have the origin of `point`, and each a new start time.
fn has_changing_start(ranges: &[OriginRange], point: &OriginRange) -> bool {
    let latest = ranges.last_chunk::<MAX_STARTS_PER_ORIGIN>();
    latest.is_some_and(|latest| {
        latest.iter().all(|range| range.has_same_origin(point) && !range.has_stable_start())
    })
}

/// Merges or removes the oldest ranges after an insertion.
fn limit_ranges(ranges: &mut OriginRanges) {
    let has_one_origin = |run: &[OriginRange]| run.iter().all(|range| range.has_same_origin(&run[0]));
    if let Some(index) = ranges.windows(MAX_STARTS_PER_ORIGIN + 1).position(has_one_origin) {
        let next = ranges.remove(index + 1);
        ranges[index].merge(&next);
    } else if ranges.len() > MAX_RANGES_PER_SERIES {
        ranges.remove(0);
    }
}

#[cfg(test)]
mod tests;
