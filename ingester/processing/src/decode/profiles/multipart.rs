//! Reads `multipart/form-data` bodies in place.
//!
//! The body is already in memory and within its size limit, so a streaming parser would only add copies.

use memchr::memmem;

use crate::error::Error;

/// Returns the boundary of a multipart content type, or `None` for any other content type.
///
/// # Errors
/// [`Error::Invalid`] if a multipart content type has no boundary.
pub fn parse_boundary(content_type: &str) -> Result<Option<&str>, Error> {
    let media_type = content_type.split(';').next().unwrap_or_default().trim();
    if !media_type.eq_ignore_ascii_case("multipart/form-data") {
        return Ok(None);
    }
    let boundary = find_parameter(content_type, "boundary").filter(|boundary| !boundary.is_empty());
    boundary.map(Some).ok_or_else(|| invalid("the Content-Type header has no boundary"))
}

/// Returns the content of the part with each of `names`. Parts with other names are ignored.
///
/// # Errors
/// [`Error::Invalid`] if the body is malformed or repeats one of `names`.
pub fn find_parts<'a, const N: usize>(
    body: &'a [u8],
    boundary: &str,
    names: [&str; N],
) -> Result<[Option<&'a [u8]>; N], Error> {
    let delimiter = format!("\r\n--{boundary}");
    let delimiter = delimiter.as_bytes();
    let mut parts: [Option<&'a [u8]>; N] = [None; N];
    let finder = memmem::Finder::new(delimiter);

    // The first delimiter needs no line break before it.
    let start =
        memmem::find(body, &delimiter[2..]).ok_or_else(|| invalid("the boundary is not in the body"))?;
    let mut rest = &body[start + delimiter.len() - 2..];
    while !rest.starts_with(b"--") {
        let end = finder.find(rest).ok_or_else(|| invalid("the closing boundary is missing"))?;
        let part = &rest[..end];
        rest = &rest[end + delimiter.len()..];

        let headers_end = memmem::find(part, b"\r\n\r\n").ok_or_else(|| invalid("a part has no headers"))?;
        let headers = String::from_utf8_lossy(&part[..headers_end]);
        let name = headers.lines().find_map(|line| {
            let (header, value) = line.split_once(':')?;
            if header.eq_ignore_ascii_case("content-disposition") {
                find_parameter(value, "name")
            } else {
                None
            }
        });

        if let Some(index) = names.iter().position(|wanted| Some(*wanted) == name)
            && parts[index].replace(&part[headers_end + 4..]).is_some()
        {
            return Err(invalid(&format!("the part {} is repeated; send one per request", names[index])));
        }
    }

    Ok(parts)
}

/// Returns a parameter of a header value without its quotes.
fn find_parameter<'a>(header_value: &'a str, name: &str) -> Option<&'a str> {
    let mut parameters = header_value.split(';').filter_map(|parameter| parameter.split_once('='));
    let (_, value) = parameters.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
    Some(value.trim().trim_matches('"'))
}

fn invalid(reason: &str) -> Error {
    Error::Invalid(format!("invalid multipart body: {reason}"))
}
