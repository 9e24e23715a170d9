//! A list that grows page by page: nothing is copied as it grows, and little lies unused at its end.

/// Items of a page. With 512 and what the allocator adds for alignment, a page would take its next size, up to a quarter more.
pub(super) const PAGE: usize = 511;

/// A list of items that stay where they are.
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
    /// How many items there are.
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

    /// Appends an item; answers its place.
    pub(crate) fn push(&mut self, item: T) -> usize {
        let at = self.len();
        if at.is_multiple_of(PAGE) {
            // Many lists stay short.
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

    /// Takes all items out, in their order.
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
