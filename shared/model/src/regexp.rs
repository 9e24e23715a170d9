//! Regular expressions as PromQL means them: the syntax and the error texts of Go's `regexp`, matched in linear time.
//!
//! A pattern is translated, not passed on: `\d` and its kin mean ASCII, `x{` and `[a--b]` are literal where Go takes
//! them so, and what Go refuses (`a**`, `\1`, a repeat count above 1000) is refused in its words.

mod budget;
mod class;
mod escape;
mod translate;

use std::sync::{Arc, LazyLock};

use quick_cache::Weighter;
use quick_cache::sync::Cache;
use regex_automata::meta::Regex;
use regex_automata::util::syntax;

pub use budget::with_regex_budget;

/// The memory that one compiled expression may take; beyond it the expression is refused.
const SIZE_LIMIT_BYTES: usize = 4 << 20;

/// Dashboards and rules bring the same patterns over and over, and compiling one takes longer than a small query.
static COMPILED: LazyLock<Cache<String, Regex, Memory>> =
    LazyLock::new(|| Cache::with_weighter(1024, 16 << 20, Memory));

/// The error for an invalid regular expression in a matcher.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {message}")]
pub struct MatcherError {
    /// What is wrong, in the words of Go's `regexp`.
    pub message: String,
}

#[derive(Clone)]
struct Memory;

impl Weighter<String, Regex> for Memory {
    fn weight(&self, pattern: &String, regex: &Regex) -> u64 {
        // What a search needs is not in it: each clone has that for itself.
        (pattern.len() + regex.memory_usage() + 4096) as u64
    }
}

/// Compiles a pattern in Go's syntax, anchored at both ends; `.` matches newlines.
///
/// # Errors
/// [`MatcherError`] when the pattern does not parse, compiles to more than 4 MiB, or exceeds the budget of
/// [`with_regex_budget`].
pub fn compile_anchored(pattern: &str) -> Result<Regex, MatcherError> {
    // Translated alone, so that an unbalanced parenthesis cannot close the anchoring group.
    compile(&format!("^(?:{})$", translate::translate(pattern)?))
}

/// As [`compile_anchored`], but equal patterns of one request share the expression and its search state.
pub(crate) fn compile_anchored_shared(pattern: &str) -> Result<Arc<Regex>, MatcherError> {
    budget::share(pattern, || compile_anchored(pattern))
}

/// As [`compile_anchored`], for a match anywhere in a text. `.` does not match newlines unless the pattern asks for that.
///
/// # Errors
/// As [`compile_anchored`].
pub fn compile_search(pattern: &str) -> Result<Regex, MatcherError> {
    compile(&format!("(?-s){}", translate::translate(pattern)?))
}

/// A text as a pattern that matches it alone.
#[must_use]
pub fn escape_regexp(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if r"\.+*?()|[]{}^$".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// Compiles within the current budget. A cache hit costs the same as a miss, so that every node accepts the same queries.
fn compile(translated: &str) -> Result<Regex, MatcherError> {
    budget::check_compilation(translated)?;
    let cache_bytes = budget::search_cache_limit(translated);
    let regex = compile_cached(translated, cache_bytes)?;
    budget::charge(&regex, cache_bytes)?;
    Ok(regex)
}

/// `cache_bytes` replaces the default capacity of the lazy DFA's cache. Such expressions are not shared between requests.
fn compile_cached(translated: &str, cache_bytes: Option<usize>) -> Result<Regex, MatcherError> {
    let mut config = Regex::config().nfa_size_limit(Some(SIZE_LIMIT_BYTES));
    if let Some(bytes) = cache_bytes {
        config = config.hybrid_cache_capacity(bytes);
    } else if let Some(known) = COMPILED.get(translated) {
        return Ok(known);
    }
    let refused = |error: regex_automata::meta::BuildError| {
        let message = match (error.syntax_error(), error.size_limit()) {
            (Some(regex_syntax::Error::Parse(error)), _) => error.kind().to_string(),
            (Some(regex_syntax::Error::Translate(error)), _) => error.kind().to_string(),
            (_, Some(limit)) => format!("expression compiles to more than {limit} bytes"),
            _ => error.to_string(),
        };
        MatcherError { message }
    };
    Regex::builder()
        .configure(config)
        // `\B` in ASCII's sense may hold within a character; texts are whole ones, so nothing else is matched by that.
        .syntax(syntax::Config::new().dot_matches_new_line(true).utf8(false))
        .build(translated)
        .inspect(|regex| {
            if cache_bytes.is_none() {
                COMPILED.insert(translated.to_owned(), regex.clone());
            }
        })
        .map_err(refused)
}

#[cfg(test)]
mod tests;
