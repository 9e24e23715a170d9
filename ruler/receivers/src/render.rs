//! Renders the templates of an integration, with built-in text in place of a template that fails.

use tricord_alert_routing::format_labels;

use crate::context::ContextBlock;
use crate::notification::Notification;
use crate::template::{Escaping, TemplateRenderer, Templates};
use crate::text::{single_line, truncate};

const MAX_OUTPUT_BYTES: usize = 2 << 20;
const MAX_ERROR_BYTES: usize = 300;
const MAX_BUILT_IN_ALERTS: usize = 20;
const MAX_BUILT_IN_LINE_BYTES: usize = 1_000;

/// Renders the templates for one notification, and remembers the first error.
pub(crate) struct NotificationRenderer<'a> {
    templates: TemplateRenderer<'a>,
    notification: &'a Notification,
    error: Option<String>,
}

impl<'a> NotificationRenderer<'a> {
    pub(crate) fn new(templates: &'a Templates, notification: &'a Notification) -> Self {
        Self { templates: templates.renderer(notification), notification, error: None }
    }

    /// Returns the output of `template`, or the error.
    pub(crate) fn try_render(&self, template: &str, escaping: Escaping) -> Result<String, String> {
        match self.templates.render(template, escaping) {
            // HTML cannot be truncated safely: an unclosed tag could hide the context.
            Ok(output) if output.len() > MAX_OUTPUT_BYTES && escaping == Escaping::Html => {
                Err(format!("the HTML has {} bytes, but the maximum is {MAX_OUTPUT_BYTES}", output.len()))
            }
            Ok(output) => Ok(truncate(&output, MAX_OUTPUT_BYTES)),
            Err(error) => Err(truncate(&single_line(&error), MAX_ERROR_BYTES)),
        }
    }

    /// Returns the output of `template`, or `None` if it fails.
    pub(crate) fn render(&mut self, template: &str, escaping: Escaping) -> Option<String> {
        self.try_render(template, escaping).map_err(|error| self.error.get_or_insert(error)).ok()
    }

    /// Returns at most `max_bytes` of the output of `template`, which is empty if it fails.
    pub(crate) fn field(&mut self, template: &str, escaping: Escaping, max_bytes: usize) -> String {
        truncate(&self.render(template, escaping).unwrap_or_default(), max_bytes)
    }

    /// Returns the output of `template` as one line, or the built-in title if it fails.
    pub(crate) fn title(&mut self, template: &str, escaping: Escaping, max_bytes: usize) -> String {
        let title = self.render(template, escaping);
        let title = title.unwrap_or_else(|| escaping.escape(&built_in_title(self.notification)));
        truncate(&single_line(&title), max_bytes)
    }

    /// Returns the output of `template`, or a list of the alerts if it fails.
    pub(crate) fn body(&mut self, template: &str, escaping: Escaping) -> String {
        self.render(template, escaping).unwrap_or_else(|| {
            let lines = built_in_lines(self.notification);
            let lines: Vec<_> = lines.iter().map(|line| escaping.escape(line)).collect();
            lines.join(if escaping == Escaping::Html { "<br>\n" } else { "\n" })
        })
    }

    /// Returns the block that follows the templated text. It includes the first template error so far.
    pub(crate) fn context(&self) -> ContextBlock {
        ContextBlock::new(self.notification, self.error.clone())
    }

    /// Logs the first template error, and returns the context.
    pub(crate) fn finish(self) -> ContextBlock {
        if let Some(error) = &self.error {
            let receiver = &self.notification.receiver;
            tracing::warn!(receiver, error, "notification template failed; sending built-in text");
        }
        self.context()
    }
}

/// Returns a title that needs no template.
pub(crate) fn built_in_title(notification: &Notification) -> String {
    let labels = match &notification.group_labels {
        labels if labels.is_empty() => format_labels(&notification.common_labels()),
        labels => format_labels(labels),
    };
    format!("{}: {labels}", notification.status().to_uppercase())
}

fn built_in_lines(notification: &Notification) -> Vec<String> {
    let mut lines = Vec::new();
    for alert in notification.alerts.iter().take(MAX_BUILT_IN_ALERTS) {
        let summary = ["summary", "description"].into_iter().find_map(|name| alert.annotations.get(name));
        let summary = summary.map_or("", String::as_str);
        let line = format!("{}: {} {summary}", alert.status(), format_labels(&alert.labels));
        lines.push(truncate(&single_line(&line), MAX_BUILT_IN_LINE_BYTES));
    }
    if notification.alerts.len() > lines.len() {
        lines.push(format!("and {} more", notification.alerts.len() - lines.len()));
    }
    lines
}
