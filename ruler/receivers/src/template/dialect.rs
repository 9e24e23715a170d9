//! Connects Alertmanager's functions, methods and escaping to the template engine.

use std::cell::RefCell;

use jiff::ZonedDateTime;
use regex_automata::meta::Regex;
use tricord_model::compile_search;
use tricord_template::budget::TemplateLimits;
use tricord_template::dialect::{
    Dialect, ErrorStyle, FunctionArgs, FunctionEnv, FunctionResult, NativeFunction, TemplateFunction,
};
use tricord_template::text::to_str_lossy;
use tricord_template::value::Value;

use super::escape::{Escaping, OutputEscaper};
use super::html::ContentType;
use super::provenance::{self, ShadowTable};
use super::{data, functions};

pub(super) type Env<'a> = FunctionEnv<'a, AlertmanagerDialect>;
pub(super) type Function = TemplateFunction<AlertmanagerDialect>;

/// The state of one rendering.
pub(super) struct RenderContext {
    /// The current time in the local zone.
    pub(super) now: ZonedDateTime,
    pub(super) shadows: ShadowTable,
    escaping: Escaping,
    escaper: RefCell<OutputEscaper>,
}

impl RenderContext {
    pub(super) fn new(escaping: Escaping, now: ZonedDateTime) -> Self {
        let escaper = RefCell::new(OutputEscaper::new(escaping));
        Self { now, shadows: ShadowTable::default(), escaping, escaper }
    }

    /// Returns whether string constants are markup.
    pub(super) fn is_chat(&self) -> bool {
        matches!(self.escaping, Escaping::Slack | Escaping::Markdown)
    }
}

/// The dialect of notification templates.
#[derive(Debug)]
pub(super) struct AlertmanagerDialect;

impl Dialect for AlertmanagerDialect {
    type Context<'a> = &'a RenderContext;

    const LIMITS: &'static TemplateLimits = &TemplateLimits {
        max_text_bytes: 16 << 20,
        regex_compile_cost: 256 << 10,
        slice_element_cost: size_of::<Value<'static>>(),
        text_limit_message: "text exceeds the limit of",
        work_limit_message: "template exceeds the work limit for one notification; list fewer alerts",
    };
    // About a million steps, which is 100 for each of 10,000 alerts.
    const MAX_WORK_BYTES: usize = 256 << 20;
    const ERROR_STYLE: ErrorStyle = ErrorStyle::Prometheus;
    const SHARES_TEXT: bool = true;
    const NESTS_ELSE_IF: bool = false;
    const ELSE_BREAKS_OUTER_LOOP: bool = false;
    const NAN_IS_GREATER: bool = true;
    const JS_ESCAPES_DELETE: bool = false;

    fn find_function(name: &str) -> Option<&'static Function> {
        functions::find(name)
    }

    fn find_method(receiver: &Value<'_>, name: &str) -> Option<&'static Function> {
        data::find_method(receiver, name).or_else(|| functions::find_time_method(receiver, name))
    }

    fn compile_regex(pattern: &str) -> Result<Regex, String> {
        compile_search(pattern).map_err(|error| error.to_string())
    }

    fn call<'a>(
        env: &Env<'a>,
        name: &str,
        function: NativeFunction<Self>,
        mut args: FunctionArgs<'a>,
    ) -> FunctionResult<'a> {
        if matches!(name, "print" | "printf" | "println" | "html" | "js" | "urlquery") {
            for argument in args.0.iter_mut().filter(|argument| data::has_pairs(argument)) {
                *argument = env.text_result(data::to_bytes(env, argument)?)?;
            }
        }
        match (env.context.escaping, name) {
            (Escaping::Slack | Escaping::Markdown, _) => provenance::call(env, name, function, args),
            (Escaping::Html, "html") => Ok(match function(env, args)? {
                Value::Text(text) => Value::Html(text),
                other => other,
            }),
            (Escaping::Html, "urlquery" | "safeUrl") => {
                let url = function(env, args)?;
                env.context.shadows.insert(&url, url.bytes());
                Ok(url)
            }
            _ => function(env, args),
        }
    }

    fn format_action(env: &Env<'_>, value: &Value<'_>, output: &str) -> Option<Result<String, String>> {
        Some(format_action(env, value, output))
    }
}

/// Returns the escaped text of `value`, which is written after `output`.
fn format_action(env: &Env<'_>, value: &Value<'_>, output: &str) -> Result<String, String> {
    let RenderContext { shadows, escaping, escaper, .. } = env.context;
    let bytes = data::to_bytes(env, value)?;
    let mut escaper = escaper.borrow_mut();
    escaper.advance(output);
    Ok(match (escaping, value) {
        // Like Go's `html/template`, write nothing for a missing value, and escape string constants too.
        (Escaping::Html, Value::Missing | Value::Nil) => escaper.escape(""),
        (Escaping::Html, Value::Html(_)) => escaper.escape_as(&to_str_lossy(&bytes), ContentType::Html),
        (Escaping::Html, _) if shadows.contains(value) => {
            escaper.escape_as(&to_str_lossy(&bytes), ContentType::Url)
        }
        (Escaping::None | Escaping::Html, _) => escaper.escape(&to_str_lossy(&bytes)),
        (Escaping::Slack | Escaping::Markdown, _) => match shadows.get(value) {
            Some(shadow) => escaper.escape_segments(provenance::segments(&bytes, &shadow)),
            None => escaper.escape(&to_str_lossy(&bytes)),
        },
    })
}
