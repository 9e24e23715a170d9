//! Stops the searches of a query that has ended.
//!
//! A search cannot be interrupted, and in the worst case takes time proportional to the length of the text times the
//! size of the expression. A search that may be slow is therefore preceded by trial searches in both ends of the text,
//! which double in length. A query that times out then stops after a trial that takes about as long as all before it.

use regex_automata::meta::Regex;

use crate::allocation;

/// The product of the bytes of a text and of a compiled expression that takes about a second in the worst case.
const MAX_UNCHECKED_COST: u64 = 1 << 32;
/// Shorter texts need no trial, which saves computing the size of the expression.
const MIN_TRIAL_BYTES: usize = 1 << 10;

/// Returns whether to search `text`, which is not worthwhile if the query [has ended](allocation::is_abandoned).
#[inline]
#[must_use]
pub fn should_search(regex: &Regex, text: &[u8]) -> bool {
    if text.len() > MIN_TRIAL_BYTES {
        run_trials(regex, text);
    }
    !allocation::is_abandoned()
}

/// Like [`should_search`], but unwinds as [`allocation::stop_if_abandoned`] does. Call it before each search.
#[inline]
pub fn search_checkpoint(regex: &Regex, text: impl AsRef<[u8]>) {
    if !should_search(regex, text.as_ref()) {
        allocation::stop_if_abandoned();
    }
}

fn run_trials(regex: &Regex, text: &[u8]) {
    let mut length = MIN_TRIAL_BYTES.max((MAX_UNCHECKED_COST / regex.memory_usage().max(2) as u64) as usize);

    // Resolving groups is the slowest kind of search.
    while length < text.len() {
        for part in [&text[..length], &text[text.len() - length..]] {
            if allocation::is_abandoned() {
                return;
            }
            regex.captures(part, &mut regex.create_captures());
        }
        length *= 2;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    /// A query that ends after its second check.
    struct EndingQuery(AtomicU32);

    impl allocation::MemoryAccount for EndingQuery {
        fn add(&self, _: i64) -> bool {
            true
        }

        fn is_abandoned(&self) -> bool {
            self.0.fetch_add(1, Ordering::Relaxed) >= 2
        }
    }

    #[test]
    fn only_a_search_that_may_be_slow_is_checked_repeatedly() {
        let text = vec![b'x'; 1 << 20];
        for (pattern, expected) in [("a+b".to_owned(), true), ("[ab]{1000}".repeat(5), false)] {
            let regex = crate::compile_search(&pattern).unwrap();
            let query = Arc::new(EndingQuery(AtomicU32::new(0)));
            let text = if expected { &text[..8 << 10] } else { &text[..] };
            assert_eq!(allocation::with_account(Some(query), || should_search(&regex, text)), expected);
        }
    }
}
