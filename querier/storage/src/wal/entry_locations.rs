//! A paged queue of entry locations. A queue that grows by doubling would waste up to half of its memory and
//! never shrink.

use std::collections::VecDeque;

use super::index::EntryLocation;

/// Locations per page. With allocator overhead, a page is just under 4 KiB.
const PAGE_LEN: usize = if cfg!(test) { 3 } else { 255 };

/// The locations of one shard's entries, in sequence order.
#[derive(Clone, Debug, Default)]
pub(super) struct LocationQueue {
    /// All pages except the last are full.
    pages: VecDeque<Vec<EntryLocation>>,
    /// The number of dropped locations at the start of the first page.
    dropped: usize,
    len: usize,
}

impl LocationQueue {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn push(&mut self, location: EntryLocation) {
        match self.pages.back_mut().filter(|last| last.len() < PAGE_LEN) {
            Some(last) => last.push(location),
            None => {
                self.pages.push_back(Vec::with_capacity(PAGE_LEN));
                return self.push(location);
            }
        }
        self.len += 1;
    }

    /// Keeps the first `len` locations.
    pub(super) fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
        let end = self.dropped + self.len;
        self.pages.truncate(end.div_ceil(PAGE_LEN));
        self.pages.get_mut(end / PAGE_LEN).into_iter().for_each(|last| last.truncate(end % PAGE_LEN));
    }

    /// Drops the first `count` locations.
    pub(super) fn drop_first(&mut self, count: usize) {
        let count = count.min(self.len);
        let dropped = self.dropped + count;
        self.pages.drain(..dropped / PAGE_LEN);
        (self.dropped, self.len) = (dropped % PAGE_LEN, self.len - count);
    }

    /// Iterates over the locations, skipping the first `count`.
    pub(super) fn iter_from(&self, count: usize) -> impl Iterator<Item = &EntryLocation> {
        let start = self.dropped + count.min(self.len);
        self.pages.range(start / PAGE_LEN..).flatten().skip(start % PAGE_LEN)
    }

    /// Returns the index of the first location for which `predicate` is false, like
    /// [`slice::partition_point`].
    pub(super) fn partition_point(&self, predicate: impl Fn(&EntryLocation) -> bool) -> usize {
        let matching_pages =
            self.pages.partition_point(|page| page.len() == PAGE_LEN && page.last().is_some_and(&predicate));
        let dropped = if matching_pages == 0 { self.dropped } else { 0 };
        let in_next_page = self
            .pages
            .get(matching_pages)
            .map_or(0, |page| dropped + page[dropped..].partition_point(predicate));
        matching_pages * PAGE_LEN + in_next_page - self.dropped
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_a_vec(steps in prop::collection::vec((0u8..8, 0usize..9), 0..100)) {
            let (mut queue, mut model) = (LocationQueue::default(), Vec::new());
            for (segment, (operation, count)) in (0..).zip(steps) {
                match operation {
                    0 => (queue.truncate(count), model.truncate(count)),
                    1 => (queue.drop_first(count), drop(model.drain(..count.min(model.len())))),
                    _ => {
                        let location = EntryLocation { segment, offset: 0, len: 0 };
                        (queue.push(location), model.push(location))
                    }
                };
                prop_assert_eq!(queue.len(), model.len());
                prop_assert!(queue.iter_from(count).eq(model.iter().skip(count)));
                let is_early = |location: &EntryLocation| location.segment + (count as u64) < segment + 2;
                prop_assert_eq!(queue.partition_point(is_early), model.partition_point(is_early));
            }
        }
    }
}
