//! Regular expressions with the syntax and error messages of Go's `regexp` package, as PromQL uses them.
//! Matching takes linear time.
//!
//! Patterns are translated to the syntax of `regex-syntax`, because the two dialects differ. Classes such as
//! `\d` match only ASCII, `x{` and `[a--b]` are literal wherever Go treats them as literal, and patterns that
//! Go rejects (`a**`, `\1`, a repeat count above 1000) fail with Go's error message.

mod anchored;
mod budget;
mod cancellation;
mod class;
mod escape;
pub(crate) mod expand;
mod translate;

use std::sync::LazyLock;

use quick_cache::Weighter;
use quick_cache::sync::Cache;
use regex_automata::meta::Regex;
use regex_automata::util::syntax;

pub use anchored::AnchoredPattern;
pub use budget::with_regex_budget;
pub use cancellation::{search_checkpoint, should_search};

/// Maximum size of one compiled expression. Larger expressions are rejected.
const SIZE_LIMIT_BYTES: usize = 4 << 20;

/// The characters that have a special meaning outside of a class.
const METACHARACTERS: [char; 14] = ['\\', '.', '+', '*', '?', '(', ')', '|', '[', ']', '{', '}', '^', '$'];

/// Cache of compiled expressions by translated pattern. Dashboards and rules repeat the same patterns, and
/// compiling a pattern takes longer than running a small query.
static REGEX_CACHE: LazyLock<Cache<String, Regex, RegexWeighter>> =
    LazyLock::new(|| Cache::with_weighter(1024, 16 << 20, RegexWeighter));

/// The error for an invalid regular expression in a matcher.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {message}")]
pub struct MatcherError {
    /// The reason, worded as in Go's `regexp`.
    pub message: String,
}

#[derive(Clone)]
struct RegexWeighter;

impl Weighter<String, Regex> for RegexWeighter {
    fn weight(&self, pattern: &String, regex: &Regex) -> u64 {
        // Search state is not counted, because each clone has its own.
        (pattern.len() + regex.memory_usage() + 4096) as u64
    }
}

/// Compiles a pattern in Go's syntax, anchored at both ends; `.` matches newlines.
///
/// # Errors
/// [`MatcherError`] when the pattern does not parse, compiles to more than 4 MiB, or exceeds the budget of
/// [`with_regex_budget`].
pub fn compile_anchored(pattern: &str) -> Result<Regex, MatcherError> {
    // Translate before wrapping, so that an unbalanced parenthesis cannot close the anchoring group.
    compile(&format!("^(?:{})$", translate::translate(pattern)?))
}

/// Like [`compile_anchored`], but matches anywhere in a string. `.` does not match newlines unless the
/// pattern sets the `s` flag.
///
/// # Errors
/// Same as [`compile_anchored`].
pub fn compile_search(pattern: &str) -> Result<Regex, MatcherError> {
    compile(&format!("(?-s){}", translate::translate(pattern)?))
}

/// Returns the syntax tree of the pattern that [`compile_search`] compiles.
///
/// # Errors
/// [`MatcherError`] when the pattern does not parse.
pub fn parse_search(pattern: &str) -> Result<regex_syntax::hir::Hir, MatcherError> {
    syntax::parse_with(&translate::translate(pattern)?, &syntax::Config::new().utf8(false))
        .map_err(|error| MatcherError { message: error.to_string() })
}

/// Escapes all metacharacters, so that the result matches `text` literally.
#[must_use]
pub fn escape_regexp(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if METACHARACTERS.contains(&c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// Compiles a translated pattern and charges it to the current memory budget. A cache hit is charged the same
/// as a miss, so that every node accepts the same queries.
fn compile(translated: &str) -> Result<Regex, MatcherError> {
    budget::check_compilation(translated)?;
    let cache_bytes = budget::search_cache_limit(translated);
    let regex = compile_cached(translated, cache_bytes)?;
    budget::charge(&regex, cache_bytes)?;
    Ok(regex)
}

/// Compiles a translated pattern, or returns it from [`REGEX_CACHE`]. If `cache_bytes` is set, it replaces
/// the default capacity of the lazy DFA's search cache, and the expression bypasses [`REGEX_CACHE`], so it is
/// not shared between requests.
fn compile_cached(translated: &str, cache_bytes: Option<usize>) -> Result<Regex, MatcherError> {
    let mut config = Regex::config().nfa_size_limit(Some(SIZE_LIMIT_BYTES));
    if let Some(bytes) = cache_bytes {
        config = config.hybrid_cache_capacity(bytes);
    } else if let Some(cached) = REGEX_CACHE.get(translated) {
        return Ok(cached);
    }
    let to_matcher_error = |error: regex_automata::meta::BuildError| {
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
        // An ASCII `\B` can match inside a multibyte character, which UTF-8 mode forbids. Inputs are valid
        // strings, so disabling the mode does not affect other matches.
        .syntax(syntax::Config::new().dot_matches_new_line(true).utf8(false))
        .build(translated)
        .inspect(|regex| {
            if cache_bytes.is_none() {
                REGEX_CACHE.insert(translated.to_owned(), regex.clone());
            }
        })
        .map_err(to_matcher_error)
}

#[cfg(test)]
mod tests;
