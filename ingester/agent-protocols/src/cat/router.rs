//! Responds to the router request, with which a CAT client gets its server address and sampling rate.
//!
//! HTTP servers reject the C client's request: its method is `Get`, and its `Host` header has no colon.

use std::net::{SocketAddr, SocketAddrV4};

use http::Uri;

const ROUTER_PATH: &str = "/cat/s/router";
/// The Java client requires all of these settings. They make it send every transaction in its own tree.
const CLIENT_SETTINGS: [(&str, &str); 5] = [
    ("sample", "1.0"),
    ("block", "false"),
    ("multiInstances", "false"),
    ("startTransactionTypes", ""),
    ("matchTransactionTypes", ""),
];

/// Returns the HTTP response to a request that arrived at `local_address`.
#[must_use]
pub fn router_response(request: &[u8], local_address: SocketAddr) -> String {
    let request = String::from_utf8_lossy(request);
    let target = request.split_ascii_whitespace().nth(1).unwrap_or_default();
    // Clients do not escape the query, so it may not be valid in a URI.
    let (url, query) = target.split_once('?').unwrap_or((target, ""));
    let Some(url) = url.parse::<Uri>().ok().filter(|url| url.path() == ROUTER_PATH) else {
        return http_response(
            "404 Not Found",
            "text/plain",
            &format!("this port serves only {ROUTER_PATH}\n"),
        );
    };

    let routers = match requested_address(&url, &request) {
        Some(address) => format!("{address};"),
        None => format!("{};", SocketAddr::new(local_address.ip().to_canonical(), local_address.port())),
    };
    let settings = [("routers", routers.as_str())].into_iter().chain(CLIENT_SETTINGS);

    let (content_type, body) = match query.split('&').find_map(|parameter| parameter.strip_prefix("op=")) {
        Some("json") => {
            let members: Vec<_> = settings.map(|(key, value)| format!(r#""{key}":"{value}""#)).collect();
            ("application/json", format!(r#"{{"kvs":{{{}}}}}"#, members.join(",")))
        }
        Some("xml") => {
            let elements: Vec<_> =
                settings.map(|(key, value)| format!(r#"<property id="{key}" value="{value}"/>"#)).collect();
            ("application/xml", format!("<property-config>{}</property-config>", elements.concat()))
        }
        _ => ("text/plain", routers.clone()),
    };

    http_response("200 OK", content_type, &body)
}

/// Returns the `HOST:PORT` that the client connected to, which differs from the local address behind a load
/// balancer. The result needs no escaping in JSON or XML.
fn requested_address<'a>(url: &'a Uri, request: &'a str) -> Option<&'a str> {
    if let Some(authority) = url.authority() {
        // The C client sends an absolute URL, and accepts only IPv4 addresses in the response.
        return Some(authority.as_str()).filter(|address| address.parse::<SocketAddrV4>().is_ok());
    }
    let mut headers = request.lines().filter_map(|line| line.split_once(':'));
    let address = headers.find(|(name, _)| name.eq_ignore_ascii_case("host"))?.1.trim();
    let (host, port) = address.split_once(':')?;
    let is_host_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    (is_host_name && port.parse::<u16>().is_ok()).then_some(address)
}

fn http_response(status: &str, content_type: &str, body: &str) -> String {
    let headers =
        format!("Content-Type: {content_type}\r\nContent-Length: {}\r\nConnection: close", body.len());
    format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}")
}
