//! Describes the exception or the message of a failure.

use crate::reader::FailureExample;

/// A longer message is shown with its start and its end, where libraries put the underlying error.
const MAX_MESSAGE_CHARS: usize = 140;

/// Removes the middle of a long message, between words.
pub fn shorten(message: &str) -> String {
    let chars: Vec<char> = message.chars().collect();
    if chars.len() <= MAX_MESSAGE_CHARS {
        return message.to_owned();
    }

    let start = String::from_iter(&chars[..MAX_MESSAGE_CHARS / 2]);
    let end = String::from_iter(&chars[chars.len() - MAX_MESSAGE_CHARS / 2..]);
    let start = start.rsplit_once(' ').map_or(start.as_str(), |(words, _)| words);
    let end = end.split_once(' ').map_or(end.as_str(), |(_, words)| words);
    format!("{start} … {end}")
}

/// Describes a failure, as in `KeyError: 'coupon' at checkout (orders.py:42)`. `failure` is its type or status.
pub(super) fn describe_example(failure: &str, example: &FailureExample) -> String {
    let kind = if failure.is_empty() { &example.exception } else { failure };
    let short_kind = if kind.contains(' ') { kind } else { kind.rsplit('.').next().unwrap_or_default() };

    let message = shorten(&example.message);
    let mut text = match message.as_str() {
        "" => short_kind.to_owned(),
        _ if message.contains(short_kind) => format!("\"{message}\""),
        _ => format!("{short_kind} \"{message}\""),
    };
    if !example.frame.is_empty() && !text.is_empty() {
        text.push_str(&format!(" at {}", example.frame));
    }
    text
}
