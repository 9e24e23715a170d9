//! Rule expressions: metric queries in PromQL, LogQL or TraceQL, with automatic language detection.

use std::fmt;

use tricord_model::METRIC_NAME;
use tricord_promql::ast::Expr;
use tricord_promql::parser::{ParseError, ParserOptions};
use tricord_traceql::ast::Body;

/// The query language of a rule expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Language {
    /// PromQL, for metrics.
    PromQl,
    /// LogQL, for logs.
    LogQl,
    /// TraceQL, for traces.
    TraceQl,
}

impl Language {
    const ALL: [Self; 3] = [Self::PromQl, Self::LogQl, Self::TraceQl];

    /// Returns the value of the `language` field in rule files.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::PromQl => "promql",
            Self::LogQl => "logql",
            Self::TraceQl => "traceql",
        }
    }

    /// Parses the value of the `language` field.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|language| language.as_str() == name)
    }
}

/// A validated rule expression. LogQL and TraceQL expressions are always metric queries.
#[derive(Clone, Debug, PartialEq)]
pub struct Expression {
    text: String,
    language: Language,
    /// The syntax tree, for PromQL only.
    tree: Option<Expr>,
}

impl Expression {
    /// Parses an expression. If `language` is `None`, tries PromQL, LogQL and TraceQL in that order and uses
    /// the first in which the text is a metric query. For example, `rate({app="a"}[5m])` is PromQL, and
    /// `rate({app="a"} |= "error" [5m])` is LogQL.
    ///
    /// # Errors
    /// The parser's error. If `language` is `None`, [`QueryLanguage::guess`] selects the parser.
    pub fn read(text: &str, language: Option<Language>) -> Result<Self, String> {
        let known = |language, tree| Self { text: text.to_owned(), language, tree };
        match language {
            Some(Language::PromQl) => promql(text)
                .map(|tree| known(Language::PromQl, Some(tree)))
                .map_err(|error| error.to_string()),
            Some(Language::LogQl) => logql(text).map(|()| known(Language::LogQl, None)),
            Some(Language::TraceQl) => traceql(text).map(|()| known(Language::TraceQl, None)),
            None => match promql(text) {
                Ok(tree) => Ok(known(Language::PromQl, Some(tree))),
                Err(_) if logql(text).is_ok() => Ok(known(Language::LogQl, None)),
                Err(_) if traceql(text).is_ok() => Ok(known(Language::TraceQl, None)),
                Err(error) => match Language::guess(text) {
                    Language::PromQl => Err(error.to_string()),
                    guessed => Self::read(text, Some(guessed))
                        .map_err(|error| format!("as {}: {error}", guessed.as_str())),
                },
            },
        }
    }

    /// Returns whether this is PromQL with a selector that names a metric, which no LogQL query has.
    pub(crate) fn names_metric(&self) -> bool {
        let selectors = self.promql().map(Expr::selectors).unwrap_or_default();
        selectors.iter().flat_map(|selector| &selector.matchers).any(|matcher| matcher.name == METRIC_NAME)
    }

    /// Returns whether this was parsed as PromQL but could also select log streams, like
    /// `rate({app="a"}[5m])`.
    pub(crate) fn is_ambiguous(&self) -> bool {
        let has_selector = self.promql().is_some_and(|tree| !tree.selectors().is_empty());
        has_selector && !self.names_metric() && logql(&self.text).is_ok()
    }

    /// Changes the language of an ambiguous expression to LogQL.
    pub(crate) fn switch_to_logql(&mut self) {
        (self.language, self.tree) = (Language::LogQl, None);
    }

    /// Returns the original source text.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the specified or detected language.
    #[must_use]
    pub fn language(&self) -> Language {
        self.language
    }

    /// Returns the syntax tree if the expression is PromQL.
    #[must_use]
    pub fn promql(&self) -> Option<&Expr> {
        self.tree.as_ref()
    }
}

/// Formats PromQL in canonical single-line form, as Prometheus does. Other languages keep their source text.
impl fmt::Display for Expression {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.tree {
            Some(tree) => tree.fmt(out),
            None => out.write_str(&self.text),
        }
    }
}

fn promql(text: &str) -> Result<Expr, ParseError> {
    tricord_promql::parser::parse(text, &ParserOptions::default())
}

fn logql(text: &str) -> Result<(), String> {
    match tricord_logql::parse(text).map_err(|error| error.to_string())? {
        tricord_logql::ast::Expr::Metric(_) => Ok(()),
        tricord_logql::ast::Expr::Log(_) => {
            Err("it answers lines, and a rule needs numbers: put count_over_time(… [5m]) around it"
                .to_owned())
        }
    }
}

fn traceql(text: &str) -> Result<(), String> {
    match tricord_traceql::parse(text).map_err(|error| error.to_string())?.body {
        Body::Series(_) => Ok(()),
        Body::Spans(_) => {
            Err("it answers traces, and a rule needs numbers: put | rate() behind it".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, given: Option<Language>, expected: Option<Language>) {
        let read = Expression::read(text, given);
        assert_eq!(read.as_ref().ok().map(Expression::language), expected, "{text}: {read:?}");
    }

    #[test]
    fn languages_are_told_apart_by_reading() {
        check("sum(rate(up[5m]))", None, Some(Language::PromQl));
        check(r#"rate({app="a"}[5m])"#, None, Some(Language::PromQl));
        check(r#"rate({app="a"}[5m])"#, Some(Language::LogQl), Some(Language::LogQl));
        check(r#"sum by (app) (rate({app="a"} |= "error" [5m]))"#, None, Some(Language::LogQl));
        check(r#"{ resource.service.name = "a" } | rate()"#, None, Some(Language::TraceQl));
    }

    #[test]
    fn queries_without_numbers_are_refused() {
        check(r#"{app="a"} |= "error""#, None, None);
        check(r#"{ span.x = "a" }"#, None, None);
        let lines = Expression::read(r#"{app="a"} |= "error""#, Some(Language::LogQl)).unwrap_err();
        assert!(lines.contains("count_over_time"), "{lines}");
        let error = Expression::read("rate(up)", None).unwrap_err();
        assert!(error.starts_with("1:6: parse error"), "{error}");
    }

    #[test]
    fn errors_come_from_the_parser_of_the_likely_language() {
        for (text, language, prefix) in [
            (r#"{app="a"} |= "error""#, Language::LogQl, "as logql: "),
            (r#"sum(rate({app="a"} |~ "(open" [5m])) > 1"#, Language::LogQl, "as logql: "),
            (r#"{ span.x = "a" } | rat()"#, Language::TraceQl, "as traceql: "),
            (r#"sum(rate(calls{app="a"[5m])) > 1"#, Language::PromQl, ""),
        ] {
            let expected = Expression::read(text, Some(language)).unwrap_err();
            assert_eq!(Expression::read(text, None).unwrap_err(), format!("{prefix}{expected}"));
        }
    }

    #[test]
    fn promql_is_shown_in_one_form() {
        let shown = Expression::read("up\n  ==  0", None).unwrap();
        assert_eq!((shown.to_string().as_str(), shown.text()), ("up == 0", "up\n  ==  0"));
    }
}
