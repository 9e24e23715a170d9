//! Decodes URL-encoded and multipart (`curl -F`) form bodies into name-value pairs.
//!
//! The multipart parser is hand-written because `multer` returns the same error for a truncated body and for
//! a part without the empty line after its headers, and clients get a different message for each.

use axum::http::{HeaderMap, header};

use super::params::decode_pairs;

/// The encoding of a form body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// `a=b&c=d`
    Pairs,
    /// `multipart/form-data` with this boundary.
    Parts(String),
}

impl Form {
    /// Returns the encoding that `Content-Type` specifies, or `None` if the body is not a form.
    ///
    /// # Errors
    /// An error message if a multipart content type has no boundary.
    pub(super) fn of(headers: &HeaderMap) -> Result<Option<Self>, String> {
        let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
        let (kind, attributes) = kind.split_once(';').unwrap_or((kind, ""));
        match kind.trim().to_ascii_lowercase().as_str() {
            "application/x-www-form-urlencoded" => Ok(Some(Self::Pairs)),
            "multipart/form-data" => match attribute(attributes, "boundary") {
                Some(boundary) if !boundary.is_empty() => Ok(Some(Self::Parts(boundary))),
                _ => Err("its Content-Type lacks the boundary: let the client set that header".to_owned()),
            },
            _ => Ok(None),
        }
    }

    /// Decodes `body` into names and values.
    ///
    /// # Errors
    /// An error message if a multipart body is malformed.
    pub(super) fn pairs(&self, body: &[u8]) -> Result<Vec<(String, String)>, String> {
        match self {
            Self::Pairs => Ok(decode_pairs(body).collect()),
            Self::Parts(boundary) => parts(body, boundary),
        }
    }
}

/// Returns the value of an attribute in a header value such as `a=b; c="d"`.
fn attribute(text: &str, wanted: &str) -> Option<String> {
    let mut rest = text;
    loop {
        rest = rest.trim_start_matches([';', ' ', '\t']);
        let (name, behind) = rest.split_once('=')?;
        let value;
        (value, rest) = match behind.strip_prefix('"') {
            Some(quoted) => unquote(quoted)?,
            None => {
                let end = behind.find(';').unwrap_or(behind.len());
                (behind[..end].trim().to_owned(), &behind[end..])
            }
        };
        if name.trim().eq_ignore_ascii_case(wanted) {
            return Some(value);
        }
    }
}

/// Parses a quoted string after its opening quote. Returns the unescaped value and the remaining input.
fn unquote(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Some((value, &text[at + 1..])),
            '\\' => value.push(chars.next()?.1),
            c => value.push(c),
        }
    }
    None
}

/// Decodes a multipart body. An uploaded file is treated as an ordinary value, so a long query can come from
/// a file.
fn parts(body: &[u8], boundary: &str) -> Result<Vec<(String, String)>, String> {
    let line = format!("--{boundary}");
    let line = line.as_bytes();
    let cut = || "it ends before its last boundary".to_owned();
    let mut pairs = Vec::new();
    // Skip the preamble before the first boundary.
    let mut rest = match body.starts_with(line) {
        true => &body[line.len()..],
        false => behind(body, &[b"\r\n", line].concat()).ok_or_else(cut)?.1,
    };
    while !rest.starts_with(b"--") {
        let (_, part) = behind(rest, b"\r\n").ok_or_else(cut)?;
        let (part, next) = behind(part, &[b"\r\n", line].concat()).ok_or_else(cut)?;
        let (head, value) =
            behind(part, b"\r\n\r\n").ok_or("a part lacks the empty line before its value")?;
        let name = part_name(&String::from_utf8_lossy(head)).ok_or("a part has no name")?;
        pairs.push((name, String::from_utf8_lossy(value).into_owned()));
        rest = next;
    }
    Ok(pairs)
}

/// Splits `bytes` around the first occurrence of `separator`.
fn behind<'a>(text: &'a [u8], mark: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = text.windows(mark.len()).position(|window| window == mark)?;
    Some((&text[..at], &text[at + mark.len()..]))
}

fn part_name(head: &str) -> Option<String> {
    let mut lines = head.split("\r\n").filter_map(|line| line.split_once(':'));
    let (_, disposition) = lines.find(|(name, _)| name.trim().eq_ignore_ascii_case("content-disposition"))?;
    attribute(disposition.split_once(';')?.1, "name")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(kind: &str, body: &str) -> Result<Option<Vec<(String, String)>>, String> {
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, kind.parse().unwrap())]);
        Form::of(&headers)?.map(|form| form.pairs(body.as_bytes())).transpose()
    }

    fn pair(name: &str, value: &str) -> (String, String) {
        (name.to_owned(), value.to_owned())
    }

    #[test]
    fn parts_are_read_as_pairs_are() {
        let parts = "what came before\r\n--x y\r\nContent-Disposition: form-data; name=\"match[]\"\r\n\r\nup{a=\"b\"}\r\n\
                     --x y\r\ncontent-type: text/plain\r\ncontent-disposition: form-data; filename=\"q\"; name=query\r\n\r\n\
                     a\r\n--x\r\n\r\n--x y\r\nContent-Disposition: form-data; name=\"a\\\"b\"\r\n\r\n\r\n--x y--\r\n";
        let expected = vec![pair("match[]", "up{a=\"b\"}"), pair("query", "a\r\n--x\r\n"), pair("a\"b", "")];
        assert_eq!(read("multipart/form-data; charset=utf-8; boundary=\"x y\"", parts), Ok(Some(expected)));
        assert_eq!(read("Multipart/Form-Data; Boundary=x", "--x--"), Ok(Some(vec![])));
        let kind = "Application/X-WWW-Form-urlencoded; charset=UTF-8";
        assert_eq!(read(kind, "a=b%20c"), Ok(Some(vec![pair("a", "b c")])));
        assert_eq!(read("application/json", "{}"), Ok(None));
    }

    #[test]
    fn broken_parts_are_refused() {
        let head = "--x\r\nContent-Disposition: form-data; name=\"a\"";
        for (kind, body, why) in [
            ("multipart/form-data", "", "boundary"),
            ("multipart/form-data; boundary=x", "", "last boundary"),
            ("multipart/form-data; boundary=x", &format!("{head}\r\n\r\nb"), "last boundary"),
            ("multipart/form-data; boundary=x", &format!("{head}\r\n--x--"), "empty line"),
            ("multipart/form-data; boundary=x", "--x\r\na: b\r\n\r\nc\r\n--x--", "no name"),
        ] {
            let error = read(kind, body).unwrap_err();
            assert!(error.contains(why), "{body:?} says {error}");
        }
    }
}
