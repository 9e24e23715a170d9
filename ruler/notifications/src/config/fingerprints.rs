//! Recognizes an integration that has moved to another position in its receiver.

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;
use tricord_yaml::OrderedValue;

use crate::digest::hex_digest;

/// Fingerprints are stored, so they are too short to confirm a guess of a secret.
const FINGERPRINT_BYTES: usize = 2;

/// A digest of the settings of each integration, by the names of its receiver and of itself.
#[derive(Clone)]
pub(crate) struct IntegrationFingerprints(HashMap<String, BTreeMap<String, String>>);

impl IntegrationFingerprints {
    /// Reads an Alertmanager file. The caller validates it.
    pub(super) fn new(text: &str) -> Self {
        let file: ReceiverList = tricord_yaml::from_str(text).unwrap_or_default();
        Self(file.receivers.iter().filter_map(read_receiver).collect())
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

/// The receivers of an Alertmanager file. The order of an integration's keys is part of its stored fingerprint.
#[derive(Default, Deserialize)]
struct ReceiverList {
    receivers: Vec<OrderedValue>,
}

fn read_receiver(receiver: &OrderedValue) -> Option<(String, BTreeMap<String, String>)> {
    let OrderedValue::Map(fields) = receiver else { return None };
    let OrderedValue::Scalar(name) = fields.get("name")? else { return None };

    let mut fingerprints = BTreeMap::new();
    for (key, list) in fields {
        let (Some(kind), OrderedValue::List(list)) = (key.strip_suffix("_configs"), list) else { continue };
        for (index, settings) in list.iter().enumerate() {
            fingerprints.insert(format!("{kind}[{index}]"), hex_digest(settings, FINGERPRINT_BYTES));
        }
    }

    Some((name.as_str()?.to_owned(), fingerprints))
}
