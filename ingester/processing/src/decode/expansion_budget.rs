//! Bounds the memory and time for decoding formats whose samples refer to shared tables.

use crate::error::Error;

/// One table entry is allowed per this many bytes of the size limit. An entry takes two bytes of input or
/// more, and a few dozen bytes of memory.
const LIMIT_BYTES_PER_ENTRY: usize = 16;
/// Resolved references may add up to this multiple of the size limit.
const MAX_EXPANSION_FACTOR: usize = 32;

/// Counts the table entries that a decoder indexes, and the bytes that it reads by following references.
/// Without it, a small body could refer to one large entry millions of times.
#[derive(Debug)]
pub(crate) struct ExpansionBudget {
    entries: usize,
    max_entries: usize,
    bytes: usize,
    max_bytes: usize,
}

impl ExpansionBudget {
    /// Creates the budget for a body whose size limit is `limit_bytes`.
    pub(crate) fn new(limit_bytes: usize) -> Self {
        Self {
            entries: 0,
            max_entries: limit_bytes / LIMIT_BYTES_PER_ENTRY,
            bytes: 0,
            max_bytes: limit_bytes.saturating_mul(MAX_EXPANSION_FACTOR),
        }
    }

    /// Counts one table entry.
    pub(crate) fn charge_entry(&mut self) -> Result<(), Error> {
        self.entries += 1;
        self.check()
    }

    /// Counts the bytes that a reference resolved to.
    pub(crate) fn charge_bytes(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes = self.bytes.saturating_add(bytes);
        self.check()
    }

    /// Returns [`Error::TooLarge`] if the budget is exceeded.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let limit = if self.entries > self.max_entries {
            format!("{} table entries", self.max_entries)
        } else if self.bytes > self.max_bytes {
            format!("{} bytes after resolving references", self.max_bytes)
        } else {
            return Ok(());
        };
        Err(Error::TooLarge(format!("profile upload exceeds the limit of {limit}; send smaller uploads")))
    }
}
