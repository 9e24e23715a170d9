//! Validates patterns such as `<ip> - <_>`, and the argument of `ip(…)`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A capture with its name, or a run of literal text.
enum PatternToken<'a> {
    Capture(&'a str),
    Literal,
}

/// Splits a pattern into tokens. Angle brackets around an invalid label name are literal text.
fn tokenize(pattern: &str) -> Vec<PatternToken<'_>> {
    let mut tokens = Vec::new();
    let mut rest = pattern;
    while let Some(first) = rest.chars().next() {
        if let Some((name, after)) = parse_capture(rest) {
            tokens.push(PatternToken::Capture(name));
            rest = after;
        } else {
            if !matches!(tokens.last(), Some(PatternToken::Literal)) {
                tokens.push(PatternToken::Literal);
            }
            rest = &rest[first.len_utf8()..];
        }
    }
    tokens
}

fn parse_capture(text: &str) -> Option<(&str, &str)> {
    let inner = text.strip_prefix('<')?;
    let len = inner.find(|c: char| c != '_' && !c.is_ascii_alphanumeric())?;
    let (name, after) = inner.split_at(len);
    let is_valid_name = name.starts_with(|c: char| !c.is_ascii_digit());
    after.strip_prefix('>').filter(|_| is_valid_name).map(|after| (name, after))
}

fn reject_consecutive_captures(tokens: &[PatternToken<'_>]) -> Result<(), String> {
    for pair in tokens.windows(2) {
        if let [PatternToken::Capture(left), PatternToken::Capture(right)] = pair {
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
    let tokens = tokenize(pattern);
    let mut names = Vec::new();
    for token in &tokens {
        if let PatternToken::Capture(name) = token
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
    reject_consecutive_captures(&tokens)
}

/// Validates the pattern of a line filter, which must not have named captures.
pub(super) fn check_filter(pattern: &str) -> Result<(), String> {
    let tokens = tokenize(pattern);
    reject_consecutive_captures(&tokens)?;
    for token in &tokens {
        if let PatternToken::Capture(name) = token
            && *name != "_"
        {
            return Err(format!("named captures are not allowed: found '<{name}>'"));
        }
    }
    Ok(())
}

/// Validates an IP address, a range `a-b` or a CIDR prefix `a/8`.
pub(super) fn check_ip(pattern: &str) -> Result<(), String> {
    let is_valid_range = |(from, to): (&str, &str)| match (from.parse(), to.parse()) {
        (Ok(IpAddr::V4(from)), Ok(IpAddr::V4(to))) => from <= to,
        (Ok(IpAddr::V6(from)), Ok(IpAddr::V6(to))) => from <= to,
        _ => false,
    };
    let is_valid_prefix = |(address, bits): (&str, &str)| {
        let is_number = !bits.is_empty() && bits.bytes().all(|b| b.is_ascii_digit());
        let max_bits = match address.parse() {
            Ok(IpAddr::V4(_)) => Ipv4Addr::BITS,
            Ok(IpAddr::V6(_)) => Ipv6Addr::BITS,
            Err(_) => return false,
        };
        is_number && bits.parse::<u32>().is_ok_and(|bits| bits <= max_bits)
    };
    let is_valid = pattern.parse::<IpAddr>().is_ok()
        || pattern.split_once('-').is_some_and(is_valid_range)
        || pattern.split_once('/').is_some_and(is_valid_prefix);
    if is_valid { Ok(()) } else { Err(format!("ip: invalid pattern: {}", crate::print::quoted(pattern))) }
}
