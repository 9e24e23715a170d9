//! The markup languages of messages: their escaping, links and truncation.

use crate::context::{MessageLine, MessageLink};
use crate::template::Escaping;
use crate::text::{truncate, truncate_message};

/// The markup of a message text.
#[derive(Clone, Copy)]
pub(super) enum Markup {
    Plain,
    /// Plain text in which the service recognizes some tags, such as `<a>`.
    PlainWithTags,
    Markdown,
    /// Telegram's Markdown, in which these characters need a backslash.
    StrictMarkdown(&'static str),
    /// A few inline tags. Line breaks are kept.
    Html,
}

impl Markup {
    /// Returns the escaping for templates. It adds no backslashes, because templates that were written for
    /// Alertmanager do that themselves.
    pub(super) fn escaping(self) -> Escaping {
        match self {
            Self::Plain => Escaping::None,
            Self::PlainWithTags | Self::Markdown | Self::StrictMarkdown(_) => Escaping::Markdown,
            Self::Html => Escaping::Html,
        }
    }

    pub(super) fn format_line(self, line: &MessageLine) -> String {
        line.format(|text| self.escape(text), |link| self.format_link(link))
    }

    /// Cuts the output of a template to about `max_bytes`.
    pub(super) fn truncate(self, text: &str, max_bytes: usize) -> String {
        match self {
            Self::Plain | Self::PlainWithTags | Self::StrictMarkdown(_) => truncate(text, max_bytes),
            Self::Markdown => truncate_message(text, max_bytes),
            Self::Html => truncate_html(text, max_bytes),
        }
    }

    fn escape(self, text: &str) -> String {
        let Self::StrictMarkdown(special) = self else { return self.escaping().escape(text) };

        let mut escaped = String::with_capacity(text.len());
        for character in text.chars() {
            if special.contains(character) {
                escaped.push('\\');
            }
            escaped.push(character);
        }
        escaped
    }

    fn format_link(self, link: &MessageLink) -> String {
        let MessageLink { label, url } = link;
        match self {
            Self::Plain | Self::PlainWithTags => format!("{label}: {url}"),
            Self::Markdown | Self::StrictMarkdown(_) => format!("[{label}]({url})"),
            Self::Html => format!("<a href=\"{}\">{label}</a>", url.replace('&', "&amp;")),
        }
    }
}

/// Cuts `html` outside of tags and entities, and then closes the open elements.
fn truncate_html(html: &str, max_bytes: usize) -> String {
    if html.len() <= max_bytes {
        return html.to_owned();
    }

    let mut kept = &html[..html.floor_char_boundary(max_bytes)];
    for (opening, closing) in [('<', '>'), ('&', ';')] {
        if let Some(start) = kept.rfind(opening)
            && !kept[start..].contains(closing)
        {
            kept = &kept[..start];
        }
    }

    let mut open_elements: Vec<&str> = Vec::new();
    for tag in kept.split('<').skip(1) {
        if tag.starts_with('/') {
            open_elements.pop();
        } else {
            open_elements.extend(tag.split([' ', '\n', '>']).next());
        }
    }
    let closing_tags: Vec<String> = open_elements.iter().rev().map(|name| format!("</{name}>")).collect();
    format!("{kept}…{}", closing_tags.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_html_is_well_formed() {
        let html = "<b>a</b><a href=\"b\"><i>c&amp;d</i></a>";
        for (max_bytes, expected) in [
            (4, "<b>a…</b>"),
            (12, "<b>a</b>…"),
            (27, "<b>a</b><a href=\"b\"><i>c…</i></a>"),
            (html.len(), html),
        ] {
            assert_eq!(truncate_html(html, max_bytes), expected);
        }
    }
}
