//! A vector that grows one page at a time, which avoids large reallocations and leaves little spare capacity.

/// With 512 items plus alignment padding, a page would fall into the allocator's next size class, which is up
/// to 25% larger.
pub(super) const PAGE: usize = 511;

/// A vector that stores its items in fixed-size pages.
#[derive(Clone, Debug)]
pub(crate) struct Paged<T> {
    pages: Vec<Vec<T>>,
}

impl<T> Default for Paged<T> {
    fn default() -> Self {
        Self { pages: Vec::new() }
    }
}

impl<T> Paged<T> {
    /// Returns the number of items.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.pages.last().map_or(0, |last| (self.pages.len() - 1) * PAGE + last.len())
    }

    #[inline]
    pub(crate) fn get(&self, at: usize) -> Option<&T> {
        self.pages.get(at / PAGE)?.get(at % PAGE)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        self.pages.get_mut(at / PAGE)?.get_mut(at % PAGE)
    }

    /// Appends an item and returns its index.
    pub(crate) fn push(&mut self, item: T) -> usize {
        let at = self.len();
        if at.is_multiple_of(PAGE) {
            // Start the first page small, because many vectors stay short.
            self.pages.push(Vec::with_capacity(if at == 0 { 1 } else { PAGE }));
        }
        self.pages[at / PAGE].push(item);
        at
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
    fn items_are_found_on_all_pages() {
        let mut list = Paged::default();
        for item in 0..=2 * PAGE {
            assert_eq!((list.len(), list.get(item)), (item, None));
            assert_eq!(list.push(item), item);
        }
        assert!((0..list.len()).all(|at| list.get(at) == Some(&at)));
        assert!(list.take_all().eq(0..=2 * PAGE) && list.len() == 0);
    }
}
