//! The memory budget that all regular expressions of a request share.
//!
//! Expressions are compiled deep inside parsers and deserializers, so the budget is a thread-local that
//! [`with_regex_budget`] sets for the duration of a synchronous call. Outside such a call, as for
//! configuration files, only the size limit of each expression applies.

use std::cell::RefCell;
use std::collections::HashMap;

use regex_automata::meta::Regex;

use super::{AnchoredPattern, MatcherError, SIZE_LIMIT_BYTES};

/// Memory for all regular expressions of one request.
const BUDGET_BYTES: usize = 64 << 20;
/// Estimated size of the syntax trees per byte of a pattern.
const SYNTAX_BYTES_PER_BYTE: usize = 128;
/// Estimated size of a Unicode class in the syntax tree, after case folding.
const UNICODE_CLASS_BYTES: usize = 32 << 10;
/// Number of expressions per request whose search caches may grow to the default size, 2 MiB per direction.
const MAX_FULL_SIZE_CACHES: usize = 16;
/// Base capacity of the search cache of each expression after the first [`MAX_FULL_SIZE_CACHES`]. The
/// capacity grows by [`SYNTAX_BYTES_PER_BYTE`] for each byte of the pattern.
const SMALL_CACHE_BYTES: usize = 32 << 10;

thread_local! {
    static CURRENT: RefCell<Option<RegexBudget>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct RegexBudget {
    used_bytes: usize,
    compiled_count: usize,
    /// Stays set after the first rejection, because some callers discard the error.
    is_exceeded: bool,
    /// Expressions by pattern, so that a repeated matcher is compiled and charged once.
    shared: HashMap<String, AnchoredPattern>,
}

/// Ends the budget when the outermost [`with_regex_budget`] returns or panics.
struct BudgetGuard;

impl Drop for BudgetGuard {
    fn drop(&mut self) {
        CURRENT.set(None);
    }
}

/// Runs `work` with one memory budget for all regular expressions that it compiles. Nested calls share the
/// budget of the outermost call.
///
/// # Errors
/// [`MatcherError`] if the budget is exceeded. The result of `work` is dropped then.
pub fn with_regex_budget<T>(work: impl FnOnce() -> T) -> Result<T, MatcherError> {
    let _guard = CURRENT.with_borrow(Option::is_none).then(|| {
        CURRENT.set(Some(RegexBudget::default()));
        BudgetGuard
    });
    let result = work();
    check_available(0).map(|()| result)
}

/// Calls `access` if there is a current budget.
fn with_current<T>(access: impl FnOnce(&mut RegexBudget) -> T) -> Option<T> {
    CURRENT.with_borrow_mut(|current| current.as_mut().map(access))
}

/// Fails if `bytes` more do not fit in the budget.
pub(super) fn check_available(bytes: usize) -> Result<(), MatcherError> {
    let is_exceeded = with_current(|budget| {
        budget.is_exceeded |= budget.used_bytes.saturating_add(bytes) > BUDGET_BYTES;
        budget.is_exceeded
    });
    if is_exceeded != Some(true) {
        return Ok(());
    }
    let message = format!(
        "the regular expressions of this request exceed the memory limit of {} MiB; use fewer or simpler expressions",
        BUDGET_BYTES >> 20
    );
    Err(MatcherError { message })
}

/// Fails unless the remaining budget covers compiling a translated pattern: its syntax trees, and a forward
/// and a reverse automaton of the maximum size.
pub(super) fn check_compilation(translated: &str) -> Result<(), MatcherError> {
    let is_unicode_class = |bytes: &&[u8]| match **bytes {
        [b'\\', b'p' | b'P', b'{'] => true,
        // A range that ends beyond ASCII.
        [before, b'-', end] => before != b'\\' && !end.is_ascii(),
        _ => false,
    };
    let classes = translated.as_bytes().windows(3).filter(is_unicode_class).count();
    check_available(
        translated.len() * SYNTAX_BYTES_PER_BYTE + classes * UNICODE_CLASS_BYTES + 2 * SIZE_LIMIT_BYTES,
    )
}

/// Returns the capacity of the next expression's search cache, or `None` for the default.
pub(super) fn search_cache_limit(translated: &str) -> Option<usize> {
    let is_limited = with_current(|budget| budget.compiled_count >= MAX_FULL_SIZE_CACHES)?;
    is_limited.then(|| SMALL_CACHE_BYTES + translated.len() * SYNTAX_BYTES_PER_BYTE)
}

/// Charges the budget for a compiled expression and for the memory that its first search allocates. If
/// `cache_bytes` limits the expression's two search caches, they are charged too.
pub(super) fn charge(regex: &Regex, cache_bytes: Option<usize>) -> Result<(), MatcherError> {
    // A search uses up to 32 bytes per capture group for each automaton state. Each state accounts for about
    // 48 bytes of `memory_usage` (forward and reverse automaton together), which gives the factor 2/3.
    let search_bytes = regex.memory_usage().saturating_mul(regex.captures_len()) / 3 * 2;
    with_current(|budget| budget.compiled_count += 1);
    charge_bytes(regex.memory_usage() + search_bytes + 2 * cache_bytes.unwrap_or(0))
}

/// Charges the budget for memory that the request keeps.
pub(super) fn charge_bytes(bytes: usize) -> Result<(), MatcherError> {
    with_current(|budget| budget.used_bytes += bytes);
    check_available(0)
}

/// Returns the expression that the current request already has for `pattern`, or else the result of
/// `compile`.
pub(super) fn share(
    pattern: &str,
    compile: impl FnOnce() -> Result<AnchoredPattern, MatcherError>,
) -> Result<AnchoredPattern, MatcherError> {
    if let Some(regex) = with_current(|budget| budget.shared.get(pattern).cloned()).flatten() {
        return Ok(regex);
    }
    let regex = compile()?;
    with_current(|budget| budget.shared.insert(pattern.to_owned(), regex.clone()));
    Ok(regex)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MatchOp, Matcher, compile_search};

    /// Returns whether matchers with these patterns fit in one budget.
    fn fits(patterns: impl IntoIterator<Item = String>) -> bool {
        let compile = |pattern: String| Matcher::new("a", MatchOp::Regex, &pattern);
        let matchers = with_regex_budget(|| patterns.into_iter().map(compile).collect::<Result<Vec<_>, _>>());
        matchers.map(Result::unwrap).is_ok()
    }

    #[test]
    fn ordinary_expressions_fit() {
        assert!(fits((0..300).map(|index| format!(r"(api|web)-{index}-\w+\.example\..*"))));
        let pods: Vec<String> = (0..2000_u32)
            .map(|index| format!("checkout-{:08x}", index.wrapping_mul(2_654_435_761)))
            .collect();
        assert!(fits(vec![format!("({}).*", pods.join("|")); 50]), "a repeated dashboard variable");
    }

    #[test]
    fn expensive_expressions_are_rejected() {
        assert!(!fits((0..100).map(|index| format!(r"\pL{{60}}x{index}"))), "large automata");
        assert!(!fits([r"\pL".repeat(5000)]), "a large syntax tree");
        assert!(!fits(["(a?)".repeat(3000)]), "a large search state");
        assert!(!fits((0..2000).map(|index| format!("[ab]*a[ab]{{9}}{index}"))), "many search caches");
        assert!(!fits((0..20).map(|index| format!("{}{index}", "a|".repeat(100_000)))), "many long lists");
        assert!(fits(["a.*".to_owned()]), "the next request has a new budget");
    }

    #[test]
    fn nested_calls_and_cached_expressions_are_charged() {
        let compile = || with_regex_budget(|| compile_search(r"\pL{20}").is_ok());
        assert_eq!(compile(), Ok(true));
        let result = with_regex_budget(|| (0..1000).all(|_| compile().is_ok()));
        assert!(result.unwrap_err().message.contains("memory limit of 64 MiB"));
    }
}
