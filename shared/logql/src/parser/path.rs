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
enum PathToken<'t> {
    Dot,
    Open,
    Close,
    Quoted(String),
    Index(&'t str),
    Field(&'t str),
    End,
}

/// Returns the first token of `text` and the remaining input. An unknown character ends the path.
fn next_token(text: &str) -> Result<(PathToken<'_>, &str), String> {
    let text = text.trim_start();
    let Some(first) = text.chars().next() else { return Ok((PathToken::End, text)) };
    let take_while =
        |predicate: fn(char) -> bool| text.split_at(text.find(|c| !predicate(c)).unwrap_or(text.len()));
    Ok(match first {
        '.' => (PathToken::Dot, &text[1..]),
        '[' => (PathToken::Open, &text[1..]),
        ']' => (PathToken::Close, &text[1..]),
        '"' => {
            let (value, len) = literal::scan_quoted_string(text, '"')?;
            (PathToken::Quoted(value), &text[len..])
        }
        '0'..='9' => {
            let (digits, rest) = take_while(|c| c.is_ascii_digit());
            (PathToken::Index(digits), rest)
        }
        c if c == '_' || c.is_ascii_alphabetic() => {
            let (name, rest) = take_while(|c| c == '_' || c.is_ascii_alphanumeric());
            (PathToken::Field(name), rest)
        }
        _ => (PathToken::End, ""),
    })
}

fn unexpected_token(token: &PathToken<'_>, field_token_name: &str, expected: &str) -> String {
    let token = match token {
        PathToken::Dot => "DOT",
        PathToken::Open => "LSB",
        PathToken::Close => "RSB",
        PathToken::Quoted(_) => "STRING",
        PathToken::Index(_) => "INDEX",
        PathToken::Field(_) => field_token_name,
        PathToken::End => "$end",
    };
    let expecting = if expected.is_empty() { "" } else { ", expecting " };
    format!("syntax error: unexpected {token}{expecting}{expected}")
}

/// Fails unless a name is followed by whitespace, a character in `allowed` or the end of the input.
fn check_name_end(rest: &str, allowed: &str) -> Result<(), String> {
    match rest.chars().next() {
        Some(c) if !c.is_whitespace() && !allowed.contains(c) => Err(format!("unexpected char {c}")),
        _ => Ok(()),
    }
}

/// Parses the path of a `json` extraction. The result has at least one step.
pub(crate) fn parse_json_path(path: &str) -> Result<Vec<PathStep>, String> {
    parse_steps(path).map_err(|error| format!("cannot parse expression [{path}]: {error}"))
}

fn parse_steps(path: &str) -> Result<Vec<PathStep>, String> {
    let (mut steps, mut rest) = (Vec::new(), path);
    loop {
        let (token, after) = next_token(rest)?;
        rest = match token {
            PathToken::Open => {
                let (key, after) = next_token(after)?;
                steps.push(match key {
                    PathToken::Quoted(key) => PathStep::Key(key),
                    PathToken::Index(digits) => {
                        PathStep::Index(digits.parse().map_err(|_| format!("index {digits} is too large"))?)
                    }
                    other => return Err(unexpected_token(&other, "FIELD", "STRING or INDEX")),
                });
                let (close, after) = next_token(after)?;
                if close != PathToken::Close {
                    return Err(unexpected_token(&close, "FIELD", "RSB"));
                }
                after
            }
            PathToken::Field(name) if steps.is_empty() => {
                check_name_end(after, ".[]")?;
                steps.push(PathStep::Key(name.to_owned()));
                after
            }
            PathToken::Dot if !steps.is_empty() => {
                let (field, after) = next_token(after)?;
                let PathToken::Field(name) = field else {
                    return Err(unexpected_token(&field, "FIELD", "FIELD"));
                };
                check_name_end(after, ".[]")?;
                steps.push(PathStep::Key(name.to_owned()));
                after
            }
            PathToken::End if !steps.is_empty() => return Ok(steps),
            token => {
                let expected = if steps.is_empty() { "LSB or FIELD" } else { "" };
                return Err(unexpected_token(&token, "FIELD", expected));
            }
        };
    }
}

/// Parses the key of a `logfmt` extraction: an identifier or a quoted string.
pub(crate) fn parse_logfmt_key(key: &str) -> Result<String, String> {
    parse_key(key).map_err(|error| format!("cannot parse expression [{key}]: {error}"))
}

fn parse_key(key: &str) -> Result<String, String> {
    let (token, rest) = next_token(key)?;
    let name = match token {
        PathToken::Field(name) => {
            check_name_end(rest, "")?;
            name.to_owned()
        }
        PathToken::Quoted(text) => text,
        // For logfmt keys, any other token is treated as the end of the input.
        _ => return Err(unexpected_token(&PathToken::End, "KEY", "STRING or KEY")),
    };
    match next_token(rest)?.0 {
        token @ (PathToken::Field(_) | PathToken::Quoted(_)) => Err(unexpected_token(&token, "KEY", "")),
        _ => Ok(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_fields_quoted_keys_and_indexes() {
        let format_path = |path: &str| {
            let format_step = |step: PathStep| match step {
                PathStep::Key(key) => key,
                PathStep::Index(index) => format!("#{index}"),
            };
            parse_json_path(path).unwrap().into_iter().map(format_step).collect::<Vec<_>>().join("|")
        };
        assert_eq!(format_path(r#"a.b_1["c d"][ 0 ]"#), "a|b_1|c d|#0");
        assert_eq!(format_path(r#" [ "\x41\"" ] . b"#), "A\"|b");
        let long = format!("a[{}]", "9".repeat(30));
        for text in ["", "a..b", "a.", "a-b", "a[-1]", "a[", "a[\"b]", "ünï", "a.*", "a[0]b", "9a", &long] {
            assert!(parse_json_path(text).is_err(), "{text}");
        }
    }

    #[test]
    fn parses_plain_and_quoted_logfmt_keys() {
        assert_eq!(parse_logfmt_key("status").unwrap(), "status");
        assert_eq!(parse_logfmt_key(r#""http.status""#).unwrap(), "http.status");
        for text in ["", "a.b", "a b", "ünï", "\"a\" \"b\"", "\"a"] {
            assert!(parse_logfmt_key(text).is_err(), "{text}");
        }
    }
}
