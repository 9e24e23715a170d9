//! The `probe` section of a job, which makes the scraper test each target instead of reading its metrics.

use reqwest::Url;
use serde::Deserialize;

const DEFAULT_TLS_PORT: u16 = 443;
const DEFAULT_STATUS: StatusPattern = StatusPattern(*b"2xx");

/// What a probe tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProbeKind {
    /// A GET request returns a valid status.
    Http,
    /// A port accepts a connection.
    Tcp,
    /// A port completes a TLS handshake.
    Certificate,
}

/// The settings that the probes of a job share.
#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProbeSettings {
    /// What the probes test.
    pub kind: ProbeKind,
    #[serde(default)]
    valid_status_codes: Vec<StatusPattern>,
}

/// The digits of an HTTP status, in which `x` matches any digit.
#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
struct StatusPattern([u8; 3]);

impl TryFrom<String> for StatusPattern {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match <[u8; 3]>::try_from(text.as_bytes()) {
            Ok(digits @ [b'1'..=b'5', b'0'..=b'9' | b'x', b'0'..=b'9' | b'x']) => Ok(Self(digits)),
            _ => Err("expected a status code such as 401, or a class such as 2xx"),
        }
    }
}

impl StatusPattern {
    fn matches(&self, status: u16) -> bool {
        self.0.into_iter().zip(status.to_string().bytes()).all(|(own, digit)| own == b'x' || own == digit)
    }
}

impl ProbeSettings {
    /// Returns whether an HTTP probe succeeds with this status.
    #[must_use]
    pub fn is_valid_status(&self, status: u16) -> bool {
        match self.valid_status_codes.as_slice() {
            [] => DEFAULT_STATUS.matches(status),
            patterns => patterns.iter().any(|pattern| pattern.matches(status)),
        }
    }

    /// Returns the URL of a target. The error does not quote `address`, which may contain credentials.
    pub(crate) fn parse_target(&self, address: &str) -> Result<Url, String> {
        let (url, expected) = match self.kind {
            ProbeKind::Http => (
                Url::parse(address).ok().filter(|url| matches!(url.scheme(), "http" | "https")),
                "an http or https URL",
            ),
            ProbeKind::Tcp => (parse_socket_url("tcp", address, None), "HOST:PORT"),
            ProbeKind::Certificate => {
                (parse_socket_url("tls", address, Some(DEFAULT_TLS_PORT)), "HOST or HOST:PORT")
            }
        };

        // The URL becomes the label `instance`.
        url.filter(|url| url.username().is_empty() && url.password().is_none())
            .ok_or_else(|| format!("a target of this probe must be {expected}, without credentials"))
    }
}

fn parse_socket_url(scheme: &str, address: &str, default_port: Option<u16>) -> Option<Url> {
    if address.contains(['/', '?', '#']) {
        return None;
    }

    let mut url = Url::parse(&format!("{scheme}://{address}")).ok()?;
    let port = url.port().or(default_port)?;
    url.set_port(Some(port)).ok()?;
    Some(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(keys: &str) -> ProbeSettings {
        tricord_yaml::from_str(&format!("{{{keys}}}")).unwrap()
    }

    #[test]
    fn each_kind_has_its_own_targets() {
        for (kind, address, expected) in [
            ("http", "https://Shop.example?a=b", Some("https://shop.example/?a=b")),
            ("http", "shop.example:80", None),
            ("http", "https://me:secret@shop.example", None),
            ("http", "file:///etc/hosts", None),
            ("tcp", "[::1]:80", Some("tcp://[::1]:80")),
            ("tcp", "db", None),
            ("tcp", "me@db:5432", None),
            ("certificate", "shop.example", Some("tls://shop.example:443")),
            ("certificate", "https://shop.example", None),
            ("certificate", "", None),
        ] {
            let url = settings(&format!("kind: {kind}")).parse_target(address).ok();
            assert_eq!(url.as_ref().map(Url::as_str), expected, "{kind} {address}");
        }
    }

    #[test]
    fn valid_status_codes_replace_the_default() {
        for (codes, expected) in [("", [true, false, false]), ("'3xx', '401'", [false, true, true])] {
            let probe = settings(&format!("kind: http, valid_status_codes: [{codes}]"));
            assert_eq!([204, 302, 401].map(|status| probe.is_valid_status(status)), expected, "{codes}");
        }
        assert!(StatusPattern::try_from("20".to_owned()).is_err());
    }
}
