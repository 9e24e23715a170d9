//! Reduces a log line to phrases, which are pairs of consecutive words.
//!
//! Phrases identify a log statement in any format, without clustering lines into patterns. Variable parts
//! that consist of words produce phrases too, but those phrases neither appear in every request nor repeat
//! in the requests of one incident.

use tricord_model::text::quote;

/// Only the first words of a line are used, because payloads usually follow the message.
const MAX_WORDS: usize = 16;
/// Only this many tokens are inspected, so that a long line without words is cheap.
const MAX_TOKENS: usize = 200;

/// Returns whether a token is a word, as opposed to a number, an ID or a part of a UUID.
fn is_word(token: &str) -> bool {
    let is_hex_group = token.len() <= 4 && token.bytes().all(|byte| matches!(byte, b'a'..=b'f'));
    token.len() > 1 && !is_hex_group && token.chars().all(|c| c.is_alphabetic() || c == '_')
}

/// Returns the phrases of `line`, in order.
pub(super) fn phrases(line: &str) -> impl Iterator<Item = [&str; 2]> {
    let tokens = line.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|token| !token.is_empty());
    let words = tokens.take(MAX_TOKENS).filter(|token| is_word(token)).take(MAX_WORDS);
    words.clone().zip(words.skip(1)).map(|(first, second)| [first, second])
}

/// Returns LogQL line filters for a phrase of `example`. They match the words together if only punctuation
/// separates them there, because the same words often occur apart in other lines.
pub(super) fn phrase_filter(example: &str, [first, second]: [&str; 2]) -> String {
    let together = example.match_indices(first).find_map(|(start, _)| {
        let rest =
            example[start + first.len()..].trim_start_matches(|c: char| !c.is_alphanumeric() && c != '_');
        rest.strip_prefix(second).map(|after| &example[start..example.len() - after.len()])
    });
    match together {
        Some(text) => format!("|= {}", quote(text)),
        None => format!("|= {} |= {}", quote(first), quote(second)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_matches_adjacent_words_together() {
        assert_eq!(phrase_filter("[Get Route][Get Failed]", ["Get", "Failed"]), r#"|= "Get Failed""#);
        assert_eq!(phrase_filter(r#"{"msg":"no"}"#, ["msg", "no"]), r#"|= "msg\":\"no""#);
        assert_eq!(phrase_filter("attempt 12 failed", ["attempt", "failed"]), r#"|= "attempt" |= "failed""#);
    }

    #[test]
    fn numbers_and_ids_are_skipped() {
        let line = r#"2026-01-02T03:04:05Z {"msg":"no stock_level","order":"a1b2-face-77","größe":3}"#;
        let expected = [["msg", "no"], ["no", "stock_level"], ["stock_level", "order"], ["order", "größe"]];
        assert_eq!(phrases(line).collect::<Vec<_>>(), expected);
    }
}
