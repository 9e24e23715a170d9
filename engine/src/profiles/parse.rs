//! Parses the text of profile queries, and span and trace IDs.

use tricord_model::agent_ids::parse_native_trace_id;
use tricord_model::{MatchOp, Matcher};
use tricord_profile::{PROFILE_TYPE_LABEL, ProfileSelector, ProfileType};
use tricord_promql::parser::parse_selector;

use crate::error::Error;

/// Maximum number of characters of the input that an error message repeats.
const MAX_QUOTED_CHARS: usize = 100;

/// Parses `TYPE_ID{matchers}`. Either part may be missing, so empty text selects all profiles in the range.
/// An equality matcher on `__profile_type__` can replace the type ID.
///
/// # Errors
/// [`Error::BadData`] if the type ID or the matchers are malformed.
pub fn parse_query(text: &str, start_ms: i64, end_ms: i64) -> Result<ProfileSelector, Error> {
    let (type_id, matchers) = text.split_at(text.find('{').unwrap_or(text.len()));
    let matchers = parse_matchers(matchers)?;
    let profile_type = match type_id.trim() {
        "" => matchers
            .iter()
            .find(|matcher| matcher.name == PROFILE_TYPE_LABEL && matcher.op == MatchOp::Equal)
            .and_then(|matcher| ProfileType::parse(&matcher.value)),
        id => Some(ProfileType::parse(id).ok_or_else(|| {
            Error::BadData(format!(
                "invalid profile type \"{id:.MAX_QUOTED_CHARS$}\"; expected \
                 name:sample_type:unit:period_type:period_unit, such as {}",
                ProfileType::CPU
            ))
        })?),
    };
    let matchers = if matchers.is_empty() { Vec::new() } else { vec![matchers] };
    Ok(ProfileSelector { profile_type, matchers, ..ProfileSelector::new(start_ms, end_ms) })
}

/// Parses a label selector such as `{service_name="cart"}`. Empty text and `{}` have no matchers. Unlike in
/// PromQL, all matchers may match the empty string.
///
/// # Errors
/// [`Error::BadData`] if the selector is malformed.
pub fn parse_matchers(text: &str) -> Result<Vec<Matcher>, Error> {
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    parse_selector(text).map_err(|error| Error::BadData(format!("invalid label selector: {error}")))
}

/// Parses a span ID of up to 16 hex digits. Leading zeros may be omitted.
///
/// # Errors
/// [`Error::BadData`] if the text is empty, too long or not hexadecimal.
pub fn parse_span_id(text: &str) -> Result<[u8; 8], Error> {
    parse_hex_id(text, "span", 16).map(|id| (id as u64).to_be_bytes())
}

/// Parses a trace ID of up to 32 hex digits, or an agent's native ID. Leading zeros may be omitted.
///
/// # Errors
/// Same as [`parse_span_id`].
pub fn parse_trace_id(text: &str) -> Result<[u8; 16], Error> {
    parse_hex_id(text, "trace", 32)
        .map(u128::to_be_bytes)
        .or_else(|error| parse_native_trace_id(text).map(|id| id.0).ok_or(error))
}

fn parse_hex_id(text: &str, kind: &str, max_digits: usize) -> Result<u128, Error> {
    let is_valid = text.len() <= max_digits && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    u128::from_str_radix(text, 16).ok().filter(|_| is_valid).ok_or_else(|| {
        Error::BadData(format!(
            "invalid {kind} ID \"{text:.MAX_QUOTED_CHARS$}\"; expected 1 to {max_digits} hex digits"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_and_matchers_are_optional() {
        let cpu = ProfileType::CPU;
        let pod = || vec![vec![Matcher::equal("pod", "{")]];
        for (text, has_type, matchers) in [
            (String::new(), false, vec![]),
            (" { } ".to_owned(), false, vec![]),
            (cpu.to_owned(), true, vec![]),
            (r#"{pod="{"}"#.to_owned(), false, pod()),
            (r#"{pod=""}"#.to_owned(), false, vec![vec![Matcher::equal("pod", "")]]),
            (format!(r#" {cpu} {{pod="{{"}}"#), true, pod()),
            (
                format!(r#"{{__profile_type__="{cpu}"}}"#),
                true,
                vec![vec![Matcher::equal(PROFILE_TYPE_LABEL, cpu)]],
            ),
        ] {
            let profile_type = has_type.then(ProfileType::cpu);
            let expected = ProfileSelector { profile_type, matchers, ..ProfileSelector::new(1, 2) };
            assert_eq!(parse_query(&text, 1, 2).unwrap(), expected, "{text}");
        }
        for text in ["cpu", "cpu{}", "{pod}", "{pod=\"a\"", "{pod=~\"(\"}", "{}[5m]"] {
            assert!(matches!(parse_query(text, 1, 2), Err(Error::BadData(_))), "{text}");
        }
    }

    #[test]
    fn ids_are_padded_with_zeros() {
        assert_eq!(parse_span_id("A0b").unwrap(), 0xa0b_u64.to_be_bytes());
        assert_eq!(parse_trace_id(&"f".repeat(32)).unwrap(), [0xff; 16]);
        for text in ["", "+1", "0x1", "é", "00000000000000001"] {
            assert!(parse_span_id(text).is_err(), "{text}");
        }
    }
}
