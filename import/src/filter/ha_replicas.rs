//! Removes the replica label of HA pairs, as the server does for current samples.
//!
//! The server elects a replica only for series with that label, so it stores a standby's history too. Nothing
//! deduplicates an import, which must therefore have only one replica of each HA cluster.

use std::collections::HashMap;

use super::label_value;
use crate::error::Error;

/// Maximum number of HA clusters whose replica is tracked.
const MAX_CLUSTERS: usize = 100_000;

/// The server's HA labels, and the replicas that an import has read.
#[derive(Clone, Debug)]
pub struct HaReplicas {
    cluster_label: String,
    replica_label: String,
    replica_by_cluster: HashMap<String, String>,
    /// Describes the second replica of a cluster.
    conflict: Option<String>,
}

impl HaReplicas {
    /// Takes the names of the labels. An empty `replica_label` means that the server does not deduplicate.
    #[must_use]
    pub fn new(cluster_label: &str, replica_label: &str) -> Option<Self> {
        (!replica_label.is_empty()).then(|| Self {
            cluster_label: cluster_label.to_owned(),
            replica_label: replica_label.to_owned(),
            replica_by_cluster: HashMap::new(),
            conflict: None,
        })
    }

    /// Removes the replica label from a series that has both labels. Returns `false` if the series is from a
    /// second replica, which also makes [`Self::check`] fail.
    pub(crate) fn remove_label(&mut self, labels: &mut Vec<(&str, &str)>) -> bool {
        let name = self.replica_label.as_str();
        let (cluster, replica) = (label_value(labels, &self.cluster_label), label_value(labels, name));
        if cluster.is_empty() || replica.is_empty() {
            return true;
        }

        let first = self.replica_by_cluster.get(cluster);
        if let Some(first) = first.filter(|first| *first != replica) {
            self.conflict = Some(format!(
                "the source has the replicas {first:?} and {replica:?} of the HA cluster {cluster:?}, and merging \
                 them would double the samples; add --match '{{{name}!={replica:?}}}', or --drop-label {name} to \
                 merge them anyway"
            ));
            return false;
        }
        if first.is_none() && self.replica_by_cluster.len() < MAX_CLUSTERS {
            self.replica_by_cluster.insert(cluster.to_owned(), replica.to_owned());
        }

        labels.retain(|label| label.0 != name);
        true
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        self.conflict.clone().map_or(Ok(()), |message| Err(Error::MixedReplicas(message)))
    }
}
