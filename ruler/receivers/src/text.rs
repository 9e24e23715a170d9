//! Prepares the fields of a message: size limits, links and empty values.

use reqwest::Url;
use serde_json::Value;

const ELLIPSIS: &str = "…";
/// The length of the end of a chat message that is kept when the message is truncated.
const MAX_ENDING_BYTES: usize = 200;
const MAX_MENTION_BYTES: usize = 100;

/// Returns `text` with at most `max_bytes`. It is cut at a character boundary and ends with an ellipsis.
pub(crate) fn truncate(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    match max_bytes.checked_sub(ELLIPSIS.len()) {
        Some(room) => format!("{}{ELLIPSIS}", &text[..text.floor_char_boundary(room)]),
        None => String::new(),
    }
}

/// Like [`truncate`], for a limit in characters.
pub(crate) fn truncate_chars(text: &str, max_chars: usize) -> String {
    if text.chars().nth(max_chars).is_none() {
        return text.to_owned();
    }
    text.chars().take(max_chars.saturating_sub(1)).chain(ELLIPSIS.chars()).collect()
}

/// Like [`truncate`], for the text of a chat message. It keeps the end and the mentions, because they determine
/// who is notified, and a bot may reject a message without the keyword in its footer.
pub(crate) fn truncate_message(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }

    let ending_start = text.len() - MAX_ENDING_BYTES.min(max_bytes / 8);
    let mut ending = text[text.ceil_char_boundary(ending_start)..].to_owned();
    for mention in find_mentions(text) {
        if ending.len() + mention.len() < max_bytes / 2 {
            append_mention(&mut ending, mention);
        }
    }
    truncate(text, max_bytes - ending.len()) + &ending
}

/// Returns the mentions in escaped text, such as `<@U123>` and `<!channel>`.
pub(crate) fn find_mentions(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices('<').filter_map(move |(start, _)| {
        let rest = &text[start..];
        let is_mention = rest.starts_with("<@") || (rest.starts_with("<!") && !rest.starts_with("<!date"));
        let end = rest.bytes().take(MAX_MENTION_BYTES).position(|byte| byte == b'>')?;
        is_mention.then(|| &rest[..=end])
    })
}

/// Appends `mention` to `text`, unless `text` has it already.
pub(crate) fn append_mention(text: &mut String, mention: &str) {
    if !text.contains(mention) {
        text.push(' ');
        text.push_str(mention);
    }
}

/// Replaces each run of whitespace and control characters with one space, and trims the result.
pub(crate) fn single_line(text: &str) -> String {
    let words = text.split(|character: char| character.is_whitespace() || character.is_control());
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Returns the largest number up to `max` that `fits`, or 0 if there is none. If a number fits, all smaller
/// numbers must fit too.
pub(crate) fn largest_fitting(max: usize, fits: impl Fn(usize) -> bool) -> usize {
    if fits(max) {
        return max;
    }
    let (mut fitting, mut too_large) = (0, max);
    while too_large - fitting > 1 {
        let middle = fitting.midpoint(too_large);
        if fits(middle) { fitting = middle } else { too_large = middle }
    }
    fitting
}

/// Parses an `http` or `https` URL.
pub(crate) fn parse_http_url(text: &str) -> Option<Url> {
    Url::parse(text.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
}

/// Returns `text` as the target of a link if it is an `http` or `https` URL. The characters that could end a
/// link in Markdown, HTML or Slack's markup are percent-encoded.
pub(crate) fn link_target(text: &str) -> Option<String> {
    let mut target = String::new();
    for character in parse_http_url(text)?.as_str().chars() {
        if "()<>|\\\"'` ".contains(character) {
            target.push_str(&format!("%{:02X}", u32::from(character)));
        } else {
            target.push(character);
        }
    }
    Some(target)
}

/// Returns a JSON object without the fields that are null, an empty string or an empty list.
pub(crate) fn without_empty_fields(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| {
            !(value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty))
        });
    }
    object
}

/// Returns every string in `values`.
pub(crate) fn find_strings<'a>(values: impl IntoIterator<Item = &'a Value>) -> Vec<&'a String> {
    let mut strings = Vec::new();
    let mut pending: Vec<&Value> = values.into_iter().collect();
    while let Some(value) = pending.pop() {
        match value {
            Value::String(text) => strings.push(text),
            Value::Array(items) => pending.extend(items),
            Value::Object(fields) => pending.extend(fields.values()),
            _ => {}
        }
    }
    strings
}

/// Returns `value` with `map` applied to every string in it.
pub(crate) fn map_strings(value: &Value, map: &mut impl FnMut(&str) -> String) -> Value {
    match value {
        Value::String(text) => map(text).into(),
        Value::Array(items) => items.iter().map(|item| map_strings(item, map)).collect(),
        Value::Object(fields) => fields.iter().map(|(name, field)| (name, map_strings(field, map))).collect(),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_counts_bytes_and_keeps_characters_whole() {
        for (max_bytes, expected) in [(9, "磁盘满"), (8, "磁…"), (6, "磁…"), (5, "…"), (2, "")] {
            assert_eq!(truncate("磁盘满", max_bytes), expected);
        }
    }

    #[test]
    fn truncated_message_keeps_its_ending_and_mentions() {
        let filler = "磁盘 ".repeat(100);
        let text = format!("start {filler}<!here> <!date^1|x> <@U1> <@U1> {filler}keyword");

        let truncated = truncate_message(&text, 100);

        assert!(
            truncated.starts_with("start") && truncated.ends_with("keyword <!here> <@U1>"),
            "{truncated}"
        );
        assert!((0..120).all(|max_bytes| truncate_message(&text, max_bytes).len() <= max_bytes));
    }

    #[test]
    fn search_finds_the_largest_fitting_number() {
        for limit in 0..12 {
            assert_eq!(largest_fitting(10, |number| number <= limit), limit.min(10));
        }
        assert_eq!(largest_fitting(0, |_| false), 0);
    }

    #[test]
    fn only_http_urls_become_links_and_they_cannot_end_the_markup() {
        for (text, expected) in [
            ("https://example.com/a?b=c&d=e#f", Some("https://example.com/a?b=c&d=e#f")),
            (
                "http://example.com/a) [b](c|d><!here>",
                Some("http://example.com/a%29%20[b]%28c%7Cd%3E%3C!here%3E"),
            ),
            ("javascript:alert(1)", None),
            ("/ui/on-call", None),
        ] {
            assert_eq!(link_target(text).as_deref(), expected);
        }
    }
}
