//! Requests for profiles of scrape targets, in the configuration store. Proxies write them, and scrapers watch them.

use serde::{Deserialize, Serialize};
use tricord_model::Labels;

use crate::namespaces::{Namespace, PROFILE_REQUESTS};
use crate::object_collection::StoredObject;

/// A request to pull profiles now. Its name is the ID of the incident that needs them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProfileRequest {
    /// The time of the request, in Unix milliseconds.
    pub time_ms: i64,
    /// The [keys](Self::target_key) of the targets, in order of preference. A key only selects among the targets
    /// that a scraper has discovered, so a request cannot supply an address.
    pub targets: Vec<u64>,
}

impl ProfileRequest {
    /// Returns the key of the target whose `up` series has these identity labels in the resource catalog.
    #[must_use]
    pub fn target_key(identity: &Labels) -> u64 {
        identity.fingerprint() as u64
    }
}

impl StoredObject for ProfileRequest {
    const NAMESPACE: &'static Namespace = &PROFILE_REQUESTS;
}
