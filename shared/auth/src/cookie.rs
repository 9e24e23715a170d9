//! The cookies of the web UI.
//!
//! The UI reports whether its page uses HTTPS, which the server cannot see behind a reverse proxy. Cookies then have
//! the prefix `__Host-`, with which browsers keep other subdomains from setting them.

use axum::http::{HeaderMap, HeaderName, header};

use crate::browser::UI_HEADER;

fn is_https_page(headers: &HeaderMap) -> bool {
    headers.get(UI_HEADER).is_some_and(|scheme| scheme == "https")
}

/// Returns the value of a request's cookie. A repeated cookie is ignored, because another site has set one of them.
#[must_use]
pub fn find_cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let prefix = if is_https_page(headers) { "__Host-" } else { "" };

    // Other applications on the same host may have set cookies that are not ASCII.
    let lines = headers.get_all(header::COOKIE).iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut values = pairs.filter_map(|pair| {
        str::from_utf8(pair).ok()?.trim().strip_prefix(prefix)?.strip_prefix(name)?.strip_prefix('=')
    });
    values.next().filter(|_| values.next().is_none())
}

/// Returns the response header that sets a cookie, or deletes it if `max_age_s` is 0.
#[must_use]
pub fn set_cookie(
    request_headers: &HeaderMap,
    name: &str,
    value: &str,
    max_age_s: i64,
) -> (HeaderName, String) {
    let mut cookie = format!("{name}={value}; Path=/; Max-Age={max_age_s}; HttpOnly; SameSite=Strict");
    if is_https_page(request_headers) {
        cookie = format!("__Host-{cookie}; Secure");
    }
    (header::SET_COOKIE, cookie)
}
