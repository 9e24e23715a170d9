//! Escaping for Slack, and for the Markdown of the other chat services.
//!
//! Alert text cannot create a link with a label, an image, a tag or a mention. Emphasis is not escaped, because
//! `_` and `*` are common in names and expressions, and these services have no common way to escape them.

use super::url;

/// Separates two characters that would be markup together, without being visible.
const ZERO_WIDTH_SPACE: char = '\u{200b}';

/// The position in Slack's `<target|label>` syntax for links and mentions.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SlackScanner {
    /// Text, or the label of a link.
    #[default]
    Text,
    /// Directly after `<`, where the first character selects a link or a kind of mention.
    TargetStart,
    Target,
}

impl SlackScanner {
    pub(super) fn scan(&mut self, character: char) {
        *self = match (*self, character) {
            (_, '<') => Self::TargetStart,
            (Self::Text, _) | (Self::TargetStart, ' ') | (_, '>' | '|' | '\n') => Self::Text,
            _ => Self::Target,
        };
    }

    pub(super) fn escape(self, text: &str) -> String {
        let mut escaped = String::with_capacity(text.len());
        if self == Self::TargetStart && text.trim_start().starts_with(['!', '@', '#']) {
            escaped.push(ZERO_WIDTH_SPACE);
        }
        let is_target = self != Self::Text;
        for (index, character) in text.char_indices() {
            match character {
                '&' => escaped.push_str("&amp;"),
                '<' => escaped.push_str("&lt;"),
                '>' => escaped.push_str("&gt;"),
                '|' if is_target => escaped.push_str("%7C"),
                '\n' if is_target => escaped.push_str("%0A"),
                // With `link_names`, Slack turns a word that starts with `@` into a mention.
                '@' if !is_target
                    && !text[..index].ends_with(|previous: char| previous.is_ascii_alphanumeric()) =>
                {
                    escaped.extend(['@', ZERO_WIDTH_SPACE])
                }
                _ => escaped.push(character),
            }
        }
        escaped
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum MarkdownPosition {
    #[default]
    Text,
    /// Directly after `<`.
    TagStart,
    /// Inside a tag or mention, such as `<font color="red">` or `<@all>`.
    Tag,
    /// After `](`, until a character ends the scheme of the URL.
    UrlStart,
    Url,
}

/// The position in Markdown.
#[derive(Default)]
pub(super) struct MarkdownScanner {
    position: MarkdownPosition,
    /// The last character.
    previous: char,
}

impl MarkdownScanner {
    pub(super) fn scan(&mut self, character: char) {
        use MarkdownPosition::{Tag, TagStart, Text, Url, UrlStart};
        self.position = match (self.position, character) {
            (_, '\n') | (UrlStart | Url, ')') | (Tag, '>') => Text,
            (UrlStart, ':' | '/' | '?' | '#') => Url,
            (position @ (UrlStart | Url | Tag), _) => position,
            (_, '<') => TagStart,
            (_, '(') if self.previous == ']' => UrlStart,
            (TagStart, _) if can_start_tag(character) => Tag,
            (Text | TagStart, _) => Text,
        };
        self.previous = character;
    }

    /// The services share no escape syntax, so a character that would be markup is replaced with its
    /// full-width form. Other occurrences are kept, so that `rate(errors[5m]) < 1` is unchanged.
    pub(super) fn escape(&self, text: &str) -> String {
        let mut escaped = String::with_capacity(text.len());
        match self.position {
            MarkdownPosition::UrlStart if !url::is_safe_start(text) || has_entity_in_scheme(text) => {
                return url::BLOCKED_URL.to_owned();
            }
            MarkdownPosition::UrlStart | MarkdownPosition::Url => return url::normalize(text),
            MarkdownPosition::TagStart if url::has_safe_scheme(text) => return url::normalize(text),
            MarkdownPosition::TagStart if text.starts_with(can_start_tag) => escaped.push(ZERO_WIDTH_SPACE),
            _ => {}
        }
        let mut previous = self.previous;
        for (index, character) in text.char_indices() {
            let rest = &text[index + character.len_utf8()..];
            // At the end of the text, assume that the template continues with markup.
            let is_markup = match character {
                '<' => !rest.starts_with(|next: char| next.is_ascii_digit() || matches!(next, ' ' | '=')),
                '>' | '"' | '\'' => self.position == MarkdownPosition::Tag,
                ']' => rest.trim_start_matches(' ').chars().next().is_none_or(|next| "([:".contains(next)),
                '(' | ':' => index == 0 && previous == ']',
                '[' => previous == '!',
                _ => false,
            };
            escaped.push(if is_markup { to_full_width(character) } else { character });
            if character == '@' && self.position != MarkdownPosition::Tag && is_group_mention(rest) {
                escaped.push(ZERO_WIDTH_SPACE);
            }
            previous = character;
        }
        escaped
    }
}

/// Returns whether `text`, which follows `@`, addresses all members of a chat.
fn is_group_mention(text: &str) -> bool {
    let starts_with =
        |name: &str| text.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name));
    ["all", "channel", "everyone", "here"].into_iter().any(starts_with)
}

fn can_start_tag(character: char) -> bool {
    character.is_ascii_alphabetic() || matches!(character, '@' | '/' | '!' | '?')
}

/// Returns whether a character reference, which Markdown decodes in a URL, could hide the scheme's colon.
fn has_entity_in_scheme(url: &str) -> bool {
    url.split([':', '/', '?']).next().is_some_and(|scheme| scheme.contains('&'))
}

/// Returns the full-width form of a printable ASCII character.
fn to_full_width(character: char) -> char {
    char::from_u32(u32::from(character) + 0xfee0).unwrap_or(char::REPLACEMENT_CHARACTER)
}
