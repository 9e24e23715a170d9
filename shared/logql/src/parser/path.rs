//! Parses `json` paths such as `a.b[0]["c d"]` and `logfmt` keys, with Loki's error messages. Both query
//! validation and pipelines use this module.

use super::literal;

/// One step of a JSON path: an object key or an array index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PathStep {
    Key(String),
    Index(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part<'t> {
    Dot,
    Open,
    Close,
    Text(String),
    Index(&'t str),
    Field(&'t str),
    End,
}

/// Returns the first token of `text` and the remaining input. An unknown character ends the path.
fn part(text: &str) -> Result<(Part<'_>, &str), String> {
    let text = text.trim_start();
    let Some(first) = text.chars().next() else { return Ok((Part::End, text)) };
    let word = |is_part: fn(char) -> bool| text.split_at(text.find(|c| !is_part(c)).unwrap_or(text.len()));
    Ok(match first {
        '.' => (Part::Dot, &text[1..]),
        '[' => (Part::Open, &text[1..]),
        ']' => (Part::Close, &text[1..]),
        '"' => {
            let (value, len) = literal::quoted(text, '"')?;
            (Part::Text(value), &text[len..])
        }
        '0'..='9' => {
            let (digits, rest) = word(|c| c.is_ascii_digit());
            (Part::Index(digits), rest)
        }
        c if c == '_' || c.is_ascii_alphabetic() => {
            let (name, rest) = word(|c| c == '_' || c.is_ascii_alphanumeric());
            (Part::Field(name), rest)
        }
        _ => (Part::End, ""),
    })
}

fn unexpected(found: &Part<'_>, field: &str, expected: &str) -> String {
    let found = match found {
        Part::Dot => "DOT",
        Part::Open => "LSB",
        Part::Close => "RSB",
        Part::Text(_) => "STRING",
        Part::Index(_) => "INDEX",
        Part::Field(_) => field,
        Part::End => "$end",
    };
    let expecting = if expected.is_empty() { "" } else { ", expecting " };
    format!("syntax error: unexpected {found}{expecting}{expected}")
}

/// Fails unless a name is followed by whitespace, a character in `allowed` or the end of the input.
fn ends_name(rest: &str, allowed: &str) -> Result<(), String> {
    match rest.chars().next() {
        Some(c) if !c.is_whitespace() && !allowed.contains(c) => Err(format!("unexpected char {c}")),
        _ => Ok(()),
    }
}

/// Parses the path of a `json` extraction. The result has at least one step.
pub(crate) fn json(path: &str) -> Result<Vec<PathStep>, String> {
    steps(path).map_err(|error| format!("cannot parse expression [{path}]: {error}"))
}

fn steps(path: &str) -> Result<Vec<PathStep>, String> {
    let (mut steps, mut rest) = (Vec::new(), path);
    loop {
        let (found, after) = part(rest)?;
        rest = match found {
            Part::Open => {
                let (key, after) = part(after)?;
                steps.push(match key {
                    Part::Text(key) => PathStep::Key(key),
                    Part::Index(digits) => {
                        PathStep::Index(digits.parse().map_err(|_| format!("index {digits} is too large"))?)
                    }
                    other => return Err(unexpected(&other, "FIELD", "STRING or INDEX")),
                });
                let (close, after) = part(after)?;
                if close != Part::Close {
                    return Err(unexpected(&close, "FIELD", "RSB"));
                }
                after
            }
            Part::Field(name) if steps.is_empty() => {
                ends_name(after, ".[]")?;
                steps.push(PathStep::Key(name.to_owned()));
                after
            }
            Part::Dot if !steps.is_empty() => {
                let (field, after) = part(after)?;
                let Part::Field(name) = field else { return Err(unexpected(&field, "FIELD", "FIELD")) };
                ends_name(after, ".[]")?;
                steps.push(PathStep::Key(name.to_owned()));
                after
            }
            Part::End if !steps.is_empty() => return Ok(steps),
            found => {
                let expected = if steps.is_empty() { "LSB or FIELD" } else { "" };
                return Err(unexpected(&found, "FIELD", expected));
            }
        };
    }
}

/// Parses the key of a `logfmt` extraction: an identifier or a quoted string.
pub(crate) fn logfmt(key: &str) -> Result<String, String> {
    name(key).map_err(|error| format!("cannot parse expression [{key}]: {error}"))
}

fn name(key: &str) -> Result<String, String> {
    let (found, rest) = part(key)?;
    let name = match found {
        Part::Field(name) => {
            ends_name(rest, "")?;
            name.to_owned()
        }
        Part::Text(text) => text,
        // For logfmt keys, any other token is treated as the end of the input.
        _ => return Err(unexpected(&Part::End, "KEY", "STRING or KEY")),
    };
    match part(rest)?.0 {
        found @ (Part::Field(_) | Part::Text(_)) => Err(unexpected(&found, "KEY", "")),
        _ => Ok(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_made_of_names_texts_and_places() {
        let shown = |path: &str| {
            let shown = |step: PathStep| match step {
                PathStep::Key(key) => key,
                PathStep::Index(index) => format!("#{index}"),
            };
            json(path).unwrap().into_iter().map(shown).collect::<Vec<_>>().join("|")
        };
        assert_eq!(shown(r#"a.b_1["c d"][ 0 ]"#), "a|b_1|c d|#0");
        assert_eq!(shown(r#" [ "\x41\"" ] . b"#), "A\"|b");
        let long = format!("a[{}]", "9".repeat(30));
        for text in ["", "a..b", "a.", "a-b", "a[-1]", "a[", "a[\"b]", "ünï", "a.*", "a[0]b", "9a", &long] {
            assert!(json(text).is_err(), "{text}");
        }
    }

    #[test]
    fn keys_are_names_or_any_text_in_quotes() {
        assert_eq!(logfmt("status").unwrap(), "status");
        assert_eq!(logfmt(r#""http.status""#).unwrap(), "http.status");
        for text in ["", "a.b", "a b", "ünï", "\"a\" \"b\"", "\"a"] {
            assert!(logfmt(text).is_err(), "{text}");
        }
    }
}
