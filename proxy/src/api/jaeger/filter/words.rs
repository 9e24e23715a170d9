//! Builds the regular expressions for text search in filters.
//!
//! A word is a run of Unicode letters, marks and digits. Any other character separates words. Matching is
//! case-insensitive.

use tricord_model::compile_anchored;
use tricord_proxy_engine::Error;

use super::error::wrong;

/// A character that is part of a word.
const WORD: &str = r"[\p{L}\p{M}\p{N}]";
const BETWEEN: &str = r"[^\p{L}\p{M}\p{N}]";
/// Maximum word length, in UTF-16 code units.
const MAX_UNITS: usize = 255;

/// Returns a regex that matches an entire string if it contains `words` consecutively.
///
/// # Errors
/// [`Error::BadData`] if an element of `words` is not a single word or is too long.
pub(super) fn phrase<'a>(words: impl Iterator<Item = &'a str>) -> Result<String, Error> {
    let is_word = compile_anchored(&format!("{WORD}+")).map_err(|error| wrong(error.message))?;
    let mut phrase = String::new();
    for word in words {
        if !is_word.is_match(word) || word.encode_utf16().count() > MAX_UNITS {
            let why = format!("{word:?} is no single word of letters and digits, of {MAX_UNITS} at most");
            return Err(wrong(why));
        }
        if !phrase.is_empty() {
            phrase.push_str(BETWEEN);
            phrase.push('+');
        }
        phrase.push_str(word);
    }
    Ok(format!("(?s:.*{BETWEEN})?(?i:{phrase})(?s:{BETWEEN}.*)?"))
}

/// Returns a regex that matches `text` literally.
pub(super) fn literally(text: &str) -> String {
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
    fn a_text_is_matched_as_it_is() {
        let texts = ["a.b|c", r"\d+", "(x)[y]{2}^$*?", "a-b_c/d:e~f#g", "one\ntwo", "é <&> \"'`%@!=,;"];
        let pattern = texts.map(literally).join("|");
        let pattern = compile_anchored(&pattern).unwrap();
        assert!(texts.iter().all(|text| pattern.is_match(text)));
        assert!(!["a.b", "c", "axb|c", "7"].iter().any(|text| pattern.is_match(text)));
    }

    #[test]
    fn words_stand_by_themselves() {
        let finds = |words: &[&str], text: &str| {
            compile_anchored(&phrase(words.iter().copied()).unwrap()).unwrap().is_match(text)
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
        for wrong in ["", "two words", "a.b", &"a".repeat(256)] {
            assert!(phrase([wrong].into_iter()).is_err(), "{wrong}");
        }
    }
}
