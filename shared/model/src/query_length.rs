//! The limit on the length of a PromQL, LogQL or TraceQL query.

/// The total length of the patterns that do not count toward the limit.
const MAX_EXCLUDED_BYTES: usize = 4 << 20;

/// Limits the length of a query while a lexer reads it. The quoted patterns after `=~` and `!~` do not count,
/// because they can list thousands of values, and the budget of regular expressions already limits their cost.
#[derive(Debug)]
pub struct QueryLengthLimit {
    max_bytes: usize,
    excluded_bytes: usize,
}

impl QueryLengthLimit {
    /// Creates a limit of `max_bytes` for the text outside of patterns.
    #[must_use]
    pub fn new(max_bytes: usize) -> Self {
        Self { max_bytes, excluded_bytes: 0 }
    }

    /// Excludes a pattern of this length.
    pub fn exclude_pattern(&mut self, bytes: usize) {
        self.excluded_bytes = (self.excluded_bytes + bytes).min(MAX_EXCLUDED_BYTES);
    }

    /// Returns whether the text before `offset` is too long.
    #[must_use]
    pub fn is_exceeded_at(&self, offset: usize) -> bool {
        offset > self.max_bytes + self.excluded_bytes
    }
}
