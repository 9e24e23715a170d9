//! Requests to the HTTP API of another process of the cluster, on behalf of a client. They fetch state that
//! only one process has, such as the last evaluation of a rule group or the last scrape of a target.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, header};
use parking_lot::Mutex;
use reqwest::{Certificate, Client, Response};
use serde::de::DeserializeOwned;
use tricord_model::Tenant;

use crate::error::Error;

/// Marks a request from a peer, which must not be forwarded again.
const PEER_REQUEST_HEADER: HeaderName = HeaderName::from_static("x-tricord-asked-for");
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 512 << 20;
/// The tenant and the credentials of the original request.
const FORWARDED_HEADERS: [HeaderName; 2] = [HeaderName::from_static(Tenant::HEADER), header::AUTHORIZATION];

static CLIENTS: Mutex<PeerClients> = Mutex::new(PeerClients { cas: Vec::new(), plain: None, tls: None });

/// The clients for peer requests, which are built on first use.
struct PeerClients {
    /// The DER certificates that are trusted in addition to the system's roots.
    cas: Vec<Vec<u8>>,
    plain: Option<Client>,
    tls: Option<Client>,
}

impl PeerClients {
    fn for_url(&mut self, url: &str) -> Result<Client, reqwest::Error> {
        let is_plain = url.starts_with("http:");
        let cached = if is_plain { &mut self.plain } else { &mut self.tls };
        if let Some(client) = cached {
            return Ok(client.clone());
        }

        // Do not follow redirects, which could leak the client's credentials to another server.
        let builder = Client::builder().timeout(PEER_TIMEOUT).redirect(reqwest::redirect::Policy::none());
        let builder = if is_plain {
            // Plain HTTP needs no root certificates, and the system may not have any.
            builder.tls_certs_only([])
        } else {
            let cas = self.cas.iter().map(|der| Certificate::from_der(der));
            builder.tls_certs_merge(cas.collect::<Result<Vec<_>, _>>()?)
        };
        Ok(cached.insert(builder.build()?).clone())
    }
}

/// Makes [`fetch_from_peer`] trust the DER certificates `cas` in addition to the system's roots.
pub fn set_peer_cas(cas: Vec<Vec<u8>>) {
    *CLIENTS.lock() = PeerClients { cas, plain: None, tls: None };
}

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
    let client = CLIENTS.lock().for_url(url)?;
    let mut request = client.get(url).query(parameters).header(PEER_REQUEST_HEADER, "1");
    for name in FORWARDED_HEADERS {
        if let Some(value) = headers.get(&name) {
            request = request.header(name, value);
        }
    }
    request.send().await?.error_for_status()
}
