//! Digests of the settings and files that must be equal on all processes. The metadata leader compares them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::config::{Settings, digest};
use crate::server::ProcessRole;

/// The settings that each role reports. The path of a file is reported only if it is empty.
const SHARED_SETTINGS: [(ProcessRole, &[&str]); 4] = [
    (ProcessRole::Metadata, &["metadata_service.rule_lease"]),
    (
        ProcessRole::Querier,
        &[
            "retention",
            "retention_size",
            "retention_classes",
            "retention_logs",
            "cold_storage",
            "cold_after",
            "downsampling",
            "traces_full_retention",
            "trace_rules",
            "querier.lease",
            "querier.grace",
            "querier.span_metrics",
        ],
    ),
    (
        ProcessRole::Ingester,
        &[
            "log_rules",
            "ingester.ha_replica_label",
            "ingester.ha_cluster_label",
            "ingester.ha_failover_timeout",
            "ingester.limits",
            "ingester.otlp",
            "ingester.spread_streams_above",
        ],
    ),
    (
        ProcessRole::Proxy,
        &["federation", "proxy.lookback_delta", "rules.evaluation_interval", "rules.incident_notifications"],
    ),
];

/// The current digests by the name of the setting. Clones share them.
#[derive(Clone, Default)]
pub(super) struct SettingDigests(Arc<Mutex<BTreeMap<&'static str, u64>>>);

impl SettingDigests {
    /// Adds the settings of `role`, except for the files that already have a digest.
    pub(super) fn add_settings(&self, role: ProcessRole, settings: &Settings) {
        let settings = serde_json::to_value(settings).unwrap_or_default();
        let lists = SHARED_SETTINGS.iter().filter(|(owner, _)| role == *owner || role == ProcessRole::All);

        for name in lists.flat_map(|(_, names)| *names) {
            let value = settings.pointer(&format!("/{}", name.replace('.', "/")));
            debug_assert!(value.is_some(), "unknown setting {name}");
            self.0.lock().entry(name).or_insert(digest(value));
        }
    }

    /// Replaces the digest of a setting with that of its `files`.
    pub(super) fn set_files(&self, files: impl Iterator<Item = (&'static str, u64)>) {
        let files: Vec<_> = files.collect();
        if let Some((name, _)) = files.first() {
            self.0.lock().insert(name, digest(&files));
        }
    }

    pub(super) fn to_vec(&self) -> Vec<(String, u64)> {
        self.0.lock().iter().map(|(name, digest)| ((*name).to_owned(), *digest)).collect()
    }
}
