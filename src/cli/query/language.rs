//! Detects the language of a query.

use clap::ValueEnum;

/// A query language.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Language {
    /// Metrics
    Promql,
    /// Logs
    Logql,
    /// Traces
    Traceql,
}

impl Language {
    /// Guesses the language. A query that is valid in both PromQL and LogQL is PromQL.
    pub(super) fn of(query: &str) -> Self {
        match tricord_rules::Language::guess(query) {
            tricord_rules::Language::PromQl => Self::Promql,
            tricord_rules::Language::LogQl => Self::Logql,
            tricord_rules::Language::TraceQl => Self::Traceql,
        }
    }
}

/// Returns whether a LogQL query is a log query and not a metric query, that is, its selector is not inside a
/// function call.
pub(super) fn wants_lines(query: &str) -> bool {
    tricord_rules::starts_with_selector(query)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_certain_is_logql() {
        for query in [
            r#"{app="x"} |= "error""#,
            r#"{app="x"} != "error""#,
            "{app='x'} !~ `err.*`",
            r#"{app="x"}|json|status>=500"#,
            r#"sum by (level) (rate({app="x"} |= "error" [5m]))"#,
            r#"bytes_rate({app="x"}[5m])"#,
            "{app=\"x\"} # all of it\n | logfmt",
            // Invalid, but recognizable as LogQL, whose parser should report the error.
            r#"{app="x"} |= error"#,
        ] {
            assert_eq!(Language::of(query), Language::Logql, "{query}");
        }
        for query in [
            r#"{app="x"}"#,
            r#"{app!="x", path!~"a|b"}"#,
            r#"count_over_time({app="x"}[5m])"#,
            r#"up != 1 # or |= "x""#,
            r#"label_replace(up, "a", "$1|", "b", "(.*)|\"|x")"#,
            r#"my_bytes_rate{a="b"}"#,
            "sum(bytes_rate) > 0 != bool 1",
            "up{a=\"unfinished",
            "",
        ] {
            assert_eq!(Language::of(query), Language::Promql, "{query}");
        }
    }

    #[test]
    fn what_is_neither_a_selector_nor_a_pipeline_of_lines_is_traceql() {
        for query in [
            "{}",
            "{ status = error }",
            r#"{ resource.service.name = "shop" && duration > 1s }"#,
            r#"{name="x"} | rate() by(resource.service.name)"#,
            r#"{name="x"} >> {name="y"}"#,
            "({} | rate()) / ({} | count_over_time())",
            "{ nestedSetParent < 0 } | select(status)",
            // Invalid, but recognizable as TraceQL, whose parser should report the error.
            r#"{ resource.service.name = }"#,
            r#"{ .a = 1 | rate()"#,
        ] {
            assert_eq!(Language::of(query), Language::Traceql, "{query}");
        }
        // These are also valid PromQL selectors.
        for query in [r#"{name="x"}"#, r#"{name=~"x|y"}"#] {
            assert_eq!(Language::of(query), Language::Promql, "{query}");
        }
    }

    #[test]
    fn lines_are_told_from_numbers() {
        for (query, expected) in [
            (r#" {a="b"} |= "c""#, true),
            (r#"({a="b"} | json)"#, true),
            ("# first\n{a=\"b\"}", true),
            (r#"rate({a="b"} |= "c" [5m])"#, false),
            (r#"(sum(rate({a="b"} | json [5m])))"#, false),
            ("1 + 1", false),
        ] {
            assert_eq!(wants_lines(query), expected, "{query}");
        }
    }
}
