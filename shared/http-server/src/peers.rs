//! Requests to the HTTP API of another process of the cluster, on behalf of a client. They fetch state that
//! only one process has, such as the last evaluation of a rule group or the last scrape of a target.

use std::sync::OnceLock;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, header};
use reqwest::{Client, Response};
use serde::de::DeserializeOwned;
use tricord_model::Tenant;

use crate::error::Error;

/// Marks a request from a peer, which must not be forwarded again.
const PEER_REQUEST_HEADER: HeaderName = HeaderName::from_static("x-tricord-asked-for");
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 512 << 20;
/// The tenant and the credentials of the original request.
const FORWARDED_HEADERS: [HeaderName; 2] = [HeaderName::from_static(Tenant::HEADER), header::AUTHORIZATION];

/// Returns whether a request was sent by [`fetch_from_peer`].
#[must_use]
pub fn is_peer_request(headers: &HeaderMap) -> bool {
    headers.contains_key(PEER_REQUEST_HEADER)
}

/// Requests `path` from the process at `base_url` with the tenant and the credentials in `headers`, and
/// parses the response as JSON.
///
/// # Errors
/// A user-facing message if the request fails or times out, or if the response is invalid or too large.
pub async fn fetch_from_peer<T: DeserializeOwned>(
    base_url: &str,
    path: &str,
    parameters: &[(String, String)],
    headers: &HeaderMap,
) -> Result<T, Error> {
    let url = format!("{base_url}{path}");
    let mut response =
        send(&url, parameters, headers).await.map_err(|error| Error::Peer(error.to_string()))?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| Error::Peer(error.to_string()))? {
        if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Err(Error::Peer(format!("the response exceeds the limit of {MAX_RESPONSE_BYTES} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    serde_json::from_slice(&body).map_err(|error| Error::Peer(format!("invalid response: {error}")))
}

async fn send(
    url: &str,
    parameters: &[(String, String)],
    headers: &HeaderMap,
) -> Result<Response, reqwest::Error> {
    static CLIENT: OnceLock<Client> = OnceLock::new();
    let client = match CLIENT.get() {
        Some(client) => client,
        None => {
            // Do not follow redirects, which could leak the client's credentials to another server.
            let mut client =
                Client::builder().timeout(PEER_TIMEOUT).redirect(reqwest::redirect::Policy::none());
            if url.starts_with("http:") {
                // Plain HTTP needs no root certificates, and the system may not have any.
                client = client.tls_certs_only([]);
            }
            let client = client.build()?;
            CLIENT.get_or_init(|| client)
        }
    };
    let mut request = client.get(url).query(parameters).header(PEER_REQUEST_HEADER, "1");
    for name in FORWARDED_HEADERS {
        if let Some(value) = headers.get(&name) {
            request = request.header(name, value);
        }
    }
    request.send().await?.error_for_status()
}
