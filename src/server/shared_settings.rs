//! Digests of the settings and files that must be equal on all processes. The metadata leader compares them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tricord_metadata_client::ABSENT_FILE_DIGEST;
use tricord_routing::NodeRole;

use crate::config::file::{optional_digest, read_text};
use crate::config::{Settings, digest};

/// The settings that each role reports. The path of a file is reported only if it is empty.
const SHARED_SETTINGS: [(NodeRole, &[&str]); 4] = [
    (NodeRole::Metadata, &["metadata_service.rule_lease"]),
    (
        NodeRole::Querier,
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
        NodeRole::Ingester,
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
    (NodeRole::Proxy, &["federation", "proxy.lookback_delta"]),
];

/// The files whose absence each role reports.
const SHARED_FILES: [(NodeRole, &[&str]); 2] = [
    (NodeRole::Ingester, &["access", "basic_auth_users"]),
    (NodeRole::Proxy, &["access", "basic_auth_users", "alertmanager_config", "dashboards"]),
];

/// The further settings and files of a proxy that evaluates rules.
const RULER_SETTINGS: [&str; 3] =
    ["alertmanager", "rules.evaluation_interval", "rules.incident_notifications"];
const RULER_FILES: [&str; 3] = ["alerting_config", "rule_files", "scrape_config.rule_files"];

/// The current digests by the name of the setting. Clones share them.
#[derive(Clone, Default)]
pub(super) struct SettingDigests(Arc<Mutex<BTreeMap<String, u64>>>);

impl SettingDigests {
    /// Adds the settings and the absent files of `role`, except for the files that already have a digest.
    pub(super) fn add_settings(&self, role: NodeRole, settings: &Settings) {
        let has_role = |owner: NodeRole| role == owner || role == NodeRole::All;
        let names_in = |lists: &[(NodeRole, &[&'static str])]| -> Vec<&'static str> {
            lists
                .iter()
                .filter(|(owner, _)| has_role(*owner))
                .flat_map(|(_, names)| *names)
                .copied()
                .collect()
        };

        let mut names = names_in(&SHARED_SETTINGS);
        let mut files = names_in(&SHARED_FILES);
        if has_role(NodeRole::Proxy) && settings.rules.enabled {
            names.extend(RULER_SETTINGS);
            files.extend(RULER_FILES);
        }

        let values = serde_json::to_value(settings).unwrap_or_default();
        let mut digests = self.0.lock();
        for name in names {
            let value = values.pointer(&format!("/{}", name.replace('.', "/")));
            debug_assert!(value.is_some(), "unknown setting {name}");
            digests.entry(name.to_owned()).or_insert(digest(value));
        }
        for name in files {
            digests.entry(name.to_owned()).or_insert(ABSENT_FILE_DIGEST);
        }

        // This file is read only at startup.
        if has_role(NodeRole::Proxy) {
            let text = read_text(&settings.proxy.entity_definitions).ok();
            digests.insert("proxy.entity_definitions".to_owned(), optional_digest(text));
        }
    }

    /// Replaces the digest of a setting with that of its `files`.
    pub(super) fn set_files(&self, files: impl Iterator<Item = (String, u64)>) {
        let files: Vec<_> = files.collect();
        if let Some((name, first)) = files.first() {
            let present = (*first != ABSENT_FILE_DIGEST).then_some(&files);
            self.0.lock().insert(name.clone(), optional_digest(present));
        }
    }

    pub(super) fn to_vec(&self) -> Vec<(String, u64)> {
        self.0.lock().clone().into_iter().collect()
    }
}
