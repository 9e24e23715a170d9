//! A paged queue of entry locations. A queue that grows by doubling would waste up to half of its memory and
//! never shrink.

use std::collections::VecDeque;

use super::index::Place;

/// Locations per page. With allocator overhead, a page is just under 4 KiB.
const PAGE: usize = if cfg!(test) { 3 } else { 255 };

/// The locations of one shard's entries, in sequence order.
#[derive(Clone, Debug, Default)]
pub(super) struct Places {
    /// All pages except the last are full.
    pages: VecDeque<Vec<Place>>,
    /// The number of dropped locations at the start of the first page.
    gone: usize,
    len: usize,
}

impl Places {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn push(&mut self, place: Place) {
        match self.pages.back_mut().filter(|last| last.len() < PAGE) {
            Some(last) => last.push(place),
            None => {
                self.pages.push_back(Vec::with_capacity(PAGE));
                return self.push(place);
            }
        }
        self.len += 1;
    }

    /// Keeps the first `len` locations.
    pub(super) fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
        let end = self.gone + self.len;
        self.pages.truncate(end.div_ceil(PAGE));
        self.pages.get_mut(end / PAGE).into_iter().for_each(|last| last.truncate(end % PAGE));
    }

    /// Drops the first `count` locations.
    pub(super) fn drop_first(&mut self, count: usize) {
        let count = count.min(self.len);
        let gone = self.gone + count;
        self.pages.drain(..gone / PAGE);
        (self.gone, self.len) = (gone % PAGE, self.len - count);
    }

    /// Iterates over the locations, skipping the first `count`.
    pub(super) fn after(&self, count: usize) -> impl Iterator<Item = &Place> {
        let from = self.gone + count.min(self.len);
        self.pages.range(from / PAGE..).flatten().skip(from % PAGE)
    }

    /// Returns the index of the first location for which `predicate` is false, like
    /// [`slice::partition_point`].
    pub(super) fn partition_point(&self, is_so: impl Fn(&Place) -> bool) -> usize {
        let whole = self.pages.partition_point(|page| page.len() == PAGE && page.last().is_some_and(&is_so));
        let gone = if whole == 0 { self.gone } else { 0 };
        let in_next = self.pages.get(whole).map_or(0, |page| gone + page[gone..].partition_point(is_so));
        whole * PAGE + in_next - self.gone
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_a_queue(steps in prop::collection::vec((0u8..8, 0usize..9), 0..100)) {
            let (mut places, mut plain) = (Places::default(), Vec::new());
            for (segment, (what, count)) in (0..).zip(steps) {
                match what {
                    0 => (places.truncate(count), plain.truncate(count)),
                    1 => (places.drop_first(count), drop(plain.drain(..count.min(plain.len())))),
                    _ => {
                        let place = Place { segment, offset: 0, len: 0 };
                        (places.push(place), plain.push(place))
                    }
                };
                prop_assert_eq!(places.len(), plain.len());
                prop_assert!(places.after(count).eq(plain.iter().skip(count)));
                let is_early = |place: &Place| place.segment + (count as u64) < segment + 2;
                prop_assert_eq!(places.partition_point(is_early), plain.partition_point(is_early));
            }
        }
    }
}
