//! Splits SQL text into tokens and statements. Unlike sqlparser's tokenizer, it borrows from the text and does
//! not allocate, which matters because it runs on the main runtime before a query is admitted.

/// An iterator over words, quoted strings and single punctuation characters. It skips whitespace and comments.
/// An unterminated string or comment is one token, so that the SQL parser reports it.
#[derive(Clone)]
pub(crate) struct Tokens<'a> {
    rest: &'a str,
}

pub(crate) fn tokens(text: &str) -> Tokens<'_> {
    Tokens { rest: text }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        loop {
            let text = self.rest.trim_start_matches(|c: char| c.is_ascii_whitespace());
            let (length, is_comment) = match text.as_bytes() {
                [] => return None,
                [b'-', b'-', ..] => (text.find('\n').unwrap_or(text.len()), true),
                [b'/', b'*', ..] => comment_length(text).map_or((text.len(), false), |length| (length, true)),
                [b'\'' | b'"', ..] => (quoted_length(text, false), false),
                [b'e' | b'E', b'\'', ..] => (1 + quoted_length(&text[1..], true), false),
                [b'$', ..] => (dollar_length(text), false),
                _ => (word_length(text).max(1), false),
            };
            let (token, rest) = text.split_at(length);
            self.rest = rest;
            if !is_comment {
                return Some(token);
            }
        }
    }
}

impl<'a> Tokens<'a> {
    /// Returns the text that has not been read yet.
    pub(crate) fn rest(&self) -> &'a str {
        self.rest
    }

    /// Skips the next token if it is `word` in any case, and returns whether it was.
    pub(crate) fn accept(&mut self, word: &str) -> bool {
        let mut ahead = self.clone();
        let is_match = ahead.next().is_some_and(|token| token.eq_ignore_ascii_case(word));
        if is_match {
            *self = ahead;
        }
        is_match
    }

    /// If the next token opens a parenthesis, skips past its end and returns the text inside.
    pub(crate) fn parenthesized(&mut self) -> Option<&'a str> {
        let inside = self.accept("(").then_some(self.rest)?;
        let mut depth = 1;
        while depth > 0 {
            match self.next()? {
                "(" => depth += 1,
                ")" => depth -= 1,
                _ => {}
            }
        }
        inside.get(..inside.len() - self.rest.len() - 1)
    }
}

fn word_length(text: &str) -> usize {
    text.find(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())
}

/// Returns the length of a block comment, which may be nested, or `None` if it is unterminated.
fn comment_length(text: &str) -> Option<usize> {
    let (mut depth, mut index) = (1, 2);
    while depth > 0 {
        match text.as_bytes().get(index..index + 2)? {
            b"/*" => (depth, index) = (depth + 1, index + 2),
            b"*/" => (depth, index) = (depth - 1, index + 2),
            _ => index += 1,
        }
    }
    Some(index)
}

fn quoted_length(text: &str, has_backslash_escapes: bool) -> usize {
    let (bytes, mut index) = (text.as_bytes(), 1);
    while let Some(byte) = bytes.get(index) {
        let is_quote = *byte == bytes[0];
        if is_quote && bytes.get(index + 1) != Some(byte) {
            return index + 1;
        }
        index += if is_quote || (has_backslash_escapes && *byte == b'\\') { 2 } else { 1 };
    }
    text.len()
}

/// Returns the length of a placeholder such as `$1` or a string such as `$tag$…$tag$`.
fn dollar_length(text: &str) -> usize {
    let word_end = 1 + word_length(&text[1..]);
    if !text[word_end..].starts_with('$') {
        return word_end;
    }
    let (delimiter, body) = text.split_at(word_end + 1);
    body.find(delimiter).map_or(text.len(), |length| length + 2 * delimiter.len())
}

/// Returns the statements in `text` that contain more than comments.
pub(crate) fn split_statements(text: &str) -> Vec<&str> {
    let (mut statements, mut start, mut cursor) = (Vec::new(), None, tokens(text));
    while let Some(token) = cursor.next() {
        let offset = text.len() - cursor.rest.len() - token.len();
        if token == ";" {
            statements.extend(start.take().map(|start| &text[start..offset]));
        } else if start.is_none() {
            start = Some(offset);
        }
    }
    statements.extend(start.map(|start| &text[start..]));
    statements
}

/// Returns the content of a quoted token, or any other token in lowercase.
pub(crate) fn unquote(token: &str) -> String {
    if let Some(escaped) = token.strip_prefix(['e', 'E']).filter(|rest| rest.starts_with('\'')) {
        let unescape = |part: &str| part.replace("\\t", "\t").replace("\\n", "\n").replace("\\'", "'");
        return unquote(escaped).split("\\\\").map(unescape).collect::<Vec<_>>().join("\\");
    }
    for quote in ["'", "\""] {
        if let Some(content) = token.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote)) {
            return content.replace(&quote.repeat(2), quote);
        }
    }
    token.to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_only_at_semicolons_outside_strings_and_comments() {
        let check = |text: &str, expected: &[&str]| assert_eq!(split_statements(text), expected, "{text}");
        check("a; b;;", &["a", "b"]);
        check("-- ping;\n /* a /* ; */ ; */", &[]);
        check(r#"'ä'';' "b;"; E'\';'; '\'; c"#, &[r#"'ä'';' "b;""#, r"E'\';'", r"'\'", "c"]);
        check("$a$ $$; $a$ $1; $$;$$", &["$a$ $$; $a$ $1", "$$;$$"]);
        check("a; /* b; c", &["a", "/* b; c"]);
        check("E'\\", &["E'\\"]);
    }
}
