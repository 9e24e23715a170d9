//! Text search in filters, as expressions that find words.
//!
//! Words are runs of letters, marks and digits; whatever stands between them only parts them. Case does not count.

use tricord_model::compile_anchored;
use tricord_proxy_engine::Error;

use super::error::wrong;

/// What words are made of, and what parts them.
const WORD: &str = r"[\p{L}\p{M}\p{N}]";
const BETWEEN: &str = r"[^\p{L}\p{M}\p{N}]";
/// The longest word, in units of UTF-16.
const MAX_UNITS: usize = 255;

/// An expression that matches a whole text which has these words one behind the other.
///
/// # Errors
/// [`Error::BadData`] where one of them is no word.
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

/// An expression that matches a text alone.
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
