//! Renders the settings of a service for one notification, within the service's length limits.

use serde_json::Value;

use super::Credentials;
use super::markup::Markup;
use crate::notification::Notification;
use crate::render::{NotificationRenderer, built_in_title};
use crate::template::Escaping;
use crate::text::{largest_fitting, link_target, map_strings, single_line, truncate_chars};

/// The limit for a short field whose limit the service does not document.
pub(super) const MAX_FIELD_CHARS: usize = 1_024;
const MAX_NESTED_FIELD_BYTES: usize = 8_000;

/// The maximum length of a message text.
#[derive(Clone, Copy)]
pub(super) enum LengthLimit {
    Bytes(usize),
    /// Counted in UTF-16 code units, as the strictest services do.
    Chars(usize),
}

impl LengthLimit {
    fn allows(self, text: &str) -> bool {
        match self {
            Self::Bytes(max) => text.len() <= max,
            Self::Chars(max) => text.encode_utf16().count() <= max,
        }
    }

    fn max_bytes(self) -> usize {
        match self {
            Self::Bytes(max) => max,
            Self::Chars(max) => max * 3,
        }
    }
}

/// The input of a service's `build_requests`. Its methods take the name of a setting.
pub(super) struct MessageBuilder<'a> {
    pub(super) notification: &'a Notification,
    pub(super) renderer: NotificationRenderer<'a>,
    pub(super) values: &'a Value,
    pub(super) credentials: &'a Credentials,
}

impl<'a> MessageBuilder<'a> {
    /// Returns the value of a setting without rendering it.
    pub(super) fn value(&self, name: &str) -> &'a Value {
        let values = self.values;
        &values[name]
    }

    /// Like [`Self::value`], for a string.
    pub(super) fn raw(&self, name: &str) -> &'a str {
        self.value(name).as_str().unwrap_or_default()
    }

    pub(super) fn is_enabled(&self, name: &str) -> bool {
        self.value(name).as_bool().unwrap_or_default()
    }

    pub(super) fn credential(&self, name: &str) -> String {
        self.credentials.get(name).cloned().unwrap_or_default()
    }

    /// Renders a setting as plain text.
    pub(super) fn plain(&mut self, name: &str, max_chars: usize) -> String {
        let template = self.raw(name);
        let text = self.renderer.render(template, Escaping::None).unwrap_or_default();
        truncate_chars(text.trim(), max_chars)
    }

    /// Like [`Self::plain`], for a name or ID.
    pub(super) fn short(&mut self, name: &str) -> String {
        self.plain(name, MAX_FIELD_CHARS)
    }

    /// Renders a setting as Markdown, without the context.
    pub(super) fn markdown(&mut self, name: &str, max_bytes: usize) -> String {
        let template = self.raw(name);
        let text = self.renderer.render(template, Escaping::Markdown).unwrap_or_default();
        Markup::Markdown.truncate(text.trim(), max_bytes)
    }

    /// Renders a setting as one line, with the built-in title if its template fails.
    pub(super) fn title(&mut self, name: &str, escaping: Escaping, max_chars: usize) -> String {
        let template = self.raw(name);
        truncate_chars(&self.renderer.title(template, escaping, usize::MAX), max_chars)
    }

    /// Renders a setting, and returns the result if it is an HTTP URL.
    pub(super) fn url(&mut self, name: &str) -> Option<String> {
        let template = self.raw(name);
        link_target(&self.renderer.render(template, Escaping::None)?)
    }

    /// Renders every string in a list or map.
    pub(super) fn nested(&mut self, name: &str, escaping: Escaping) -> Value {
        let templates = self.value(name);
        map_strings(templates, &mut |template| {
            self.renderer.field(template, escaping, MAX_NESTED_FIELD_BYTES)
        })
    }

    /// Renders the main text, followed by the context. If that is too long, the text and the fields of the
    /// context are cut to a common length. Call it last, so that the context has any template error.
    pub(super) fn body(&mut self, name: &str, markup: Markup, limit: LengthLimit) -> String {
        let template = self.raw(name);
        let text = self.renderer.body(template, markup.escaping());
        let context = self.renderer.context();

        let compose = |max_bytes: usize| {
            let lines = context.shortened(max_bytes).lines();
            let lines: Vec<String> = lines.iter().map(|line| markup.format_line(line)).collect();
            let body = format!("{}\n\n{}", markup.truncate(text.trim(), max_bytes), lines.join("\n"));
            body.trim().to_owned()
        };
        compose(largest_fitting(limit.max_bytes(), |max_bytes| limit.allows(&compose(max_bytes))))
    }

    /// Returns `text`, or the built-in title if it is empty, for a field that the service requires.
    pub(super) fn non_empty(&self, text: String, escaping: Escaping, max_chars: usize) -> String {
        if !text.is_empty() {
            return text;
        }
        escaping.escape(&truncate_chars(&single_line(&built_in_title(self.notification)), max_chars))
    }
}
