//! Groups the error lines of a service by their message, without the IDs and numbers in it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tricord_engine::Error;
use tricord_model::text::quote;

use super::SystemReader;
use crate::log_fields::{LogFields, level_filter};
use crate::period::{NANOS_PER_MS, Period};
use crate::resource::ServiceId;

const MAX_SAMPLED_LINES: u32 = 300;
/// The most messages of a service that are compared with its history.
const MAX_MESSAGES: usize = 30;
/// The number of words that identify a message.
const MAX_WORDS: usize = 12;
const WORD_BYTES: std::ops::RangeInclusive<usize> = 2..=80;

/// The error lines that have the same words.
pub struct ErrorMessage {
    /// The LogQL query of the lines.
    pub query: String,
    /// The message of the newest line.
    pub example: String,
    /// The number of lines in the sample.
    count: usize,
}

/// Returns the message of a line, and line filters for its constant words.
fn identify_message(line: &str) -> (String, String) {
    let fields = LogFields::new(std::iter::empty(), line);
    let message = match [fields.first(&["message", "msg"]), fields.first(&["error", "err"])] {
        ["", _] => line.lines().next().unwrap_or_default().to_owned(),
        [message, ""] => message.to_owned(),
        parts => parts.join(": "),
    };

    let tokens =
        message.split(|character: char| !character.is_alphanumeric() && !"-_./@".contains(character));
    let is_constant = |word: &&str| {
        WORD_BYTES.contains(&word.len()) && !word.contains(char::is_numeric) && !is_date_name(word)
    };
    let words = tokens.filter(is_constant).filter(|word| line.contains(word)).take(MAX_WORDS);
    let filters = Vec::from_iter(words.map(|word| format!("|= {}", quote(word)))).join(" ");
    (message, filters)
}

/// Returns whether a word may be part of a timestamp, which would make every message new after midnight.
fn is_date_name(word: &str) -> bool {
    "Mon Tue Wed Thu Fri Sat Sun Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec AM PM"
        .split(' ')
        .any(|name| name == word)
}

impl SystemReader<'_> {
    /// Returns the messages of a service's newest error lines in the timeline, the most frequent first. It omits those that
    /// probably have fewer than `min_lines` lines.
    #[tricord_runtime::boxed_future]
    pub async fn sample_error_messages(
        &self,
        service: &ServiceId,
        min_lines: usize,
    ) -> Result<Vec<ErrorMessage>, Error> {
        let level = level_filter(true);
        let mut messages: BTreeMap<String, ErrorMessage> = BTreeMap::new();
        for selector in self.log_selectors(|other| other == service) {
            let errors = format!("{selector} {level}");
            for line in
                self.session.newest_line_texts(&errors, self.timeline.period(), MAX_SAMPLED_LINES).await?
            {
                let (example, filters) = identify_message(&line);
                let query = format!("{selector} {filters} {level}");
                messages.entry(query.clone()).or_insert(ErrorMessage { query, example, count: 0 }).count += 1;
            }
        }

        let mut messages = Vec::from_iter(messages.into_values());
        let is_truncated =
            messages.iter().map(|message| message.count).sum::<usize>() >= MAX_SAMPLED_LINES as usize;
        messages.retain(|message| message.count >= if is_truncated { 2 } else { min_lines });

        messages.sort_by_key(|message| Reverse(message.count));
        messages.truncate(MAX_MESSAGES);
        Ok(messages)
    }

    /// Returns whether a message has at least `count` lines in a period. It stops reading as soon as it has found them.
    pub async fn has_lines(&self, message: &ErrorMessage, period: Period, count: u32) -> Result<bool, Error> {
        Ok(self.session.newest_line_texts(&message.query, period, count).await?.len() >= count as usize)
    }

    /// Returns the end of each step that has lines of a message, and their number.
    pub async fn count_message(
        &self,
        message: &ErrorMessage,
        period: Period,
        step_ms: i64,
    ) -> Result<Vec<(i64, f64)>, Error> {
        let query = format!("sum(count_over_time({} [{step_ms}ms]))", message.query);
        let series = self.session.evaluate_logql_in_steps(&query, period, step_ms).await?;
        Ok(series
            .into_iter()
            .flat_map(|one| one.points)
            .map(|(time_ns, lines)| (time_ns / NANOS_PER_MS, lines))
            .collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_and_dates_do_not_distinguish_messages() {
        for line in [
            r#"{"level":"error","msg":"order 17 failed","err":"no stock","user":"a"}"#,
            r#"level=error msg="order abcd-4f2e failed: no stock""#,
            "[Sat Jan 02 10:00:00 2027] order 9 failed: no stock\n  at main",
        ] {
            assert_eq!(identify_message(line).1, r#"|= "order" |= "failed" |= "no" |= "stock""#);
        }
    }
}
