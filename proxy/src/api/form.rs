//! Decodes URL-encoded and multipart (`curl -F`) form bodies into name-value pairs.
//!
//! The multipart parser is hand-written because `multer` returns the same error for a truncated body and for
//! a part without the empty line after its headers, and clients get a different message for each.

use axum::http::{HeaderMap, header};

use super::params::decode_pairs;

/// The encoding of a form body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FormEncoding {
    /// `a=b&c=d`
    UrlEncoded,
    /// `multipart/form-data` with this boundary.
    Multipart(String),
}

impl FormEncoding {
    /// Returns the encoding that `Content-Type` specifies, or `None` if the body is not a form.
    ///
    /// # Errors
    /// An error message if a multipart content type has no boundary.
    pub(super) fn from_headers(headers: &HeaderMap) -> Result<Option<Self>, String> {
        let content_type = headers
            .get(header::CONTENT_TYPE)
            .and_then(|content_type| content_type.to_str().ok())
            .unwrap_or_default();
        let (content_type, attributes) = content_type.split_once(';').unwrap_or((content_type, ""));
        match content_type.trim().to_ascii_lowercase().as_str() {
            "application/x-www-form-urlencoded" => Ok(Some(Self::UrlEncoded)),
            "multipart/form-data" => {
                match header_attribute(attributes, "boundary") {
                    Some(boundary) if !boundary.is_empty() => Ok(Some(Self::Multipart(boundary))),
                    _ => Err("multipart Content-Type has no boundary; let the HTTP client set this header"
                        .to_owned()),
                }
            }
            _ => Ok(None),
        }
    }

    /// Decodes `body` into names and values.
    ///
    /// # Errors
    /// An error message if a multipart body is malformed.
    pub(super) fn decode(&self, body: &[u8]) -> Result<Vec<(String, String)>, String> {
        match self {
            Self::UrlEncoded => Ok(decode_pairs(body).collect()),
            Self::Multipart(boundary) => decode_multipart(body, boundary),
        }
    }
}

/// Returns the `charset` attribute of `Content-Type`.
pub(super) fn declared_charset(headers: &HeaderMap) -> Option<String> {
    let (_, attributes) = headers.get(header::CONTENT_TYPE)?.to_str().ok()?.split_once(';')?;
    header_attribute(attributes, "charset")
}

/// Returns the value of an attribute in a header value such as `a=b; c="d"`.
fn header_attribute(text: &str, attribute_name: &str) -> Option<String> {
    let mut rest = text;
    loop {
        rest = rest.trim_start_matches([';', ' ', '\t']);
        let (name, after_name) = rest.split_once('=')?;
        let value;
        (value, rest) = match after_name.strip_prefix('"') {
            Some(quoted) => unquote(quoted)?,
            None => {
                let end = after_name.find(';').unwrap_or(after_name.len());
                (after_name[..end].trim().to_owned(), &after_name[end..])
            }
        };
        if name.trim().eq_ignore_ascii_case(attribute_name) {
            return Some(value);
        }
    }
}

/// Parses a quoted string after its opening quote. Returns the unescaped value and the remaining input.
pub(super) fn unquote(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.char_indices();
    while let Some((offset, c)) = chars.next() {
        match c {
            '"' => return Some((value, &text[offset + 1..])),
            '\\' => value.push(chars.next()?.1),
            c => value.push(c),
        }
    }
    None
}

/// Decodes a multipart body. An uploaded file is treated as an ordinary value, so a long query can come from
/// a file.
fn decode_multipart(body: &[u8], boundary: &str) -> Result<Vec<(String, String)>, String> {
    let delimiter = format!("--{boundary}");
    let delimiter = delimiter.as_bytes();
    let truncated = || "multipart body ends before its last boundary".to_owned();
    let mut pairs = Vec::new();
    // Skip the preamble before the first boundary.
    let mut rest = if body.starts_with(delimiter) {
        &body[delimiter.len()..]
    } else {
        split_once_bytes(body, &[b"\r\n", delimiter].concat()).ok_or_else(truncated)?.1
    };
    while !rest.starts_with(b"--") {
        let (_, part) = split_once_bytes(rest, b"\r\n").ok_or_else(truncated)?;
        let (part, next) = split_once_bytes(part, &[b"\r\n", delimiter].concat()).ok_or_else(truncated)?;
        let (headers, value) = split_once_bytes(part, b"\r\n\r\n")
            .ok_or("a part has no empty line between its headers and its value")?;
        let name = part_name(&String::from_utf8_lossy(headers)).ok_or("a part has no name")?;
        pairs.push((name, String::from_utf8_lossy(value).into_owned()));
        rest = next;
    }
    Ok(pairs)
}

/// Splits `bytes` around the first occurrence of `separator`.
fn split_once_bytes<'a>(bytes: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let offset = bytes.windows(separator.len()).position(|window| window == separator)?;
    Some((&bytes[..offset], &bytes[offset + separator.len()..]))
}

fn part_name(headers: &str) -> Option<String> {
    let mut lines = headers.split("\r\n").filter_map(|line| line.split_once(':'));
    let (_, disposition) = lines.find(|(name, _)| name.trim().eq_ignore_ascii_case("content-disposition"))?;
    header_attribute(disposition.split_once(';')?.1, "name")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode_form(content_type: &str, body: &str) -> Result<Option<Vec<(String, String)>>, String> {
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, content_type.parse().unwrap())]);
        FormEncoding::from_headers(&headers)?.map(|form| form.decode(body.as_bytes())).transpose()
    }

    fn pair(name: &str, value: &str) -> (String, String) {
        (name.to_owned(), value.to_owned())
    }

    #[test]
    fn reads_the_declared_charset() {
        for (content_type, expected) in [
            ("text/csv; header=present; Charset=\"windows-1252\"", Some("windows-1252")),
            ("text/csv;charset=utf-16be", Some("utf-16be")),
            ("text/csv", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_TYPE, content_type.parse().unwrap());
            assert_eq!(declared_charset(&headers).as_deref(), expected, "{content_type}");
        }
    }

    #[test]
    fn decodes_multipart_and_urlencoded_forms() {
        let body = "what came before\r\n--x y\r\nContent-Disposition: form-data; name=\"match[]\"\r\n\r\nup{a=\"b\"}\r\n\
                     --x y\r\ncontent-type: text/plain\r\ncontent-disposition: form-data; filename=\"q\"; name=query\r\n\r\n\
                     a\r\n--x\r\n\r\n--x y\r\nContent-Disposition: form-data; name=\"a\\\"b\"\r\n\r\n\r\n--x y--\r\n";
        let expected = vec![pair("match[]", "up{a=\"b\"}"), pair("query", "a\r\n--x\r\n"), pair("a\"b", "")];
        assert_eq!(
            decode_form("multipart/form-data; charset=utf-8; boundary=\"x y\"", body),
            Ok(Some(expected))
        );
        assert_eq!(decode_form("Multipart/Form-Data; Boundary=x", "--x--"), Ok(Some(vec![])));
        let content_type = "Application/X-WWW-Form-urlencoded; charset=UTF-8";
        assert_eq!(decode_form(content_type, "a=b%20c"), Ok(Some(vec![pair("a", "b c")])));
        assert_eq!(decode_form("application/json", "{}"), Ok(None));
    }

    #[test]
    fn rejects_malformed_multipart() {
        let headers = "--x\r\nContent-Disposition: form-data; name=\"a\"";
        for (content_type, body, expected) in [
            ("multipart/form-data", "", "boundary"),
            ("multipart/form-data; boundary=x", "", "last boundary"),
            ("multipart/form-data; boundary=x", &format!("{headers}\r\n\r\nb"), "last boundary"),
            ("multipart/form-data; boundary=x", &format!("{headers}\r\n--x--"), "empty line"),
            ("multipart/form-data; boundary=x", "--x\r\na: b\r\n\r\nc\r\n--x--", "no name"),
        ] {
            let error = decode_form(content_type, body).unwrap_err();
            assert!(error.contains(expected), "{body:?} failed with {error}");
        }
    }
}
