//! A vector that grows one page at a time, which avoids large reallocations and leaves little spare capacity.

/// With 512 items plus alignment padding, a page would fall into the allocator's next size class, which is up
/// to 25% larger.
pub(super) const ITEMS_PER_PAGE: usize = 511;

/// A vector that stores its items in fixed-size pages.
#[derive(Clone, Debug)]
pub(crate) struct PagedVec<T> {
    pages: Vec<Vec<T>>,
}

impl<T> Default for PagedVec<T> {
    fn default() -> Self {
        Self { pages: Vec::new() }
    }
}

impl<T> PagedVec<T> {
    /// Returns the number of items.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.pages.last().map_or(0, |last| (self.pages.len() - 1) * ITEMS_PER_PAGE + last.len())
    }

    #[inline]
    pub(crate) fn get(&self, index: usize) -> Option<&T> {
        self.pages.get(index / ITEMS_PER_PAGE)?.get(index % ITEMS_PER_PAGE)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        self.pages.get_mut(index / ITEMS_PER_PAGE)?.get_mut(index % ITEMS_PER_PAGE)
    }

    /// Appends an item and returns its index.
    pub(crate) fn push(&mut self, item: T) -> usize {
        let index = self.len();
        if index.is_multiple_of(ITEMS_PER_PAGE) {
            // Start the first page small, because many vectors stay short.
            self.pages.push(Vec::with_capacity(if index == 0 { 1 } else { ITEMS_PER_PAGE }));
        }
        self.pages[index / ITEMS_PER_PAGE].push(item);
        index
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.pages.iter().flatten()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.pages.iter_mut().flatten()
    }

    /// Removes all items and returns them in order.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = T> + use<T> {
        std::mem::take(&mut self.pages).into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_items_across_pages() {
        let mut list = PagedVec::default();
        for item in 0..=2 * ITEMS_PER_PAGE {
            assert_eq!((list.len(), list.get(item)), (item, None));
            assert_eq!(list.push(item), item);
        }
        assert!((0..list.len()).all(|index| list.get(index) == Some(&index)));
        assert!(list.take_all().eq(0..=2 * ITEMS_PER_PAGE) && list.len() == 0);
    }
}
