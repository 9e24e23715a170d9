//! Delivery errors, and the removal of secrets from the server replies that they quote.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use reqwest::Url;

use crate::notification::Notification;
use crate::text::{single_line, truncate};

const PLACEHOLDER: &str = "<secret>";
const MAX_REPLY_BYTES: usize = 300;
/// A word of this length is treated as a secret, unless it has neither digits nor capital letters.
const MIN_TOKEN_BYTES: usize = 20;
/// Shorter parts of a URL are not treated as secrets.
const MIN_URL_PART_BYTES: usize = 4;
/// Lowercase path segments up to this length, such as `send`, are not treated as secrets.
const MAX_PATH_WORD_BYTES: usize = 8;

/// An invalid or unsupported setting of a receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceiverError {
    /// The key and index of the integration, such as `webhook_configs` and `0`. Empty for the receiver itself.
    pub path: Vec<String>,
    /// The description. It starts with the name of the setting, if one is at fault.
    pub message: String,
}

/// An invalid endpoint or template file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

/// The failure of one delivery attempt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct DeliveryError {
    /// A description for the operator. It contains no secrets.
    pub message: String,
    /// Whether another attempt may succeed.
    pub is_retryable: bool,
    /// The time that the destination requires before the next attempt.
    pub retry_after: Option<Duration>,
}

impl DeliveryError {
    pub(crate) fn transient(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_retryable: true, retry_after: None }
    }

    pub(crate) fn permanent(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_retryable: false, retry_after: None }
    }

    pub(crate) fn timeout(timeout: Duration) -> Self {
        Self::transient(format!("timeout after {timeout:?}"))
    }
}

/// Removes the secrets of a request from the reply, because some servers echo what they reject.
#[derive(Clone, Default)]
pub(crate) struct ReplyScrubber {
    secrets: Vec<String>,
}

impl ReplyScrubber {
    /// Creates a scrubber for the acknowledgement tokens of `notifications`.
    pub(crate) fn new(notifications: &[Notification]) -> Self {
        let mut scrubber = Self::default();
        for page in notifications.iter().filter_map(|notification| notification.page.as_ref()) {
            if let Some((_, token)) = page.acknowledge_url.split_once("token=") {
                scrubber.add(token);
            }
        }
        scrubber
    }

    pub(crate) fn add(&mut self, secret: &str) {
        if !secret.is_empty() {
            self.secrets.push(secret.to_owned());
        }
    }

    /// Adds every part of `url` that may be a secret, with and without percent-encoding.
    pub(crate) fn add_url(&mut self, url: &Url) {
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (user, password) = (url.username(), url.password().unwrap_or_default());
        if !user.is_empty() || !password.is_empty() {
            self.add(&STANDARD.encode(format!("{}:{}", decode(user), decode(password))));
        }
        let is_word = |segment: &&str| {
            segment.len() <= MAX_PATH_WORD_BYTES && segment.bytes().all(|byte| byte.is_ascii_lowercase())
        };
        let segments = url.path().split('/').filter(|segment| !is_word(segment));
        let query = url.query().unwrap_or_default();
        let values = query.split('&').map(|pair| pair.split_once('=').map_or(pair, |(_, value)| value));
        for part in [url.path(), query, user, password].into_iter().chain(segments).chain(values) {
            if part.len() >= MIN_URL_PART_BYTES {
                self.add(part);
                self.add(&decode(part));
            }
        }
    }

    /// Returns the start of `reply` as one line, without the known secrets. Anything else that looks like a
    /// token is removed too, which covers secrets that the server shortened or encoded.
    pub(crate) fn scrub(&self, reply: &str) -> String {
        // Overlapping secrets are marked before any is replaced, so that no remainder is left.
        let mut is_hidden = vec![false; reply.len()];
        for (start, secret) in self.secrets.iter().flat_map(|secret| reply.match_indices(secret.as_str())) {
            is_hidden[start..start + secret.len()].fill(true);
        }
        let mut start = 0;
        for word in reply.as_bytes().split(|byte| !byte.is_ascii_alphanumeric() && !b"_-+/=%".contains(byte))
        {
            let is_mixed = word.iter().any(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase());
            if word.len() >= MIN_TOKEN_BYTES && is_mixed {
                is_hidden[start..start + word.len()].fill(true);
            }
            start += word.len() + 1;
        }
        let mut scrubbed = String::new();
        for (offset, character) in reply.char_indices() {
            if !is_hidden[offset] {
                scrubbed.push(character);
            } else if offset == 0 || !is_hidden[offset - 1] {
                scrubbed.push_str(PLACEHOLDER);
            }
        }
        truncate(&single_line(&scrubbed), MAX_REPLY_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_and_tokens_are_removed_and_the_reason_is_kept() {
        let mut scrubber = ReplyScrubber::default();
        scrubber.add_url(&Url::parse("https://ops:pa%24s@example.com/robot/send/T0k3n?key=a%2Bbcd").unwrap());
        for (reply, expected) in [
            ("send too fast\r\n", "send too fast"),
            ("posting_to_general_channel_denied", "posting_to_general_channel_denied"),
            ("no hook T0k3n", "no hook <secret>"),
            ("bad key a+bcd or a%2Bbcd", "bad key <secret> or <secret>"),
            ("pa$s, Basic b3BzOnBhJHM=", "<secret>, Basic <secret>"),
            ("错误 0123456789abcdefABCDEF 错误", "错误 <secret> 错误"),
        ] {
            assert_eq!(scrubber.scrub(reply), expected);
        }
        assert!(scrubber.scrub(&"word ".repeat(1_000)).len() <= MAX_REPLY_BYTES);
    }
}
