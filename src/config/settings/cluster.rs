//! The settings that apply only when a cluster is created.

use super::Settings;

/// The values that a file, variable or flag sets explicitly.
pub(crate) struct ClusterSettings {
    replicas: Option<u32>,
    min_insync: Option<u32>,
    shards: Option<u32>,
}

impl Settings {
    /// Returns the explicit settings that an existing cluster ignores.
    pub(crate) fn cluster_settings(&self) -> ClusterSettings {
        let shards = self.has_explicit_shards.then_some(self.shards);
        ClusterSettings { replicas: self.replicas, min_insync: self.min_insync, shards }
    }
}

impl ClusterSettings {
    /// Logs a warning for each setting that differs from the value that the cluster has stored.
    pub(crate) fn warn_if_different(&self, replicas: u32, min_insync: u32, shards: u32) {
        for (flag, configured, stored) in
            [("--replicas", self.replicas, replicas), ("--min-insync", self.min_insync, min_insync)]
        {
            if let Some(configured) = configured.filter(|configured| *configured != stored) {
                tracing::warn!(
                    "ignoring {flag} {configured}, because the cluster already exists with {stored}; to \
                     change it, run `tricord cluster set {flag} {configured}`"
                );
            }
        }

        if let Some(configured) = self.shards.filter(|configured| *configured != shards) {
            tracing::warn!(
                "ignoring --shards {configured}, because the cluster already exists with {shards}; to change \
                 it, run `tricord cluster backup`, and `tricord cluster restore` in a new cluster with \
                 --shards {configured}"
            );
        }
    }
}
