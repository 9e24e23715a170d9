//! Parses stream labels of the form `{a="b", c="d"}`, with values quoted as in Go.

use std::borrow::Cow;

use tricord_model::text::parse_escape;

use super::super::fields::MAX_FIELDS;

/// Fails if a stream with `count` labels cannot accept another. Tenant limits are usually far lower, but they
/// apply only after all labels are in memory.
pub(super) fn check_count(count: usize) -> Result<(), String> {
    if count < MAX_FIELDS { Ok(()) } else { Err(format!("a stream has more than {MAX_FIELDS} labels")) }
}

/// Parses a label string and returns the labels in input order.
///
/// # Errors
/// A human-readable rejection reason.
pub(super) fn parse(text: &str) -> Result<Vec<(&str, Cow<'_, str>)>, String> {
    let syntax_error = |rest: &str| {
        let offset = text.len() - rest.len();
        Err(format!(
            "invalid labels {:?}: syntax error at byte {offset}; expected {{name=\"value\"}}",
            super::super::truncate_for_message(text)
        ))
    };

    let trimmed = text.trim();
    let Some(mut rest) = trimmed.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) else {
        return syntax_error(text);
    };

    let mut pairs = Vec::new();
    loop {
        rest = rest.trim_start();
        if rest.is_empty() {
            return Ok(pairs);
        }

        let Some((name, value)) = rest.split_once('=') else { return syntax_error(rest) };
        let Some((value, after_value)) = split_quoted(value.trim_start()) else { return syntax_error(value) };
        check_count(pairs.len())?;
        pairs.push((name.trim_end(), value));

        rest = after_value.trim_start();
        match rest.strip_prefix(',') {
            Some(more) => rest = more,
            None if rest.is_empty() => {}
            None => return syntax_error(rest),
        }
    }
}

/// Parses a quoted value and returns it with the remaining input.
fn split_quoted(text: &str) -> Option<(Cow<'_, str>, &str)> {
    if let Some(raw) = text.strip_prefix('`') {
        return raw.split_once('`').map(|(value, rest)| (Cow::Borrowed(value), rest));
    }

    let inside = text.strip_prefix('"')?;
    let end = inside.find(['"', '\\'])?;
    if inside.as_bytes()[end] == b'"' {
        return Some((Cow::Borrowed(&inside[..end]), &inside[end + 1..]));
    }

    let mut out = Vec::from(&inside.as_bytes()[..end]);
    let mut rest = &inside[end..];
    loop {
        let c = rest.chars().next()?;
        rest = &rest[c.len_utf8()..];
        match c {
            '"' => return Some((Cow::Owned(String::from_utf8_lossy(&out).into_owned()), rest)),
            '\\' => rest = push_escape(rest, &mut out)?,
            c => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
}

/// Decodes the escape sequence that follows a backslash, appends it to `out` and returns the remaining input.
fn push_escape<'a>(text: &'a str, out: &mut Vec<u8>) -> Option<&'a str> {
    let kind = text.bytes().next()?;
    let rest = text.get(1..)?;
    let (digits, radix, digit_text) = match kind {
        b'x' => (2, 16, rest),
        b'u' => (4, 16, rest),
        b'U' => (8, 16, rest),
        b'0'..=b'7' => (3, 8, text),
        _ => {
            // Unlike Go, accept an escaped single quote between double quotes.
            let quote = if kind == b'\'' { '\'' } else { '"' };
            let (value, _) = parse_escape(text, quote).ok()?;
            value.append_to(out);
            return Some(rest);
        }
    };

    let value = u32::from_str_radix(digit_text.get(..digits)?, radix).ok()?;
    if matches!(kind, b'u' | b'U') {
        let c = char::from_u32(value).unwrap_or(char::REPLACEMENT_CHARACTER);
        out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
    } else {
        out.push(u8::try_from(value).ok()?);
    }
    digit_text.get(digits..)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse_owned(text: &str) -> Option<Vec<(String, String)>> {
        Some(
            parse(text)
                .ok()?
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value.into_owned()))
                .collect(),
        )
    }

    #[test]
    fn parses_go_quoted_labels() {
        let check = |text: &str, expected: &[(&str, &str)]| {
            let expected = expected.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            assert_eq!(parse_owned(text), Some(expected.collect()), "{text}");
        };
        check("{}", &[]);
        check(r#"{a="b"}"#, &[("a", "b")]);
        check(r#" { a = "b" , c="}," , } "#, &[("a", "b"), ("c", "},")]);
        check(r#"{a="x\"\\\n\t\u00e9\xc3\xa9\101",b=`\n`}"#, &[("a", "x\"\\\n\tééA"), ("b", "\\n")]);
        check(r#"{a="x\ud83d",b="\xff"}"#, &[("a", "x\u{fffd}"), ("b", "\u{fffd}")]);
        assert_eq!(parse_owned(&format!("{{{}}}", "a=``,".repeat(MAX_FIELDS + 1))), None);
        for text in
            ["", "a=\"b\"", "{a=b}", "{a=\"b}", "{a=\"b\" c=\"d\"}", "{a=\"\\q\"}", "{a}", "{a=\"\\xé\"}"]
        {
            assert_eq!(parse_owned(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn quoted_values_round_trip(value in ".{0,20}", garbage in "[{}=\"\\\\a,x0`é]{0,20}") {
            let text = format!("{{a={value:?}}}").replace("\\u{", "\\u{");
            if !text.contains("\\u{") && !text.contains("\\0") {
                prop_assert_eq!(parse_owned(&text), Some(vec![("a".to_owned(), value)]));
            }
            let _ = parse(&garbage);
        }
    }
}
