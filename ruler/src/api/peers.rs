//! Fetches rule groups from the other rulers. Only the ruler that evaluates a group has its results, and a group
//! from a file is unknown to the rulers without the file.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::{HeaderMap, HeaderValue};
use futures::future::join_all;
use jiff::Timestamp;
use serde_json::Value;
use tricord_http_server::fetch_from_peer;
use tricord_model::Tenant;

use crate::groups::GroupKey;

/// The merged responses of all peers.
#[derive(Debug, Default)]
pub(super) struct PeerGroups {
    /// The most recently evaluated copy of each group, with only the rules that match the request's filters.
    pub(super) groups: BTreeMap<GroupKey, Value>,
    /// One message per peer whose request failed.
    pub(super) failures: Vec<String>,
}

impl PeerGroups {
    /// Adds the groups of a response, which also lists the groups that the peer has but does not evaluate.
    fn add(&mut self, tenant: &Tenant, mut response: Value) {
        let Some(Value::Array(groups)) = response.pointer_mut("/data/groups").map(Value::take) else {
            return;
        };
        for group in groups {
            let text = |field: &str| group[field].as_str().unwrap_or_default().to_owned();
            let key = GroupKey { tenant: tenant.clone(), namespace: text("file"), name: text("name") };

            if self.groups.get(&key).is_none_or(|known| recency(known) < recency(&group)) {
                self.groups.insert(key, group);
            }
        }
    }
}

/// Returns whether any rule of a rendered group has been evaluated.
pub(super) fn has_results(group: &Value) -> bool {
    group["rules"].as_array().into_iter().flatten().any(|rule| rule["health"] != "unknown")
}

/// Orders the copies of a group. Two rulers have results if the previous one has not noticed a handover yet.
fn recency(group: &Value) -> (bool, Option<Timestamp>) {
    (has_results(group), group["lastEvaluation"].as_str().and_then(|text| text.parse().ok()))
}

/// Requests `/api/v1/rules` concurrently from each base URL in `peers`. Each tenant has its own request, because a
/// response does not name the tenant of a group.
pub(super) async fn fetch_groups(
    mut peers: Vec<String>,
    tenants: &BTreeSet<Tenant>,
    parameters: &[(String, String)],
    headers: &HeaderMap,
) -> PeerGroups {
    let mut peer_groups = PeerGroups::default();
    for tenant in tenants {
        let mut headers = headers.clone();
        if let Ok(name) = HeaderValue::from_str(tenant.as_str()) {
            headers.insert(Tenant::HEADER, name);
        }

        let requests =
            peers.iter().map(|peer| fetch_from_peer::<Value>(peer, "/api/v1/rules", parameters, &headers));
        let responses = join_all(requests).await;

        // A failed peer gets no further requests, so that its timeouts do not add up.
        for (peer, response) in std::mem::take(&mut peers).into_iter().zip(responses) {
            match response {
                Ok(response) => {
                    peer_groups.add(tenant, response);
                    peers.push(peer);
                }
                Err(error) => peer_groups.failures.push(format!(
                    "partial result: cannot get the rules and alerts of proxy {peer}: {error}"
                )),
            }
        }
    }
    peer_groups
}

/// Returns the warnings of the peers that respond. Only a ruler that sends alerts notices a failing Alertmanager.
pub(super) async fn fetch_alertmanager_warnings(peers: &[String], headers: &HeaderMap) -> Vec<String> {
    let requests =
        peers.iter().map(|peer| fetch_from_peer::<Value>(peer, "/api/v1/alertmanagers", &[], headers));
    let responses: Vec<Value> = join_all(requests).await.into_iter().flatten().collect();

    let warnings = responses.iter().filter_map(|response| response["warnings"].as_array()).flatten();
    warnings.filter_map(Value::as_str).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keeps_the_latest_results_in_any_order() {
        let group = |health: &str, time: &str| json!({ "file": "f", "name": "g", "lastEvaluation": time, "rules": [{ "health": health }] });
        let latest = group("err", "2026-01-01T00:00:00.5Z");
        let mut copies =
            [group("unknown", "0001-01-01T00:00:00Z"), group("ok", "2026-01-01T00:00:00Z"), latest.clone()];

        for _ in 0..copies.len() {
            copies.rotate_left(1);
            let mut merged = PeerGroups::default();
            for copy in &copies {
                merged.add(&Tenant::default(), json!({ "data": { "groups": [copy] } }));
            }
            assert_eq!(Vec::from_iter(merged.groups.values()), [&latest]);
        }
    }
}
