//! Builds the regular expressions for text search in filters.
//!
//! A word is a run of Unicode letters, marks and digits. Any other character separates words. Matching is
//! case-insensitive.

use tricord_engine::Error;
use tricord_model::compile_anchored;

use super::error::invalid_filter;

/// A character that is part of a word.
const WORD_CHAR: &str = r"[\p{L}\p{M}\p{N}]";
const WORD_SEPARATOR: &str = r"[^\p{L}\p{M}\p{N}]";
/// Maximum word length, in UTF-16 code units.
const MAX_WORD_UTF16_UNITS: usize = 255;

/// Returns a regex that matches an entire string if it contains `words` consecutively.
///
/// # Errors
/// [`Error::BadData`] if an element of `words` is not a single word or is too long.
pub(super) fn phrase_regex<'a>(words: impl Iterator<Item = &'a str>) -> Result<String, Error> {
    let word_regex =
        compile_anchored(&format!("{WORD_CHAR}+")).map_err(|error| invalid_filter(error.message))?;
    let mut phrase = String::new();
    for word in words {
        if !word_regex.is_match(word) || word.encode_utf16().count() > MAX_WORD_UTF16_UNITS {
            let reason =
                format!("{word:?} is not a single word of at most {MAX_WORD_UTF16_UNITS} letters and digits");
            return Err(invalid_filter(reason));
        }
        if !phrase.is_empty() {
            phrase.push_str(WORD_SEPARATOR);
            phrase.push('+');
        }
        phrase.push_str(word);
    }
    Ok(format!("(?s:.*{WORD_SEPARATOR})?(?i:{phrase})(?s:{WORD_SEPARATOR}.*)?"))
}

/// Returns a regex that matches `text` literally.
pub(super) fn escape_regex(text: &str) -> String {
    let mut pattern = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_ascii_punctuation() && c != '_' {
            pattern.push('\\');
        }
        pattern.push(c);
    }
    pattern
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_strings_match_literally() {
        let texts = ["a.b|c", r"\d+", "(x)[y]{2}^$*?", "a-b_c/d:e~f#g", "one\ntwo", "é <&> \"'`%@!=,;"];
        let pattern = texts.map(escape_regex).join("|");
        let pattern = compile_anchored(&pattern).unwrap();
        assert!(texts.iter().all(|text| pattern.is_match(text)));
        assert!(!["a.b", "c", "axb|c", "7"].iter().any(|text| pattern.is_match(text)));
    }

    #[test]
    fn phrase_matches_whole_words_in_order() {
        let finds = |words: &[&str], text: &str| {
            compile_anchored(&phrase_regex(words.iter().copied()).unwrap()).unwrap().is_match(text)
        };
        for text in [
            "connection refused",
            "Connection  REFUSED by peer",
            "a\nconnection (refused)!",
            "ÉTÉ: connection-refused",
        ] {
            assert!(finds(&["connection", "refused"], text), "{text}");
        }
        for text in
            ["refused connection", "connections refused", "connection was refused", "xconnection refused", ""]
        {
            assert!(!finds(&["connection", "refused"], text), "{text}");
        }
        assert!(finds(&["été"], "un été chaud") && !finds(&["t"], "été"));
        for invalid in ["", "two words", "a.b", &"a".repeat(256)] {
            assert!(phrase_regex([invalid].into_iter()).is_err(), "{invalid}");
        }
    }
}
