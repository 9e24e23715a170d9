//! Detects the language of a query.

use clap::ValueEnum;

/// A query language.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum QueryLanguage {
    /// Metrics
    Promql,
    /// Logs
    Logql,
    /// Traces
    Traceql,
}

impl QueryLanguage {
    /// Guesses the language. A query that is valid in both PromQL and LogQL is PromQL.
    pub(super) fn detect(query: &str) -> Self {
        match tricord_rules::QueryLanguage::guess(query) {
            tricord_rules::QueryLanguage::PromQl => Self::Promql,
            tricord_rules::QueryLanguage::LogQl => Self::Logql,
            tricord_rules::QueryLanguage::TraceQl => Self::Traceql,
        }
    }
}

/// Returns whether a LogQL query is a log query and not a metric query, that is, its selector is not inside a
/// function call.
pub(super) fn is_log_query(query: &str) -> bool {
    tricord_rules::starts_with_selector(query)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_logql_only_if_unambiguous() {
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
            assert_eq!(QueryLanguage::detect(query), QueryLanguage::Logql, "{query}");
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
            assert_eq!(QueryLanguage::detect(query), QueryLanguage::Promql, "{query}");
        }
    }

    #[test]
    fn detects_traceql() {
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
            assert_eq!(QueryLanguage::detect(query), QueryLanguage::Traceql, "{query}");
        }
        // These are also valid PromQL selectors.
        for query in [r#"{name="x"}"#, r#"{name=~"x|y"}"#] {
            assert_eq!(QueryLanguage::detect(query), QueryLanguage::Promql, "{query}");
        }
    }

    #[test]
    fn distinguishes_log_queries_from_metric_queries() {
        for (query, expected) in [
            (r#" {a="b"} |= "c""#, true),
            (r#"({a="b"} | json)"#, true),
            ("# first\n{a=\"b\"}", true),
            (r#"rate({a="b"} |= "c" [5m])"#, false),
            (r#"(sum(rate({a="b"} | json [5m])))"#, false),
            ("1 + 1", false),
        ] {
            assert_eq!(is_log_query(query), expected, "{query}");
        }
    }
}
