//! The `ip("…")` filter, which searches a string for IP addresses in a range.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// An inclusive range of IP addresses, parsed from a single address, a CIDR prefix or `first-last`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum IpRange {
    V4(Ipv4Addr, Ipv4Addr),
    V6(Ipv6Addr, Ipv6Addr),
}

impl IpRange {
    pub(super) fn new(pattern: &str) -> Result<Self, String> {
        let invalid = || format!("ip: invalid pattern: {pattern:?}");
        if let Some((first, bits)) = pattern.split_once('/') {
            let bits: u32 = bits.parse().map_err(|_| invalid())?;
            return Self::from_cidr(first.parse().map_err(|_| invalid())?, bits).ok_or_else(invalid);
        }
        let (first, last) = pattern.split_once('-').unwrap_or((pattern, pattern));
        let bounds =
            (first.trim().parse().map_err(|_| invalid())?, last.trim().parse().map_err(|_| invalid())?);
        match bounds {
            (IpAddr::V4(first), IpAddr::V4(last)) if first <= last => Ok(Self::V4(first, last)),
            (IpAddr::V6(first), IpAddr::V6(last)) if first <= last => Ok(Self::V6(first, last)),
            _ => Err(invalid()),
        }
    }

    fn from_cidr(address: IpAddr, bits: u32) -> Option<Self> {
        match address {
            IpAddr::V4(address) => {
                let host_mask = u32::MAX.checked_shr(bits).unwrap_or(0);
                let first = address.to_bits() & !host_mask;
                (bits <= 32).then(|| Self::V4(first.into(), (first | host_mask).into()))
            }
            IpAddr::V6(address) => {
                let host_mask = u128::MAX.checked_shr(bits).unwrap_or(0);
                let first = address.to_bits() & !host_mask;
                (bits <= 128).then(|| Self::V6(first.into(), (first | host_mask).into()))
            }
        }
    }

    fn contains_v4(self, text: &str) -> bool {
        let Self::V4(first, last) = self else { return false };
        text.parse().is_ok_and(|address: Ipv4Addr| first <= address && address <= last)
    }

    /// Returns whether `text` contains an address in this range. The address may have a port, be in brackets
    /// or end a sentence.
    pub(super) fn occurs_in(self, text: &str) -> bool {
        text.as_bytes()
            .split(|byte| !byte.is_ascii_hexdigit() && !matches!(byte, b'.' | b':'))
            .filter(|run| run.len() > 1)
            .filter_map(|run| std::str::from_utf8(run).ok())
            .any(|run| self.occurs_in_run(run.trim_end_matches('.')))
    }

    /// Checks a `run` that consists only of hexadecimal digits, dots and colons.
    fn occurs_in_run(self, run: &str) -> bool {
        if run.bytes().filter(|byte| *byte == b':').count() > 1 {
            let address = run.parse::<Ipv6Addr>().or_else(|_| run.strip_suffix(':').unwrap_or(run).parse());
            if let Ok(address) = address {
                return matches!(self, Self::V6(first, last) if first <= address && address <= last);
            }
        }
        let candidates = run.split(|c: char| !c.is_ascii_digit() && c != '.');
        candidates
            .filter(|candidate| candidate.len() > 6)
            .any(|candidate| self.contains_v4(candidate.trim_matches('.')))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(pattern: &str, text: &str, expected: bool) {
        assert_eq!(IpRange::new(pattern).unwrap().occurs_in(text), expected);
    }

    #[test]
    fn finds_addresses_in_lines() {
        check("192.168.0.0/16", "conn from 192.168.0.1 to 10.0.0.5:443", true);
        check("10.0.0.5", "conn from 192.168.0.1 to 10.0.0.5:443", true);
        check("10.0.0.5", "mapped ::ffff:10.0.0.5", false);
        check("::/0", "mapped ::ffff:10.0.0.5", true);
        check("::/0", "v6 [2001:db8:0:0:1::2]:80 hello", true);
        check("0.0.0.0/0", "bad 300.1.2.3 and 10.0.0 at 12:30:45", false);
        check("1.2.3.4", "version 1.2.3.4-beta", true);
        check("1.2.3.4", "It was 1.2.3.4.", true);
        check("10.0.0.0-10.0.0.9", "10.0.0.10", false);
    }

    #[test]
    fn rejects_invalid_patterns() {
        for pattern in
            ["", "300.1.2.3", "10.0.0.0/33", "::/129", "10.0.0.9-10.0.0.1", "::1-10.0.0.1", "10.0.0.0/"]
        {
            assert!(IpRange::new(pattern).is_err(), "{pattern}");
        }
    }
}
