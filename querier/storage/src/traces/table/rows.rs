//! Append-only storage for the variable-length rows of a span table.

use std::sync::Arc;

/// Rows are stored in pages, so that a growing table neither moves its rows nor has much unused capacity.
const ROWS_PER_PAGE: usize = 32;

/// A span without its trace ID.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Row<'a> {
    pub(super) span_id: [u8; 8],
    pub(super) start_ns: u64,
    /// The other fields, encoded.
    pub(super) body: &'a [u8],
}

#[derive(Clone, Copy)]
struct RowHeader {
    span_id: [u8; 8],
    start_ns: u64,
    /// The start of the row's body in its page.
    offset: usize,
}

#[derive(Clone, Default)]
struct Page {
    headers: Vec<RowHeader>,
    bodies: Vec<u8>,
}

impl Page {
    fn heap_bytes(&self) -> usize {
        self.headers.capacity() * size_of::<RowHeader>() + self.bodies.capacity()
    }
}

/// Rows in order of arrival. Clones share the full pages.
#[derive(Clone, Default)]
pub(super) struct SpanRows {
    full_pages: Vec<Arc<Page>>,
    /// The memory that the pages in `full_pages` take, in bytes, including their reference counts.
    full_page_bytes: usize,
    open_page: Page,
}

impl SpanRows {
    /// Returns the number of rows.
    pub(super) fn count(&self) -> u32 {
        (self.full_pages.len() * ROWS_PER_PAGE + self.open_page.headers.len()) as u32
    }

    /// Returns the allocated memory in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.full_pages.capacity() * size_of::<Arc<Page>>()
            + self.full_page_bytes
            + self.open_page.heap_bytes()
    }

    /// Appends a row and returns its index. `write_body` must only append to its buffer.
    pub(super) fn push(
        &mut self,
        span_id: [u8; 8],
        start_ns: u64,
        write_body: impl FnOnce(&mut Vec<u8>),
    ) -> u32 {
        if self.open_page.headers.len() == ROWS_PER_PAGE {
            // A clone has no unused capacity. Shrinking in place might not return any to the allocator.
            let page = self.open_page.clone();
            self.full_page_bytes += size_of::<Page>() + 2 * size_of::<usize>() + page.heap_bytes();
            self.full_pages.push(Arc::new(page));
            self.open_page.headers.clear();
            self.open_page.bodies.clear();
        }
        let page = &mut self.open_page;
        page.headers.push(RowHeader { span_id, start_ns, offset: page.bodies.len() });
        write_body(&mut page.bodies);
        self.count() - 1
    }

    /// Reverts the preceding call to [`SpanRows::push`].
    pub(super) fn pop(&mut self) {
        if let Some(header) = self.open_page.headers.pop() {
            self.open_page.bodies.truncate(header.offset);
        }
    }

    /// Returns a row. `index` must be less than the number of rows.
    #[inline]
    pub(super) fn get(&self, index: u32) -> Row<'_> {
        let page_index = index as usize / ROWS_PER_PAGE;
        let slot = index as usize % ROWS_PER_PAGE;
        let page: &Page = self.full_pages.get(page_index).map_or(&self.open_page, |page| &**page);
        let RowHeader { span_id, start_ns, offset } = page.headers[slot];
        let end = page.headers.get(slot + 1).map_or(page.bodies.len(), |next| next.offset);
        Row { span_id, start_ns, body: &page.bodies[offset..end] }
    }
}
