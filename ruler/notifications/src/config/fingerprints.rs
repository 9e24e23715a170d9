//! Recognizes an integration that has moved to another position in its receiver.

use std::collections::{BTreeMap, HashMap};

use serde_yaml_ng::Value;

use crate::digest::hex_digest;

/// Fingerprints are stored, so they are too short to confirm a guess of a secret.
const FINGERPRINT_BYTES: usize = 2;

/// A digest of the settings of each integration, by the names of its receiver and of itself.
#[derive(Clone)]
pub(crate) struct IntegrationFingerprints(HashMap<String, BTreeMap<String, String>>);

impl IntegrationFingerprints {
    /// Reads an Alertmanager file. The caller validates it.
    pub(super) fn new(text: &str) -> Self {
        let file: Value = tricord_yaml::from_str(text).unwrap_or_default();
        let receivers = file["receivers"].as_sequence().into_iter().flatten();
        Self(receivers.filter_map(read_receiver).collect())
    }

    /// Adds the fingerprints that `other` has for `receiver`, under the name `new_name`.
    pub(super) fn copy_receiver(&mut self, other: &Self, receiver: &str, new_name: &str) {
        self.0.insert(new_name.to_owned(), other.0.get(receiver).cloned().unwrap_or_default());
    }

    pub(crate) fn get(&self, receiver: &str, name: &str) -> Option<&String> {
        self.0.get(receiver)?.get(name)
    }

    /// Returns whether another position has the settings that the integration `name` had.
    pub(crate) fn has_moved(&self, receiver: &str, name: &str, fingerprint: &String) -> bool {
        self.0.get(receiver).is_some_and(|all| {
            all.get(name) != Some(fingerprint) && all.values().any(|other| other == fingerprint)
        })
    }
}

fn read_receiver(receiver: &Value) -> Option<(String, BTreeMap<String, String>)> {
    let mut fingerprints = BTreeMap::new();
    for (key, list) in receiver.as_mapping()? {
        let Some(kind) = key.as_str()?.strip_suffix("_configs") else { continue };
        for (index, settings) in list.as_sequence().into_iter().flatten().enumerate() {
            fingerprints.insert(format!("{kind}[{index}]"), hex_digest(settings, FINGERPRINT_BYTES));
        }
    }

    Some((receiver["name"].as_str()?.to_owned(), fingerprints))
}
