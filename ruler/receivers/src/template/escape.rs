//! Selects the escaping for a destination, and follows the output to know where a value is written.

use std::borrow::Cow;

use super::chat::{MarkdownScanner, SlackScanner};
use super::html::{ContentType, HtmlScanner};

/// The markup language of a destination, in which alert text must have no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Escaping {
    /// Plain text, which is not escaped.
    None,
    /// HTML, for mail, Telegram and Pushover.
    Html,
    /// Slack's `mrkdwn`.
    Slack,
    /// The Markdown of the other chat services, with their tags and mentions.
    Markdown,
}

impl Escaping {
    /// Escapes `text` for a position outside of any tag or link.
    pub(crate) fn escape(self, text: &str) -> String {
        OutputEscaper::new(self).escape(text)
    }
}

/// A part of a computed string.
pub(super) struct TextSegment<'a> {
    pub(super) text: Cow<'a, str>,
    /// Whether the template's author wrote the text, so that it is not escaped.
    pub(super) is_markup: bool,
}

enum OutputScanner {
    None,
    Html(HtmlScanner),
    Slack(SlackScanner),
    Markdown(MarkdownScanner),
}

/// Escapes the values of one output. Each byte of the output is scanned once.
pub(super) struct OutputEscaper {
    scanner: OutputScanner,
    scanned_bytes: usize,
}

impl OutputEscaper {
    pub(super) fn new(escaping: Escaping) -> Self {
        let scanner = match escaping {
            Escaping::None => OutputScanner::None,
            Escaping::Html => OutputScanner::Html(HtmlScanner::default()),
            Escaping::Slack => OutputScanner::Slack(SlackScanner::default()),
            Escaping::Markdown => OutputScanner::Markdown(MarkdownScanner::default()),
        };
        Self { scanner, scanned_bytes: 0 }
    }

    /// Moves to the end of `output`, which is everything that was written so far.
    pub(super) fn advance(&mut self, output: &str) {
        self.scan(output.get(self.scanned_bytes..).unwrap_or_default());
    }

    fn scan(&mut self, text: &str) {
        self.scanned_bytes += text.len();
        match &mut self.scanner {
            OutputScanner::None => {}
            OutputScanner::Html(scanner) => text.chars().for_each(|character| scanner.scan(character)),
            OutputScanner::Slack(scanner) => text.chars().for_each(|character| scanner.scan(character)),
            OutputScanner::Markdown(scanner) => text.chars().for_each(|character| scanner.scan(character)),
        }
    }

    /// Escapes `text` for the current position.
    pub(super) fn escape(&self, text: &str) -> String {
        self.escape_as(text, ContentType::Text)
    }

    /// Like [`Self::escape`]. `content_type` only matters for HTML.
    pub(super) fn escape_as(&self, text: &str, content_type: ContentType) -> String {
        match &self.scanner {
            OutputScanner::None => text.to_owned(),
            OutputScanner::Html(scanner) => scanner.escape(text, content_type),
            OutputScanner::Slack(scanner) => scanner.escape(text),
            OutputScanner::Markdown(scanner) => scanner.escape(text),
        }
    }

    /// Escapes the segments that are not markup. The caller must append the result to the output.
    pub(super) fn escape_segments<'a>(&mut self, segments: impl Iterator<Item = TextSegment<'a>>) -> String {
        let mut escaped = String::new();
        for TextSegment { text, is_markup } in segments {
            let text = if is_markup { text } else { self.escape(&text).into() };
            self.scan(&text);
            escaped.push_str(&text);
        }
        escaped
    }
}
