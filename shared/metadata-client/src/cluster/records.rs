//! Calls that read and change the collections of the configuration store, which hold opaque strings by key.
//!
//! A caller keeps a copy of the records and its revision. It computes changes from the copy and commits them
//! with snapshot isolation. Every response has the changes that bring the copy up to date.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tricord_routing::ShardMap;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, Metadata};

use super::ClusterHandle;
use crate::namespaces::{INGESTER_WRITABLE, RULE_GROUPS};

/// Total timeout of a read or commit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout for a call to one member. It leaves time to find the successor of a paused leader.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The delay before a failed refresh of a watched copy is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time by which a refresh delays a request.
const READ_REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// Members confirm the shard map every second while they have a leader, so an older map indicates an outage.
const MAX_CONFIRMED_MAP_AGE: Duration = Duration::from_secs(3);
/// Size at which a batch of imported records ends. Members must replicate it between two Raft heartbeats.
const IMPORT_BATCH_BYTES: usize = 256 << 10;
/// Maximum number of records in a batch. Each rule group takes its own Raft log entry.
const MAX_IMPORT_BATCH_RECORDS: usize = 128;

impl ClusterHandle {
    /// Returns the changes to a collection after `since_revision`. Returns all records if that revision
    /// is 0, too old or unknown.
    ///
    /// A read that is not linearizable may miss recent commits, but never returns an earlier revision of the
    /// caller's copy.
    ///
    /// # Errors
    /// The last error if no leader responds within a few seconds.
    #[tricord_runtime::boxed_future]
    pub async fn read_records(
        &self,
        collection: &str,
        since_revision: u64,
        is_linearizable: bool,
    ) -> Result<pb::RecordChanges, Error> {
        if RULE_GROUPS.contains(collection) {
            return self.read_rule_records(since_revision, REQUEST_TIMEOUT).await;
        }

        let request = pb::ReadRecordsRequest {
            cluster_id: self.wait_for_cluster_id(REQUEST_TIMEOUT).await?,
            collection: collection.to_owned(),
            since_revision,
            is_linearizable,
        };

        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.read_records(request).await }
        };
        self.members()?.call_with_attempt_timeout(REQUEST_TIMEOUT, ATTEMPT_TIMEOUT, rpc).await
    }

    /// Applies `changes` atomically, unless one of their keys was written after `base_revision` or that
    /// revision is too old or unknown. Returns whether they were applied, and the changes after
    /// `base_revision`. Unless the returned changes are complete, they omit the keys that this commit wrote
    /// last.
    ///
    /// `commit_id` must be unique. Repeating a call with the same arguments does not apply it twice.
    ///
    /// # Errors
    /// `Limit` if the commit or the records would be too large, `Invalid` if the namespace needs a finalized
    /// upgrade, or the last error if no leader responds within a few seconds. In the last case, the changes
    /// may still be applied.
    #[tricord_runtime::boxed_future]
    pub async fn commit_records(
        &self,
        collection: &str,
        base_revision: u64,
        commit_id: u64,
        changes: Vec<pb::RecordChange>,
    ) -> Result<(bool, pb::RecordChanges), Error> {
        let request = pb::CommitRecordsRequest {
            cluster_id: self.wait_for_cluster_id(REQUEST_TIMEOUT).await?,
            collection: collection.to_owned(),
            base_revision,
            commit_id,
            changes,
        };

        let is_ingester_writable = INGESTER_WRITABLE.iter().any(|namespace| namespace.contains(collection));
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move {
                if is_ingester_writable {
                    member.commit_spread_streams(request).await
                } else {
                    member.commit_records(request).await
                }
            }
        };
        let response =
            self.members()?.call_with_attempt_timeout(REQUEST_TIMEOUT, ATTEMPT_TIMEOUT, rpc).await?;
        let changes = response.changes.ok_or_else(|| Error::internal("commit response has no revision"))?;
        Ok((response.is_committed, changes))
    }

    /// Calls `refresh` now, after each change to the store, and every second while it fails. Never returns.
    pub async fn watch_store<F: Future<Output = Result<(), Error>>>(&self, mut refresh: impl FnMut() -> F) {
        let mut changes = self.subscribe_store();
        loop {
            changes.mark_unchanged();
            match refresh().await {
                // The sender lives as long as this handle.
                Ok(()) => _ = changes.changed().await,
                Err(error) => {
                    tracing::debug!(%error, "cannot refresh a copy of the configuration store; will retry");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    /// Runs the `refresh` of a watched copy before a request reads it, because a watch lags behind the changes that other
    /// processes have acknowledged. Without a quorum, the request uses the copy as it is. `refresh` may be canceled.
    pub async fn refresh_for_read(&self, refresh: impl Future<Output = Result<(), Error>>) {
        if self.map_age() > MAX_CONFIRMED_MAP_AGE {
            return;
        }

        let result = tokio::time::timeout(READ_REFRESH_TIMEOUT, refresh).await;
        if !matches!(result, Ok(Ok(()))) {
            tracing::debug!(
                ?result,
                "cannot refresh the configuration; serving the request from the last copy"
            );
        }
    }

    /// Returns the shard map after a [refresh](Self::refresh_for_read). It is too expensive for writes and queries.
    #[tricord_runtime::boxed_future]
    pub async fn latest_map(&self) -> Arc<ShardMap> {
        let refresh = async {
            let version = self.status(READ_REFRESH_TIMEOUT).await?.map.map_or(0, |map| map.version);
            self.wait_for(READ_REFRESH_TIMEOUT, |map| map.version >= version).await.map(drop)
        };
        self.refresh_for_read(refresh).await;
        self.map()
    }

    /// Returns a receiver that is notified within about a second of any change to the store.
    #[must_use]
    pub fn subscribe_store(&self) -> watch::Receiver<u64> {
        self.0.store_version.subscribe()
    }

    /// Lists all collections in `revisions`.
    ///
    /// # Errors
    /// The last error if no leader responds within `timeout`.
    #[tricord_runtime::boxed_future]
    pub async fn list_collections(&self, timeout: Duration) -> Result<pb::ListRecordTenantsResponse, Error> {
        let request = pb::ListRecordTenantsRequest { cluster_id: self.wait_for_cluster_id(timeout).await? };
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.list_record_tenants(request).await }
        };
        self.call_leader(timeout, rpc).await
    }

    /// Adds records from a backup or a mirror to a collection. Repeating the call is safe. It replaces rule
    /// groups, but keeps other existing records, which a user may have changed after an interrupted restore.
    ///
    /// # Errors
    /// The last error if no leader stores a batch within `timeout`.
    #[tricord_runtime::boxed_future]
    pub async fn import_collection(
        &self,
        collection: &str,
        records: Vec<pb::RecordChange>,
        timeout: Duration,
    ) -> Result<(), Error> {
        let empty_batch =
            pb::ImportRecordsRequest { collection: collection.to_owned(), ..Default::default() };
        let mut batch = empty_batch.clone();
        let mut batch_bytes = 0;

        for record in records {
            if batch_bytes >= IMPORT_BATCH_BYTES || batch.records.len() >= MAX_IMPORT_BATCH_RECORDS {
                self.send_import(batch, timeout).await?;
                batch = empty_batch.clone();
                batch_bytes = 0;
            }
            batch_bytes += record.key.len() + record.value.as_ref().map_or(0, String::len);
            batch.records.push(record);
        }

        // An empty collection is created too, so that it supersedes the outdated mirrors of offline nodes.
        self.send_import(batch, timeout).await
    }

    /// Opens the store of a recovered metadata group to clients, after all collections have been imported.
    ///
    /// # Errors
    /// The last error if no leader responds within `timeout`.
    pub async fn finish_recovery(&self, timeout: Duration) -> Result<(), Error> {
        self.send_import(pb::ImportRecordsRequest { ends_recovery: true, ..Default::default() }, timeout)
            .await
    }

    async fn send_import(
        &self,
        mut request: pb::ImportRecordsRequest,
        timeout: Duration,
    ) -> Result<(), Error> {
        request.cluster_id = self.wait_for_cluster_id(timeout).await?;
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.import_records(request).await }
        };
        self.members()?.call_with_attempt_timeout(timeout, timeout, rpc).await?;
        Ok(())
    }
}
