//! Backup and restore of the configuration store.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use tricord_metadata_client::namespaces::{NOTIFICATIONS, Namespace, RETENTION, RULE_GROUPS, USERS};
use tricord_metadata_client::{ClusterHandle, RecordChange, RuleKey, StoredRetention};
use tricord_model::Tenant;

use crate::progress::ProgressReporter;

/// The value of each record, by collection and key.
type RecordsByCollection = BTreeMap<String, BTreeMap<String, String>>;

/// The configuration store in a manifest. Two namespaces have their own fields, because stored backups and release 0.3.0 use them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConfigurationBackup {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    rules: Vec<StoredRuleGroup>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    notification_state: RecordsByCollection,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    collections: RecordsByCollection,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredRuleGroup {
    #[serde(flatten)]
    key: RuleKey,
    /// The group's definition in YAML.
    text: String,
}

impl ConfigurationBackup {
    /// Reads all collections from the metadata group. After an error, it keeps those that it has read.
    pub(crate) async fn fetch(&mut self, cluster: &ClusterHandle, timeout: Duration) -> Result<()> {
        let mut result = Ok(());
        for collection in cluster.list_collections(timeout).await?.revisions.into_keys() {
            match cluster.read_records(&collection, 0, true).await {
                Ok(changes) => self.add(&collection, changes.records)?,
                Err(error) => result = Err(error.into()),
            }
        }
        result
    }

    fn add(&mut self, collection: &str, mut records: Vec<RecordChange>) -> Result<()> {
        if let Ok((namespace, _)) = Namespace::parse_collection(collection)
            && let Some(prefixes) = namespace.backup_prefixes
        {
            records.retain(|record| prefixes.iter().any(|prefix| record.key.starts_with(prefix)));
        }

        let field = if NOTIFICATIONS.contains(collection) {
            &mut self.notification_state
        } else {
            &mut self.collections
        };
        for RecordChange { key, value } in records {
            let Some(text) = value else { continue };
            if RULE_GROUPS.contains(collection) {
                self.rules.push(StoredRuleGroup { key: RuleKey::from_record_key(&key)?, text });
            } else {
                field.entry(collection.to_owned()).or_default().insert(key, text);
            }
        }
        Ok(())
    }

    /// Removes the users that are missing from `later`, and gives the others their later password and role. The last administrator
    /// cannot be deleted, so a backup without any users has not read them.
    pub(crate) fn update_users(&mut self, later: &Self, reporter: ProgressReporter) {
        let collection = USERS.collection(&Tenant::default());
        let Some(users) = self.collections.get_mut(&collection) else { return };
        let Some(later_users) = later.collections.get(&collection) else { return };

        users.retain(|name, record| {
            let Some(later_record) = later_users.get(name) else {
                reporter.report_message(format!("user {name} is skipped: it was deleted after the backup"));
                return false;
            };
            record.clone_from(later_record);
            true
        });
    }

    /// Returns a warning if the cluster was started with a shorter retention than that of the backup.
    pub(crate) async fn retention_warning(&self, cluster: &ClusterHandle) -> Option<String> {
        let records = self.collections.get(&RETENTION.collection(&Tenant::default()))?;
        let original: StoredRetention = serde_json::from_str(records.get(StoredRetention::KEY)?).ok()?;
        let current = StoredRetention::read(cluster).await.ok()??;

        (current.age_ms() < original.age_ms()).then(|| {
            format!(
                "data older than this cluster's retention of {} is hidden, and will be deleted after the grace \
                 period; to keep it, restart all processes with --retention {}",
                current.period, original.period
            )
        })
    }

    /// Returns the records to import, by collection.
    pub(crate) fn to_collections(&self) -> BTreeMap<&str, Vec<RecordChange>> {
        let record = |key: String, value: &str| RecordChange { key, value: Some(value.to_owned()) };
        let mut collections: BTreeMap<&str, Vec<RecordChange>> = BTreeMap::new();

        for (name, records) in self.notification_state.iter().chain(&self.collections) {
            collections.insert(name, records.iter().map(|(key, value)| record(key.clone(), value)).collect());
        }
        for group in &self.rules {
            collections
                .entry(RULE_GROUPS.prefix)
                .or_default()
                .push(record(group.key.to_record_key(), &group.text));
        }
        collections
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_manifest_fields_survive_import_and_export() {
        let released = serde_json::json!({
            "rules": [{"tenant": "shop", "namespace": "a/b", "group": "c", "text": "name: c"}],
            "notification_state": {"shop": {"silence/1": "{}"}},
        });
        let parsed: ConfigurationBackup = serde_json::from_value(released.clone()).unwrap();

        let mut exported = ConfigurationBackup::default();
        for (collection, records) in parsed.to_collections() {
            exported.add(collection, records).unwrap();
        }
        let alert = RecordChange { key: "alert/1".to_owned(), value: Some("{}".to_owned()) };
        exported.add("shop", vec![alert]).unwrap();

        assert_eq!(serde_json::to_value(exported).unwrap(), released);
    }
}
