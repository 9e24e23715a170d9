//! Restricts the routes that choose who may sign in and which addresses the server calls.
//!
//! Without authentication, every client counts as an administrator. These routes then accept only a user of the server's
//! own machine, and not a website that this user visits, even if its host name resolves to a loopback address.

use axum::extract::Request;

use crate::browser::{is_cross_origin, is_loopback_host, requested_host};

const FORWARDING_HEADERS: [&str; 3] = ["forwarded", "via", "x-real-ip"];
const FORWARDING_HEADER_PREFIX: &str = "x-forwarded-";

/// The reason why a client may not change the setup. A GET request with [`crate::RouteOption::Setup`] has it as an extension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetupRestriction(pub String);

impl SetupRestriction {
    /// Returns the restriction of a request to a listener without authentication.
    pub(crate) fn from_request(request: &Request, is_loopback_listener: bool) -> Option<Self> {
        let is_forwarding =
            |name: &str| FORWARDING_HEADERS.contains(&name) || name.starts_with(FORWARDING_HEADER_PREFIX);

        let problem = if !is_loopback_listener {
            "the server listens on an address other than loopback"
        } else if request.headers().keys().any(|name| is_forwarding(name.as_str())) {
            "the request came through a reverse proxy"
        } else if !requested_host(request).is_some_and(|host| is_loopback_host(&host)) {
            "the request's host is neither localhost nor a loopback address"
        } else if is_cross_origin(request) {
            "the request comes from another origin"
        } else {
            return None;
        };
        Some(Self(format!(
            "changes require authentication, because {problem}; start Tricord with --web-config or --access"
        )))
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn is_allowed(headers: &[(&str, &str)], is_loopback_listener: bool) -> bool {
        let request =
            headers.iter().fold(Request::put("/"), |request, (name, value)| request.header(*name, *value));
        SetupRestriction::from_request(&request.body(Body::empty()).unwrap(), is_loopback_listener).is_none()
    }

    #[test]
    fn allows_only_direct_same_origin_requests_to_loopback() {
        for host in ["localhost:7300", "127.0.0.1", "[::1]:7300"] {
            assert!(is_allowed(&[("host", host), ("sec-fetch-site", "same-origin")], true), "{host}");
            assert!(!is_allowed(&[("host", host)], false), "{host}");
        }

        assert!(!is_allowed(&[], true));
        for host in ["rebound.example:7300", "localhost.example", "127.0.0.1.example", "10.0.0.1"] {
            assert!(!is_allowed(&[("host", host), ("sec-fetch-site", "same-origin")], true), "{host}");
        }
        for header in [
            ("x-forwarded-for", "127.0.0.1"),
            ("forwarded", "for=127.0.0.1"),
            ("via", "1.1 gateway"),
            ("x-real-ip", "127.0.0.1"),
            ("sec-fetch-site", "same-site"),
            ("origin", "http://localhost:3000"),
        ] {
            assert!(!is_allowed(&[("host", "localhost:7300"), header], true), "{header:?}");
        }
    }
}
