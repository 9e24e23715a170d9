//! The templates of `line_format` and `label_format`: Loki's dialect of the engine in `tricord-template`.
//!
//! A template is parsed once and rendered for each line. The engine's limits apply per line, and the output
//! is limited to 4 MiB.

mod dates;
mod decode;
mod json;
mod number;
mod pattern;
mod strings;
mod units;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use regex_automata::meta::Regex;
use tricord_model::{compile_search, with_regex_budget};
pub use tricord_template::TemplateError;
use tricord_template::budget::TemplateLimits;
use tricord_template::dialect::{self, Dialect, ErrorStyle};
use tricord_template::value::Value;
use tricord_template::{ParsedTemplate, execute};

type Env<'a> = dialect::FunctionEnv<'a, LokiDialect>;
type Function = dialect::TemplateFunction<LokiDialect>;

static FUNCTIONS: [&[Function]; 5] =
    [strings::FUNCTIONS, pattern::FUNCTIONS, number::FUNCTIONS, units::FUNCTIONS, dates::FUNCTIONS];

/// The data that a template can read while it is rendered.
pub trait TemplateContext {
    /// Returns the value of a label, or `None` if the line has no such label.
    fn label(&self, name: &str) -> Option<&str>;
    /// Visits all labels, sorted by name.
    fn labels(&self, visit: &mut dyn FnMut(&str, &str));
    /// Returns the line, for `__line__`.
    fn line(&self) -> &str;
    /// Returns the line's timestamp in nanoseconds, for `__timestamp__`.
    fn time_ns(&self) -> i64;
    /// Returns the time of the query in nanoseconds, for `now`.
    fn now_ns(&self) -> i64;
}

/// A parsed template.
#[derive(Clone, Debug)]
pub struct Template(Arc<ParsedTemplate<LokiDialect>>);

impl Template {
    /// Parses a template.
    ///
    /// # Errors
    /// [`TemplateError`] if the syntax is invalid or a function does not exist.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        Self::parse_named("line", text)
    }

    /// Like [`Template::parse`], with the name that errors report: `line` for lines and `label` for labels.
    ///
    /// # Errors
    /// See [`Template::parse`].
    pub fn parse_named(name: &str, text: &str) -> Result<Self, TemplateError> {
        Ok(Self(Arc::new(tricord_template::parse(name, text)?)))
    }

    /// Renders the template for one line and appends the result to `out`.
    ///
    /// # Errors
    /// [`TemplateError`] if a function fails or a limit is exceeded. The caller must then discard the
    /// appended text.
    pub fn render(&self, context: &dyn TemplateContext, out: &mut String) -> Result<(), TemplateError> {
        execute::<LokiDialect>(&self.0, context, &Value::Labels, out)
    }
}

/// The dialect of LogQL templates.
#[derive(Debug)]
struct LokiDialect;

impl Dialect for LokiDialect {
    type Context<'a> = &'a (dyn TemplateContext + 'a);

    const LIMITS: &'static TemplateLimits = &TemplateLimits {
        max_text_bytes: 4 << 20,
        regex_compile_cost: 1 << 20,
        slice_element_cost: size_of::<Value<'static>>(),
        text_limit_message: "text is longer than",
        work_limit_message: "template exceeds the work limit for one log line",
    };
    const ERROR_STYLE: ErrorStyle = ErrorStyle::Loki;
    const SHARES_TEXT: bool = false;
    const NESTS_ELSE_IF: bool = true;
    const ELSE_BREAKS_OUTER_LOOP: bool = true;
    const NAN_IS_GREATER: bool = false;
    const JS_ESCAPES_DELETE: bool = true;

    fn find_function(name: &str) -> Option<&'static Function> {
        Function::find(&FUNCTIONS, name)
    }

    fn find_method(receiver: &Value<'_>, name: &str) -> Option<&'static Function> {
        match receiver {
            Value::Time(_) => Function::find(&[Function::TIME_METHODS, dates::METHODS], name),
            _ => None,
        }
    }

    fn compile_regex(pattern: &str) -> Result<Regex, String> {
        // A pattern that is computed while rendering a line gets a fresh regex memory budget, because the
        // compiled regex is dropped after the function call.
        let regex = with_regex_budget(|| compile_search(pattern));
        regex.and_then(|regex| regex).map_err(|error| error.to_string())
    }

    #[inline]
    fn label<'a>(env: &Env<'a>, name: &str) -> &'a str {
        env.context.label(name).unwrap_or_default()
    }

    fn visit_labels(env: &Env<'_>, visit: &mut dyn FnMut(&str, &str)) {
        env.context.labels(visit);
    }
}
