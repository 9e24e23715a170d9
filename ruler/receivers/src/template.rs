//! Notification templates: Alertmanager's dialect of the engine in `tricord-template`.
//!
//! Functions and comparisons see alert text unchanged. The text is escaped once, when an action writes it, for
//! the destination and for the position in the output, such as a link target or an HTML attribute. The
//! template's own markup is not escaped; [`provenance`] explains how it is recognized in computed strings.

mod chat;
mod data;
mod dialect;
mod escape;
mod functions;
mod html;
mod json;
mod local_zone;
mod provenance;
mod url;

#[cfg(test)]
mod tests;

use std::cell::OnceCell;

use jiff::{Timestamp, ZonedDateTime};
use tricord_template::value::Value;
use tricord_template::{ParsedTemplate, TemplateSet, execute_with};

use self::dialect::{AlertmanagerDialect, RenderContext};
pub use self::escape::Escaping;
use self::local_zone::LOCAL_ZONE;
use crate::error::ConfigError;
use crate::notification::Notification;

/// The names and contents of the built-in template files.
const DEFAULT_FILES: [(&str, &str); 2] = [
    ("default.tmpl", include_str!("template/default.tmpl")),
    ("email.tmpl", include_str!("template/email.tmpl")),
];

/// The named templates of one configuration: the defaults and those in the operator's files.
#[derive(Debug)]
pub struct Templates {
    named: TemplateSet<AlertmanagerDialect>,
}

impl Templates {
    /// Parses template files, given as names and contents. A definition replaces the default or the definition
    /// in an earlier file with the same name.
    ///
    /// # Errors
    /// If a file has a syntax error or calls a function that does not exist.
    pub fn new(files: &[(String, String)]) -> Result<Self, ConfigError> {
        // As in Alertmanager, the text outside `define` is a template with the file's base name.
        let files = files.iter().map(|(path, text)| (path.rsplit('/').next().unwrap_or(path), text.as_str()));
        let sources = DEFAULT_FILES.into_iter().chain(files).map(|(name, text)| parse(name, text));
        Ok(Self { named: TemplateSet::new(sources.collect::<Result<_, _>>().map_err(ConfigError)?) })
    }

    /// Checks the template in a field of a receiver.
    ///
    /// # Errors
    /// If `text` has a syntax error, or calls a function or a named template that does not exist.
    pub(crate) fn check(&self, text: &str) -> Result<(), String> {
        match self.named.find_undefined(&parse("", text)?) {
            Some(name) => Err(format!("template {name:?} is not defined; add its file to `templates`")),
            None => Ok(()),
        }
    }

    /// Returns a renderer for the fields of one notification.
    #[must_use]
    pub(crate) fn renderer<'a>(&'a self, notification: &'a Notification) -> TemplateRenderer<'a> {
        let now = Timestamp::now().to_zoned_datetime(LOCAL_ZONE.clone());
        TemplateRenderer { templates: self, notification, data: OnceCell::new(), now }
    }
}

/// Renders templates for one notification, whose alerts it converts to template values only once.
#[derive(Debug)]
pub(crate) struct TemplateRenderer<'a> {
    templates: &'a Templates,
    notification: &'a Notification,
    data: OnceCell<Value<'static>>,
    /// The current time in the local zone.
    now: ZonedDateTime,
}

impl TemplateRenderer<'_> {
    /// Renders `text`, and escapes everything that comes from the notification.
    ///
    /// # Errors
    /// If `text` is invalid, a function fails, a value has the wrong type or a limit is exceeded.
    pub(crate) fn render(&self, text: &str, escaping: Escaping) -> Result<String, String> {
        if !text.contains("{{") {
            return Ok(text.to_owned());
        }
        let program = parse("", text)?;
        let data = self.data.get_or_init(|| data::from_notification(self.notification));
        let context = RenderContext::new(escaping, self.now.clone());
        let mut output = String::new();
        execute_with(Some(&self.templates.named), &program, &context, data, &mut output)
            .map_err(|error| error.to_string())?;
        Ok(output)
    }
}

fn parse(name: &str, text: &str) -> Result<ParsedTemplate<AlertmanagerDialect>, String> {
    tricord_template::parse(name, text).map_err(|error| error.to_string())
}
