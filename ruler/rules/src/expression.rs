//! Rule expressions: metric queries in PromQL, LogQL or TraceQL, with automatic language detection.

use std::fmt;

use tricord_model::{METRIC_NAME, named_enum};
use tricord_promql::ast::Expr;
use tricord_promql::parser::{ParseError, ParserOptions};
use tricord_traceql::ast::Body;
use tricord_traceql::value::Value;

use crate::error::QueryError;

named_enum! {
    /// The query language of a rule expression.
    ///
    /// The names are the values of the `language` field in rule files.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub enum QueryLanguage {
        /// PromQL, for metrics.
        PromQl = "promql",
        /// LogQL, for logs.
        LogQl = "logql",
        /// TraceQL, for traces.
        TraceQl = "traceql",
    }
}

/// A validated rule expression. LogQL and TraceQL expressions are always metric queries.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleExpression {
    text: String,
    language: QueryLanguage,
    /// The syntax tree, for PromQL only.
    ast: Option<Expr>,
}

impl RuleExpression {
    /// Parses an expression. If `language` is `None`, tries PromQL, LogQL and TraceQL in that order and uses
    /// the first in which the text is a metric query. For example, `rate({app="a"}[5m])` is PromQL, and
    /// `rate({app="a"} |= "error" [5m])` is LogQL.
    ///
    /// # Errors
    /// The parser's error. If `language` is `None`, [`QueryLanguage::guess`] selects the parser.
    pub fn parse(text: &str, language: Option<QueryLanguage>) -> Result<Self, QueryError> {
        let build = |language, ast| Self { text: text.to_owned(), language, ast };
        let parsed = match language {
            Some(QueryLanguage::PromQl) => parse_promql(text)
                .map(|ast| build(QueryLanguage::PromQl, Some(ast)))
                .map_err(|error| error.to_string()),
            Some(QueryLanguage::LogQl) => parse_logql(text).map(|()| build(QueryLanguage::LogQl, None)),
            Some(QueryLanguage::TraceQl) => parse_traceql(text).map(|()| build(QueryLanguage::TraceQl, None)),
            None => match parse_promql(text) {
                Ok(ast) => Ok(build(QueryLanguage::PromQl, Some(ast))),
                Err(_) if parse_logql(text).is_ok() => Ok(build(QueryLanguage::LogQl, None)),
                Err(_) if parse_traceql(text).is_ok() => Ok(build(QueryLanguage::TraceQl, None)),
                Err(error) => match QueryLanguage::guess(text) {
                    QueryLanguage::PromQl => Err(error.to_string()),
                    guessed => Self::parse(text, Some(guessed))
                        .map_err(|error| format!("as {}: {error}", guessed.as_str())),
                },
            },
        };
        parsed.map_err(QueryError)
    }

    /// Returns whether this is PromQL with a selector that names a metric, which no LogQL query has.
    pub(crate) fn names_metric(&self) -> bool {
        let selectors = self.promql().map(Expr::selectors).unwrap_or_default();
        selectors.iter().flat_map(|selector| &selector.matchers).any(|matcher| matcher.name == METRIC_NAME)
    }

    /// Returns whether this was parsed as PromQL but could also select log streams, like
    /// `rate({app="a"}[5m])`.
    pub(crate) fn is_ambiguous(&self) -> bool {
        let has_selector = self.promql().is_some_and(|ast| !ast.selectors().is_empty());
        has_selector && !self.names_metric() && parse_logql(&self.text).is_ok()
    }

    /// Changes the language of an ambiguous expression to LogQL.
    pub(crate) fn switch_to_logql(&mut self) {
        (self.language, self.ast) = (QueryLanguage::LogQl, None);
    }

    /// Returns the original source text.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the query to run. A TraceQL rule selects spans by their end, because that is when they are exported.
    #[must_use]
    pub fn query_text(&self) -> String {
        let is_traceql = self.language == QueryLanguage::TraceQl;
        let Some(Ok(mut query)) = is_traceql.then(|| tricord_traceql::parse(&self.text)) else {
            return self.text.clone();
        };

        query.hints.push(("by_end".to_owned(), Value::Bool(true)));
        query.to_string()
    }

    /// Returns the specified or detected language.
    #[must_use]
    pub fn language(&self) -> QueryLanguage {
        self.language
    }

    /// Returns the syntax tree if the expression is PromQL.
    #[must_use]
    pub fn promql(&self) -> Option<&Expr> {
        self.ast.as_ref()
    }
}

/// Formats PromQL in canonical single-line form, as Prometheus does. Other languages keep their source text.
impl fmt::Display for RuleExpression {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.ast {
            Some(ast) => ast.fmt(out),
            None => out.write_str(&self.text),
        }
    }
}

fn parse_promql(text: &str) -> Result<Expr, ParseError> {
    tricord_promql::parser::parse(text, &ParserOptions::default())
}

fn parse_logql(text: &str) -> Result<(), String> {
    match tricord_logql::parse(text).map_err(|error| error.to_string())? {
        tricord_logql::ast::Expr::Metric(_) => Ok(()),
        tricord_logql::ast::Expr::Log(_) => {
            Err("the query returns log lines, but a rule requires a metric query; wrap it in \
                 count_over_time(… [5m])"
                .to_owned())
        }
    }
}

fn parse_traceql(text: &str) -> Result<(), String> {
    match tricord_traceql::parse(text).map_err(|error| error.to_string())?.body {
        Body::Series(_) => Ok(()),
        Body::Spans(_) => {
            Err("the query returns traces, but a rule requires a metric query; append | rate()".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, language: Option<QueryLanguage>, expected: Option<QueryLanguage>) {
        let parsed = RuleExpression::parse(text, language);
        assert_eq!(parsed.as_ref().ok().map(RuleExpression::language), expected, "{text}: {parsed:?}");
    }

    #[test]
    fn detects_language_by_parsing() {
        check("sum(rate(up[5m]))", None, Some(QueryLanguage::PromQl));
        check(r#"rate({app="a"}[5m])"#, None, Some(QueryLanguage::PromQl));
        check(r#"rate({app="a"}[5m])"#, Some(QueryLanguage::LogQl), Some(QueryLanguage::LogQl));
        check(r#"sum by (app) (rate({app="a"} |= "error" [5m]))"#, None, Some(QueryLanguage::LogQl));
        check(r#"{ resource.service.name = "a" } | rate()"#, None, Some(QueryLanguage::TraceQl));
    }

    #[test]
    fn rejects_non_metric_queries() {
        check(r#"{app="a"} |= "error""#, None, None);
        check(r#"{ span.x = "a" }"#, None, None);
        let log_query_error =
            RuleExpression::parse(r#"{app="a"} |= "error""#, Some(QueryLanguage::LogQl)).unwrap_err().0;
        assert!(log_query_error.contains("count_over_time"), "{log_query_error}");
        let error = RuleExpression::parse("rate(up)", None).unwrap_err().0;
        assert!(error.starts_with("1:6: parse error"), "{error}");
    }

    #[test]
    fn errors_come_from_the_parser_of_the_likely_language() {
        for (text, language, prefix) in [
            (r#"{app="a"} |= "error""#, QueryLanguage::LogQl, "as logql: "),
            (r#"sum(rate({app="a"} |~ "(open" [5m])) > 1"#, QueryLanguage::LogQl, "as logql: "),
            (r#"{ span.x = "a" } | rat()"#, QueryLanguage::TraceQl, "as traceql: "),
            (r#"sum(rate(calls{app="a"[5m])) > 1"#, QueryLanguage::PromQl, ""),
        ] {
            let expected = RuleExpression::parse(text, Some(language)).unwrap_err();
            assert_eq!(RuleExpression::parse(text, None).unwrap_err().0, format!("{prefix}{expected}"));
        }
    }

    #[test]
    fn displays_promql_in_canonical_form() {
        let expression = RuleExpression::parse("up\n  ==  0", None).unwrap();
        assert_eq!((expression.to_string().as_str(), expression.text()), ("up == 0", "up\n  ==  0"));
    }
}
