//! The memory budget for decoding one request.

use crate::error::Error;

/// Limits the memory that a request may use after decoding. Without it, a small body of repeated two-byte
/// messages could exhaust memory.
#[derive(Debug, Clone, Copy)]
pub struct DecodeBudget {
    remaining: usize,
    limit: usize,
}

impl DecodeBudget {
    /// Creates a budget of `limit` bytes.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self { remaining: limit, limit }
    }

    /// Deducts `bytes` from the budget.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the remaining budget is too small.
    #[inline]
    pub fn charge(&mut self, bytes: usize) -> Result<(), Error> {
        match self.remaining.checked_sub(bytes) {
            Some(remaining) => {
                self.remaining = remaining;
                Ok(())
            }
            None => Err(Error::TooLarge(format!(
                "request exceeds {} MiB after decoding; send smaller requests or raise \
                 ingester.max_decoded_bytes",
                self.limit >> 20
            ))),
        }
    }

    /// Charges for the items (labels, tags, list elements) of one line or span before they are built. An item
    /// of a few bytes uses far more memory as a struct. Small inputs cannot expand by much, so `count_items`
    /// is not called for them.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the remaining budget is too small.
    pub fn charge_items(
        &mut self,
        input_bytes: usize,
        count_items: impl FnOnce() -> usize,
    ) -> Result<(), Error> {
        const MIN_INPUT_BYTES: usize = 64 << 10;
        const ITEM_BYTES: usize = 256;
        if input_bytes < MIN_INPUT_BYTES {
            Ok(())
        } else {
            self.charge(count_items().saturating_mul(ITEM_BYTES))
        }
    }

    /// Returns the number of bytes charged so far.
    #[must_use]
    #[inline]
    pub fn used(&self) -> usize {
        self.limit - self.remaining
    }
}
