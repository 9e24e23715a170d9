//! The templates of alerts: Go's `text/template` with the functions and the data that Prometheus gives it.
//!
//! Rule files, mixins and dashboards are full of them, and a label that expands to another text is another alert. So
//! texts, numbers and errors are Go's to the letter; where Go prints addresses of memory, the values themselves are
//! shown. Nothing here reads a clock, a file or a socket.
//!
//! What an expansion may cost is bounded: a result of 1 MiB, 262,144 commands and rounds of loops, 1,024 queries, 64 MiB
//! of texts in all. Blocks and parentheses nest 50 deep in a text, and 150 deep while templates call each other.

mod ast;
mod budget;
mod builtin;
mod calendar;
mod compare;
mod escape;
mod eval;
mod fields;
mod float;
mod functions;
mod histogram;
mod host;
mod humanize;
mod layout;
mod lex;
mod literal;
mod methods;
mod parse;
mod pattern;
mod print;
mod printf;
mod run;
mod samples;
mod scalar;
mod span;
mod text;
mod time;
mod value;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use regex_automata::meta::Regex;
pub use tricord_model::Value;

/// The names that rules use for what they are given. Prometheus puts the same text in front, so places in errors agree.
const DEFINITIONS: &str = "{{$labels := .Labels}}{{$externalLabels := .ExternalLabels}}\
                           {{$externalURL := .ExternalURL}}{{$value := .Value}}";

/// What is wrong with a template, or why it could not be expanded; in Go's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TemplateError(pub String);

/// One sample that the function `query` found.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// Its labels, with `__name__`.
    pub labels: BTreeMap<String, String>,
    /// Its value.
    pub value: Value,
}

/// What a template sees, as Prometheus gives it to alerts.
pub struct Data<'a> {
    /// The labels of the sample that the alert is about, with `__name__`.
    pub labels: &'a BTreeMap<String, String>,
    /// The sample's value.
    pub value: Value,
    /// The labels that are added to all that leaves the system.
    pub external_labels: &'a BTreeMap<String, String>,
    /// Where users reach the system.
    pub external_url: &'a str,
    /// The time of the evaluation, in milliseconds since the Unix epoch.
    pub now_ms: i64,
    /// Runs an instant query for the function `query`; an error is its message.
    pub query: &'a dyn Fn(&str) -> Result<Vec<Sample>, String>,
}

/// A template that was read. Copies share it.
#[derive(Clone, Debug)]
pub struct Template(Arc<Source>);

/// The tree, and what errors tell about its text.
#[derive(Debug)]
struct Source {
    name: Box<str>,
    text: Box<str>,
    /// The template itself under its own name, and those that it defines.
    templates: BTreeMap<Box<str>, ast::List>,
    /// The regular expressions that are constants, compiled once.
    patterns: BTreeMap<value::Text, Regex>,
}

impl Template {
    /// Reads a template. Errors tell its name: Prometheus calls that of an alert `__alert_` and the alert's name.
    ///
    /// # Errors
    /// [`TemplateError`] where the syntax is wrong or a function does not exist, with the line.
    pub fn parse(name: &str, text: &str) -> Result<Self, TemplateError> {
        Ok(Self(Arc::new(parse::parse(name, &format!("{DEFINITIONS}{text}"))?)))
    }

    /// Expands it. What is not UTF-8, such as half a character that `slice` left, becomes U+FFFD.
    ///
    /// # Errors
    /// [`TemplateError`] where a function fails, a value has the wrong type or a bound is reached.
    pub fn expand(&self, data: &Data<'_>) -> Result<String, TemplateError> {
        let failed = |error: TemplateError| {
            TemplateError(format!("error executing template {}: {}", self.0.name, error.0))
        };
        run::Run::new(&self.0, data).run().map_err(failed)
    }
}
