//! Rules for browsers: redirects, the origin check and the host check.
//!
//! A browser sends a request on behalf of any page, with its cached password and from inside the user's
//! network. CORS hides only the response, and does not apply to WebSockets, so the origin check rejects the request
//! itself. The host check stops DNS rebinding, in which a website resolves its own name to the loopback address.

use std::fmt::Debug;
use std::net::IpAddr;

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Method, header};
use axum::response::Response;

use crate::rejection::AuthRejection;
use crate::route::{Route, RouteAccess, RouteOption, has_option, required_access};

/// The header that marks the requests of the web UI.
pub(crate) const UI_HEADER: &str = "x-tricord-ui";
const FETCH_SITE_HEADER: &str = "sec-fetch-site";
const FETCH_MODE_HEADER: &str = "sec-fetch-mode";
const FORWARDED_HOST_HEADER: &str = "x-forwarded-host";

/// The kinds of routes for which different origins are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OriginScope {
    /// The routes that receive telemetry.
    Ingestion,
    /// Administrative changes, and the routes with [`RouteOption::SameOrigin`].
    Administration,
    /// All other routes.
    Query,
}

/// The decisions about browser requests that depend on the server's routes and settings.
pub trait BrowserPolicy: Debug + Send + Sync {
    /// Returns whether pages from a foreign `origin` may use the routes of `scope`.
    fn allows_origin(&self, origin: &str, scope: OriginScope) -> bool;

    /// Returns whether the settings give this server the host name `host`.
    fn is_own_host(&self, host: &str) -> bool;

    /// Returns a redirect that replaces the response of the route. It is sent without authentication, so it
    /// must depend only on the request.
    fn redirect(&self, request: &Request) -> Option<Response>;
}

/// Rejects a request that a page from another origin sent, unless `policy` allows that origin.
pub(crate) fn check_origin(
    request: &Request,
    policy: Option<&dyn BrowserPolicy>,
) -> Result<(), AuthRejection> {
    if !is_cross_origin(request) {
        return Ok(());
    }

    let scope = if Route::from_request(request).is_some_and(Route::is_same_origin_only) {
        OriginScope::Administration
    } else if has_option(request, RouteOption::Ingestion) {
        OriginScope::Ingestion
    } else {
        OriginScope::Query
    };

    let headers = request.headers();
    let origin = header_text(headers, header::ORIGIN.as_str());
    let is_listed = |scope: OriginScope| {
        policy.zip(origin).is_some_and(|(policy, origin)| policy.allows_origin(origin, scope))
    };
    let is_navigation = header_text(headers, FETCH_MODE_HEADER) == Some("navigate");
    let is_allowed = match *request.method() {
        // A preflight request has no effect. However, a page that could set `X-Forwarded-Host` could make its
        // own origin look like the server's.
        Method::OPTIONS => !requests_forwarded_host(headers) || is_listed(OriginScope::Administration),
        // The user follows a link, and the page that has the link cannot read the response.
        Method::GET if is_navigation && scope != OriginScope::Administration => true,
        _ if scope == OriginScope::Query && required_access(request) == RouteAccess::Public => true,
        _ => is_listed(scope),
    };
    if is_allowed {
        return Ok(());
    }

    let section = if scope == OriginScope::Ingestion { "ingester" } else { "proxy" };
    Err(AuthRejection::Forbidden(format!(
        "this request is not allowed from origin {:?}; list the origin in {section}.cors_origins, or set \
         --external-url if it is this server's public address",
        origin.unwrap_or("unknown")
    )))
}

/// Rejects a request for a host name that a website could control. Browsers always send a host.
pub(crate) fn check_host(request: &Request, policy: &dyn BrowserPolicy) -> Result<(), AuthRejection> {
    let Some(host) = requested_host(request) else { return Ok(()) };
    if is_loopback_host(&host) || policy.is_own_host(&host) {
        return Ok(());
    }

    Err(AuthRejection::Forbidden(format!(
        "the host {host:?} is not allowed without authentication, to prevent DNS rebinding; behind a reverse \
         proxy, set --external-url to the URL that clients use"
    )))
}

/// Returns the host of a request without its port. An invalid host is returned as an empty one.
pub(crate) fn requested_host(request: &Request) -> Option<String> {
    match request.headers().get(header::HOST) {
        Some(value) => {
            let authority = Authority::try_from(value.as_bytes());
            Some(authority.map(|authority| authority.host().to_owned()).unwrap_or_default())
        }
        // HTTP/2 has no `Host` header.
        None => request.uri().host().map(str::to_owned),
    }
}

pub(crate) fn is_loopback_host(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns whether a browser sent the request for a page from another origin.
pub(crate) fn is_cross_origin(request: &Request) -> bool {
    let headers = request.headers();
    if let Some(site) = headers.get(FETCH_SITE_HEADER) {
        // `none` means that the user started the request, for example from a bookmark.
        return site != "same-origin" && site != "none";
    }
    // Browsers send `Sec-Fetch-Site` only to HTTPS and loopback addresses.
    let Some(origin) = headers.get(header::ORIGIN) else { return false };
    let Some((scheme, origin_host)) = origin.to_str().ok().and_then(|origin| origin.split_once("://")) else {
        return true;
    };
    let default_port = if scheme == "https" { ":443" } else { ":80" };
    let hosts = [
        header_text(headers, header::HOST.as_str()),
        // HTTP/2 has no `Host` header.
        request.uri().authority().map(|authority| authority.as_str()),
        // Each proxy appends a host, so the first is the one that the browser used.
        header_text(headers, FORWARDED_HOST_HEADER).and_then(|hosts| hosts.split(',').next()),
    ];
    !hosts
        .into_iter()
        .flatten()
        .map(str::trim)
        .any(|host| host.strip_suffix(default_port).unwrap_or(host).eq_ignore_ascii_case(origin_host))
}

/// Returns whether a preflight request announces `X-Forwarded-Host`.
fn requests_forwarded_host(headers: &HeaderMap) -> bool {
    let names = header_text(headers, header::ACCESS_CONTROL_REQUEST_HEADERS.as_str()).unwrap_or_default();
    names.split(',').any(|name| name.trim().eq_ignore_ascii_case(FORWARDED_HOST_HEADER))
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[track_caller]
    fn check(uri: &str, headers: &[(&str, &str)], expected: bool) {
        let request =
            headers.iter().fold(Request::post(uri), |request, (name, value)| request.header(*name, *value));
        assert_eq!(is_cross_origin(&request.body(Body::empty()).unwrap()), expected, "{uri} {headers:?}");
    }

    #[test]
    fn fetch_metadata_takes_precedence_over_the_host() {
        let origin = ("origin", "https://a.example");
        check("/", &[("sec-fetch-site", "same-origin"), origin, ("host", "backend:7300")], false);
        check("/", &[("sec-fetch-site", "none")], false);
        check("/", &[("sec-fetch-site", "same-site"), origin, ("host", "a.example")], true);
        check("/", &[("sec-fetch-site", "cross-site")], true);
    }

    #[test]
    fn origin_must_equal_the_host_or_the_forwarded_host() {
        let (origin, backend) = (("origin", "https://a.example"), ("host", "backend:7300"));
        check("/", &[backend], false);
        check("/", &[origin, ("host", "A.example")], false);
        check("/", &[origin, ("host", "a.example:443")], false);
        check("https://a.example/", &[origin], false);
        check("/", &[origin, backend, ("x-forwarded-host", "a.example, gateway")], false);
        check("/", &[origin, backend], true);
        check("/", &[origin, ("host", "a.example:7300")], true);
        check("/", &[origin, backend, ("x-forwarded-host", "b.example, a.example")], true);
        check("/", &[("origin", "null"), backend], true);
    }
}
