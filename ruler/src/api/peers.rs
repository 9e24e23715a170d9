//! Fetches the state of rule groups from the peer rulers that evaluate them. Only a group's owner has the
//! result of its last evaluation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, header};
use futures::future::join_all;
use reqwest::Client;
use serde_json::Value;
use tricord_model::Tenant;

/// Marks a request from a peer, which must not be forwarded again.
const PEER_REQUEST_HEADER: HeaderName = HeaderName::from_static("x-tricord-asked-for");
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// The tenant and the credentials of the original request.
const FORWARDED_HEADERS: [HeaderName; 2] = [HeaderName::from_static(Tenant::HEADER), header::AUTHORIZATION];

/// The merged responses of all peers.
#[derive(Debug, Default)]
pub(super) struct PeerGroups {
    /// The groups by file and name, with only the rules that match the request's filters.
    pub(super) groups: BTreeMap<(String, String), Value>,
    /// One warning per peer whose request failed.
    pub(super) warnings: Vec<String>,
}

/// Returns whether a request was forwarded by another ruler.
pub(super) fn is_peer_request(headers: &HeaderMap) -> bool {
    headers.contains_key(PEER_REQUEST_HEADER)
}

/// Requests `/api/v1/rules` concurrently from each base URL in `owners`.
pub(super) async fn fetch_groups(
    owners: &BTreeSet<String>,
    parameters: &[(String, String)],
    headers: &HeaderMap,
) -> PeerGroups {
    let mut peer_groups = PeerGroups::default();
    for (owner, response) in owners
        .iter()
        .zip(join_all(owners.iter().map(|owner| fetch_from_peer(owner, parameters, headers))).await)
    {
        let groups = match response {
            Ok(mut response) => response["data"]["groups"].take(),
            Err(error) => {
                peer_groups.warnings.push(format!(
                    "the state of some rules is unknown because the request to {owner} failed: {error}"
                ));
                continue;
            }
        };
        let Value::Array(groups) = groups else { continue };
        let as_string = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        peer_groups.groups.extend(
            groups.into_iter().map(|group| ((as_string(&group["file"]), as_string(&group["name"])), group)),
        );
    }
    peer_groups
}

async fn fetch_from_peer(
    owner: &str,
    parameters: &[(String, String)],
    headers: &HeaderMap,
) -> Result<Value, reqwest::Error> {
    static CLIENT: OnceLock<Client> = OnceLock::new();
    let client = match CLIENT.get() {
        Some(client) => client,
        None => {
            // Do not follow redirects, which could leak the client's credentials to another server.
            let mut client =
                Client::builder().timeout(PEER_TIMEOUT).redirect(reqwest::redirect::Policy::none());
            if owner.starts_with("http:") {
                // Plain HTTP needs no root certificates, and the system may not have any.
                client = client.tls_certs_only([]);
            }
            let client = client.build()?;
            CLIENT.get_or_init(|| client)
        }
    };
    let mut request =
        client.get(format!("{owner}/api/v1/rules")).query(parameters).header(PEER_REQUEST_HEADER, "1");
    for name in FORWARDED_HEADERS {
        if let Some(value) = headers.get(&name) {
            request = request.header(name, value);
        }
    }
    request.send().await?.error_for_status()?.json().await
}
