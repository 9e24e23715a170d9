//! Calls that read and change rule groups, and that join the set of processes evaluating them.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind, Metadata};

use super::ClusterHandle;
use super::leases::{ATTEMPT_TIMEOUT, LeaseRenewer, RuleLeases};
use crate::rules::{RuleGroups, RuleKey};

/// This process's cache of the rule groups.
#[derive(Default)]
pub(super) struct RuleCache {
    /// The newest revision that the shard map watch has reported.
    pub(super) revision: Arc<watch::Sender<u64>>,
    /// The most recently fetched rule groups.
    groups: Mutex<Arc<RuleGroups>>,
}

impl ClusterHandle {
    /// Fetches the current rule groups. Only the changes since the last call are transferred.
    ///
    /// # Errors
    /// The last error if no leader responds within `timeout`.
    pub async fn rule_groups(&self, timeout: Duration) -> Result<Arc<RuleGroups>, Error> {
        let cached = self.0.rules.groups.lock().clone();
        let response = self.fetch_rule_changes(cached.revision, timeout).await?;
        if response.revision == cached.revision {
            return Ok(cached);
        }
        let is_full_snapshot = response.whole;
        let groups = Arc::new(cached.with_changes(response)?);
        let mut latest = self.0.rules.groups.lock();
        if is_full_snapshot || latest.revision < groups.revision {
            latest.clone_from(&groups);
        }
        Ok(groups)
    }

    /// Returns the changes to the rule groups after revision `since` as records.
    pub(super) async fn read_rule_records(
        &self,
        since: u64,
        timeout: Duration,
    ) -> Result<pb::RecordChanges, Error> {
        let response = self.fetch_rule_changes(since, timeout).await?;
        let removed = response.removed.into_iter().map(|key| (Some(key), None));
        let changed = response.groups.into_iter().map(|group| (group.key, Some(group.text)));

        let mut records = Vec::new();
        for (key, value) in removed.chain(changed) {
            records.push(pb::RecordChange { key: RuleKey::from_proto(key)?.to_record_key(), value });
        }
        Ok(pb::RecordChanges {
            revision: response.revision,
            is_complete: response.whole || since == 0,
            records,
        })
    }

    async fn fetch_rule_changes(
        &self,
        revision: u64,
        timeout: Duration,
    ) -> Result<pb::RuleGroupsResponse, Error> {
        let request =
            pb::RuleGroupsRequest { cluster_id: self.wait_for_cluster_id(timeout).await?, revision };
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.rule_groups(request).await }
        };
        self.call_leader(timeout, rpc).await
    }

    /// Returns a receiver for the revision of [`ClusterHandle::rule_groups`]. It is notified shortly after a
    /// rule group or the assignment of buckets changes. The value is 0 until the metadata service first
    /// reports a revision.
    #[must_use]
    pub fn subscribe_rules(&self) -> watch::Receiver<u64> {
        self.0.rules.revision.subscribe()
    }

    /// Creates or replaces a rule group, or deletes it if `text` is `None`. Returns the group's revision, or
    /// 0 after a deletion. The text is not validated.
    ///
    /// If `expected_revision` is set, the group must currently have that revision, with 0 for a group that
    /// does not exist. The check is skipped if the group is already in the requested state, so that a retry
    /// after a lost response succeeds.
    ///
    /// # Errors
    /// `Conflict` if the revision differs, `Limit` if the group is too
    /// large or there are too many groups, `Invalid` for an invalid name, or the last error if no leader
    /// responds within `timeout`.
    pub async fn set_rule_group(
        &self,
        key: &RuleKey,
        expected_revision: Option<u64>,
        text: Option<&str>,
        timeout: Duration,
    ) -> Result<u64, Error> {
        let request = pb::SetRuleGroupRequest {
            cluster_id: self.wait_for_cluster_id(timeout).await?,
            key: Some(key.to_proto()),
            expected: expected_revision,
            text: text.map(str::to_owned),
        };
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.set_rule_group(request).await }
        };
        Ok(self.call_leader(timeout, rpc).await?.revision)
    }

    /// Joins the processes that evaluate rules and starts acquiring leases. `address` is the `host:port` at
    /// which other processes can query this process's rules. Buckets are spread evenly over the live
    /// processes, and a bucket is never leased to two processes at the same time. This process gets
    /// none while another one has fewer `unusable_receivers`, or has notification files while this one has none.
    /// `file_groups` has the [`RuleKey::file_group_id`] of each group that this process has loaded from a file. Must
    /// be called within a Tokio runtime.
    ///
    /// # Errors
    /// `Unavailable` if the shard map is fixed, because there is no metadata service to grant leases.
    pub fn start_rule_leases(
        &self,
        address: &str,
        unusable_receivers: Arc<AtomicU32>,
        has_notification_files: bool,
        file_groups: watch::Receiver<Vec<u32>>,
    ) -> Result<RuleLeases, Error> {
        let members = self.members()?.fork(ATTEMPT_TIMEOUT);
        Ok(LeaseRenewer::new(
            self.clone(),
            members,
            address,
            unusable_receivers,
            has_notification_files,
            file_groups,
        )
        .start())
    }

    /// Waits for the first shard map and returns its cluster ID. Requests carry the ID so that they cannot
    /// read or change another cluster's rule groups or records.
    pub(super) async fn wait_for_cluster_id(&self, timeout: Duration) -> Result<String, Error> {
        self.members()?;
        let map = self.wait_for(timeout, |map| !map.cluster_id.is_empty()).await;
        let unavailable = |_| Error::new(ErrorKind::Unavailable, "the cluster has no shard map yet");
        Ok(map.map_err(unavailable)?.cluster_id.clone())
    }
}
