//! Guesses the language of a query that may be invalid, so that the right parser reports the error.

use tricord_promql::parser::ParserOptions;

use crate::expression::QueryLanguage;

/// Functions that only LogQL has and that need no pipeline.
const LOGQL_FUNCTIONS: [&str; 2] = ["bytes_rate", "bytes_over_time"];

impl QueryLanguage {
    /// Guesses the language of a query. Returns TraceQL if only TraceQL can parse the query or it looks like
    /// a span filter, LogQL if it has a pipeline, a line filter or a LogQL-only function, and PromQL
    /// otherwise.
    #[must_use]
    pub fn guess(query: &str) -> Self {
        if is_traceql(query) {
            return Self::TraceQl;
        }
        Self::guess_logql_or_promql(&split_at_braces(query).0)
    }

    /// Guesses the language of a valid metric query, such as a rule expression. Unlike [`Self::guess`], it
    /// runs no parser, so it is cheap for any input.
    #[must_use]
    pub fn guess_metric_query(query: &str) -> Self {
        let (outside, _) = split_at_braces(query);
        // In LogQL, a pipeline that starts with a selector returns lines instead of metrics.
        if starts_with_selector(query) && outside.contains('|') {
            return Self::TraceQl;
        }
        Self::guess_logql_or_promql(&outside)
    }

    /// Distinguishes LogQL from PromQL by the text `outside` a query's braces.
    fn guess_logql_or_promql(outside: &str) -> Self {
        // PromQL has no pipe and compares no strings outside a selector.
        let has_log_filter = ["|", "!=\"", "!~", "!>"].iter().any(|operator| outside.contains(operator));
        let calls_logql_function = LOGQL_FUNCTIONS.iter().any(|name| {
            outside.match_indices(&format!("{name}(")).any(|(offset, _)| {
                !outside[..offset].ends_with(|c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':'))
            })
        });
        if has_log_filter || calls_logql_function { Self::LogQl } else { Self::PromQl }
    }
}

/// Returns whether a query can only be TraceQL. A query that is invalid in every language counts as TraceQL
/// if it starts with braces and uses syntax inside braces that a label selector does not allow.
fn is_traceql(query: &str) -> bool {
    let parses_as_other_language = || {
        tricord_promql::parser::parse(query, &ParserOptions::default()).is_ok()
            || tricord_logql::parse(query).is_ok()
    };
    let looks_like_span_filter = || {
        starts_with_selector(query) && split_at_braces(query).1.contains(['.', ':', '&', '|', '<', '>', '('])
    };
    query.contains('{')
        && !parses_as_other_language()
        && (tricord_traceql::parse(query).is_ok() || looks_like_span_filter())
}

/// Returns whether a query starts with `{`, ignoring comments and parentheses. In LogQL, such a query is a
/// log query and not a metric query.
#[must_use]
pub fn starts_with_selector(query: &str) -> bool {
    split_at_braces(query).0.trim_start_matches('(').starts_with('{')
}

/// Returns the text outside braces and the text inside braces, without whitespace, comments and string
/// literals. A literal outside braces is reduced to one `"`.
fn split_at_braces(query: &str) -> (String, String) {
    let (mut outside_braces, mut inside_braces, mut in_braces) =
        (String::with_capacity(query.len()), String::new(), false);
    let mut rest = query.chars();
    while let Some(c) = rest.next() {
        match c {
            '"' | '\'' | '`' => {
                while let Some(inner) = rest.next().filter(|inner| *inner != c) {
                    if inner == '\\' && c != '`' {
                        rest.next();
                    }
                }
                if !in_braces {
                    outside_braces.push('"');
                }
            }
            '#' => {
                let _ = rest.by_ref().find(|c| *c == '\n');
            }
            '{' | '}' => {
                in_braces = c == '{';
                outside_braces.push(c);
            }
            _ if c.is_whitespace() => {}
            _ if in_braces => inside_braces.push(c),
            _ => outside_braces.push(c),
        }
    }
    (outside_braces, inside_braces)
}
