//! Fetches the state of rule groups from the peer rulers that evaluate them. Only a group's owner has the
//! result of its last evaluation.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::HeaderMap;
use futures::future::join_all;
use serde_json::Value;
use tricord_http_server::fetch_from_peer;

/// The merged responses of all peers.
#[derive(Debug, Default)]
pub(super) struct PeerGroups {
    /// The groups by file and name, with only the rules that match the request's filters.
    pub(super) groups: BTreeMap<(String, String), Value>,
    /// One warning per peer whose request failed.
    pub(super) warnings: Vec<String>,
}

/// Requests `/api/v1/rules` concurrently from each base URL in `owners`.
pub(super) async fn fetch_groups(
    owners: &BTreeSet<String>,
    parameters: &[(String, String)],
    headers: &HeaderMap,
) -> PeerGroups {
    let mut peer_groups = PeerGroups::default();
    let requests =
        owners.iter().map(|owner| fetch_from_peer::<Value>(owner, "/api/v1/rules", parameters, headers));

    for (owner, response) in owners.iter().zip(join_all(requests).await) {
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
