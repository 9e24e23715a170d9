//! Validates patterns such as `<ip> - <_>`, and the argument of `ip(…)`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A capture with its name, or a run of literal text.
enum Part<'a> {
    Capture(&'a str),
    Literal,
}

/// Splits a pattern into tokens. Angle brackets around an invalid label name are literal text.
fn split(pattern: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    let mut rest = pattern;
    while let Some(first) = rest.chars().next() {
        if let Some((name, after)) = capture(rest) {
            parts.push(Part::Capture(name));
            rest = after;
        } else {
            if !matches!(parts.last(), Some(Part::Literal)) {
                parts.push(Part::Literal);
            }
            rest = &rest[first.len_utf8()..];
        }
    }
    parts
}

fn capture(text: &str) -> Option<(&str, &str)> {
    let inner = text.strip_prefix('<')?;
    let len = inner.find(|c: char| c != '_' && !c.is_ascii_alphanumeric())?;
    let (name, after) = inner.split_at(len);
    let begins_well = name.starts_with(|c: char| !c.is_ascii_digit());
    after.strip_prefix('>').filter(|_| begins_well).map(|after| (name, after))
}

fn refuse_neighbours(parts: &[Part<'_>]) -> Result<(), String> {
    for pair in parts.windows(2) {
        if let [Part::Capture(left), Part::Capture(right)] = pair {
            return Err(format!("found consecutive capture '<{left}><{right}>': invalid expression"));
        }
    }
    Ok(())
}

/// Validates the pattern of a `pattern` stage.
pub(super) fn check_parser(pattern: &str) -> Result<(), String> {
    if pattern.is_empty() {
        return Err("parse error at line 1, col 1: syntax error: unexpected $end, \
                    expecting IDENTIFIER or LITERAL"
            .to_owned());
    }
    let parts = split(pattern);
    let mut names = Vec::new();
    for part in &parts {
        if let Part::Capture(name) = part
            && *name != "_"
        {
            if names.contains(name) {
                return Err(format!("duplicate capture name ({name}): invalid expression"));
            }
            names.push(name);
        }
    }
    if names.is_empty() {
        return Err("at least one capture is required".to_owned());
    }
    refuse_neighbours(&parts)
}

/// Validates the pattern of a line filter, which must not have named captures.
pub(super) fn check_filter(pattern: &str) -> Result<(), String> {
    let parts = split(pattern);
    refuse_neighbours(&parts)?;
    for part in &parts {
        if let Part::Capture(name) = part
            && *name != "_"
        {
            return Err(format!("named captures are not allowed: found '<{name}>'"));
        }
    }
    Ok(())
}

/// Validates an IP address, a range `a-b` or a CIDR prefix `a/8`.
pub(super) fn check_ip(pattern: &str) -> Result<(), String> {
    let range = |(from, to): (&str, &str)| match (from.parse(), to.parse()) {
        (Ok(IpAddr::V4(from)), Ok(IpAddr::V4(to))) => from <= to,
        (Ok(IpAddr::V6(from)), Ok(IpAddr::V6(to))) => from <= to,
        _ => false,
    };
    let prefix = |(address, bits): (&str, &str)| {
        let is_number = !bits.is_empty() && bits.bytes().all(|b| b.is_ascii_digit());
        let most = match address.parse() {
            Ok(IpAddr::V4(_)) => Ipv4Addr::BITS,
            Ok(IpAddr::V6(_)) => Ipv6Addr::BITS,
            Err(_) => return false,
        };
        is_number && bits.parse::<u32>().is_ok_and(|bits| bits <= most)
    };
    let is_valid = pattern.parse::<IpAddr>().is_ok()
        || pattern.split_once('-').is_some_and(range)
        || pattern.split_once('/').is_some_and(prefix);
    if is_valid { Ok(()) } else { Err(format!("ip: invalid pattern: {}", crate::print::quoted(pattern))) }
}
