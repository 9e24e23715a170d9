//! The rule groups of a cluster: those stored in metadata, which the HTTP API can change, and those from rule
//! files, which are read-only. Metadata leases each group to one of the processes that have it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tricord_metadata_client::{ClusterHandle, ErrorKind, Precondition, RuleGroups, RuleKey, RuleLeases};
use tricord_model::Tenant;
use tricord_rules::RuleGroup;
use tricord_runtime::Shutdown;

use crate::groups::{GroupKey, GroupMap, GroupSet, GroupStore, GroupStoreError, group_etag};

const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const PLACEMENT_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Groups with their revisions, so that only changed groups are parsed again.
type ParsedGroups = BTreeMap<GroupKey, (u64, Arc<RuleGroup>)>;

/// All rule groups of a cluster, and the leases of this process.
pub struct ClusterGroupStore {
    cluster: ClusterHandle,
    /// The HTTP address of this process, as `host:port`.
    own_address: String,
    scheme: &'static str,
    unusable_receivers: Arc<AtomicU32>,
    has_notification_files: bool,
    files: RwLock<GroupMap>,
    /// The IDs of `files`, for lease requests.
    file_group_ids: watch::Sender<Vec<u32>>,
    objects: RwLock<RuleObjectStatus>,
    stored: Mutex<StoredGroups>,
    /// The union of `files` and `stored`.
    all: watch::Sender<Arc<GroupSet>>,
    leases: RwLock<Option<RuleLeases>>,
}

/// The state of the `PrometheusRule` objects in Kubernetes, whose groups count as groups from files.
#[derive(Default)]
pub struct RuleObjectStatus {
    /// The tenant that owns the groups.
    pub tenant: Tenant,
    /// Whether groups are missing, because the objects have not been listed yet.
    pub is_incomplete: bool,
    /// The rejected objects and failing watches, for the rules API.
    pub warnings: Vec<String>,
}

/// The groups stored in metadata, as text and parsed.
#[derive(Default)]
struct StoredGroups {
    raw: Arc<RuleGroups>,
    parsed: ParsedGroups,
}

impl ClusterGroupStore {
    /// Creates an empty store. Other rulers reach this process at `scheme://own_address`. Without notification
    /// files, the process leaves the buckets to the rulers that have some.
    #[must_use]
    pub fn new(
        cluster: ClusterHandle,
        own_address: String,
        scheme: &'static str,
        has_notification_files: bool,
    ) -> Self {
        Self {
            cluster,
            own_address,
            scheme,
            unusable_receivers: Arc::default(),
            has_notification_files,
            files: RwLock::default(),
            file_group_ids: watch::Sender::default(),
            objects: RwLock::default(),
            stored: Mutex::default(),
            all: watch::Sender::default(),
            leases: RwLock::default(),
        }
    }

    /// Returns the number of stored receivers that this process cannot decrypt, which the caller keeps up to date. The
    /// process gives up its leases while another one has fewer.
    #[must_use]
    pub fn unusable_receivers(&self) -> Arc<AtomicU32> {
        Arc::clone(&self.unusable_receivers)
    }

    /// Replaces all groups from rule files.
    pub fn set_files(&self, groups: GroupMap) {
        let ids = groups.keys().map(|key| rule_key(key).file_group_id()).collect();
        *self.files.write() = groups;
        self.file_group_ids.send_replace(ids);
        self.publish();
    }

    /// Replaces the state of the `PrometheusRule` objects. Call it after their groups are set.
    pub fn set_object_status(&self, status: RuleObjectStatus) {
        *self.objects.write() = status;
    }

    /// Returns whether this process holds the lease to send a tenant's notifications.
    #[must_use]
    pub fn has_notification_lease(&self, tenant: &Tenant) -> bool {
        let key = notification_key(tenant);
        self.leases.read().as_ref().is_some_and(|leases| leases.lease(&key).is_some())
    }

    /// Reloads the stored groups whenever metadata reports a change, until shutdown.
    pub(crate) async fn watch_metadata(&self, shutdown: &Shutdown) {
        let mut changed = self.cluster.subscribe_rules();
        let mut loaded_revision = 0;
        while !shutdown.is_triggered() {
            let latest_revision = *changed.borrow_and_update();
            let wait = if latest_revision != loaded_revision {
                match self.refresh().await {
                    Ok(()) => {
                        loaded_revision = latest_revision;
                        continue;
                    }
                    Err(error) => {
                        tracing::debug!(%error, "failed to load rule groups from metadata; keeping the current groups");
                        RETRY_DELAY
                    }
                }
            } else {
                Duration::MAX
            };

            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                _ = changed.changed() => {}
                () = shutdown.cancelled() => {}
            }
        }
    }

    /// Waits until a rule group exists for which `is_wanted` returns true.
    pub(crate) async fn wait_for_group(&self, is_wanted: fn(&GroupKey) -> bool, shutdown: &Shutdown) {
        let mut all = self.all.subscribe();
        tokio::select! {
            _ = all.wait_for(|set| set.groups.keys().any(is_wanted)) => {}
            () = shutdown.cancelled() => {}
        }
    }

    /// Waits until the shards are placed. Before that, every query would fail.
    pub(crate) async fn wait_for_placement(&self, shutdown: &Shutdown) {
        while !shutdown.is_triggered() && !self.cluster.map().is_placed() {
            let _ = tokio::time::timeout(PLACEMENT_POLL_INTERVAL, shutdown.cancelled()).await;
        }
    }

    /// Waits until the `PrometheusRule` objects are listed, because a lease takes groups from other rulers even if
    /// this process does not know them. Does not wait if there is no other ruler.
    pub(crate) async fn wait_for_objects(&self, shutdown: &Shutdown) {
        while !shutdown.is_triggered() && self.objects.read().is_incomplete {
            let stored = self.cluster.rule_groups(METADATA_TIMEOUT).await;
            if stored.is_ok_and(|stored| stored.rulers.is_empty()) {
                return;
            }
            let _ = tokio::time::timeout(RETRY_DELAY, shutdown.cancelled()).await;
        }
    }

    /// Starts requesting and renewing leases, unless that has already started.
    pub(crate) fn acquire_leases(&self) {
        if self.leases.read().is_some() {
            return;
        }
        let file_groups = self.file_group_ids.subscribe();
        match self.cluster.start_rule_leases(
            &self.own_address,
            self.unusable_receivers(),
            self.has_notification_files,
            file_groups,
        ) {
            Ok(leases) => *self.leases.write() = Some(leases),
            Err(error) => {
                tracing::error!(%error, "failed to request rule group leases; this process will not evaluate rules")
            }
        }
    }

    /// Releases all leases, so that other rulers take over without waiting for them to expire.
    pub(crate) async fn release_leases(&self) {
        let leases = self.leases.write().take();
        if let Some(leases) = leases {
            leases.stop().await;
        }
    }

    async fn refresh(&self) -> Result<(), tricord_metadata_client::Error> {
        let raw = self.cluster.rule_groups(METADATA_TIMEOUT).await?;
        let previous = self.stored.lock().parsed.clone();
        let groups = Arc::clone(&raw);
        let parsed = tricord_runtime::blocking(move || parse_changed(&groups, previous)).await;
        let mut stored = self.stored.lock();
        if stored.raw.revision > raw.revision {
            return Ok(());
        }
        (stored.raw, stored.parsed) = (raw, parsed);
        drop(stored);
        self.publish();
        Ok(())
    }

    /// Checks `precondition` against the latest version of a group, and returns the revision that the group must
    /// still have when it is changed.
    async fn expected_revision(
        &self,
        key: &GroupKey,
        precondition: &Precondition,
    ) -> Result<Option<u64>, GroupStoreError> {
        if *precondition == Precondition::Unconditional {
            return Ok(None);
        }

        self.refresh().await.map_err(|error| GroupStoreError::Unavailable(error.message))?;
        let current = self.stored.lock().parsed.get(key).cloned();
        if !precondition.is_satisfied(current.as_ref().map(|(_, group)| group_etag(group))) {
            return Err(GroupStoreError::PreconditionFailed);
        }
        Ok(Some(current.map_or(0, |(revision, _)| revision)))
    }

    /// Recomputes `all`.
    fn publish(&self) {
        // Read both sources under the channel's lock, so that the later of two concurrent changes wins.
        self.all.send_if_modified(|set| {
            let stored = self.stored.lock();
            let mut groups: GroupMap =
                stored.parsed.iter().map(|(key, (_, group))| (key.clone(), Arc::clone(group))).collect();
            drop(stored);
            // A group from a file overrides a stored group with the same key.
            groups.extend(self.files.read().iter().map(|(key, group)| (key.clone(), Arc::clone(group))));
            let has_changed = set.groups != groups;
            if has_changed {
                *set = Arc::new(GroupSet { revision: set.revision + 1, groups });
            }
            has_changed
        });
    }
}

/// Parses the groups in `raw`, reusing those in `previous` whose revision is unchanged.
fn parse_changed(raw: &RuleGroups, mut previous: ParsedGroups) -> ParsedGroups {
    let mut parsed_groups = ParsedGroups::new();
    for (key, group) in &raw.groups {
        let tenant = key.tenant.clone();
        let namespace = key.namespace.to_string();
        let key = GroupKey { tenant, namespace, name: key.group.to_string() };

        let cached = previous.remove(&key).filter(|(revision, _)| *revision == group.revision);
        let parsed = cached.or_else(|| match RuleGroup::parse(&group.text) {
            Ok(parsed) => Some((group.revision, Arc::new(parsed))),
            Err(errors) => {
                let reason = errors.first().map(ToString::to_string).unwrap_or_default();
                tracing::error!(group = %key, reason, "skipping a stored rule group that this version cannot parse");
                None
            }
        });
        if let Some(parsed) = parsed {
            parsed_groups.insert(key, parsed);
        }
    }
    parsed_groups
}

fn rule_key(key: &GroupKey) -> RuleKey {
    RuleKey::new(key.tenant.clone(), &key.namespace, &key.name)
}

#[async_trait::async_trait]
impl GroupStore for ClusterGroupStore {
    fn all(&self) -> Arc<GroupSet> {
        Arc::clone(&self.all.borrow())
    }

    async fn refresh_for_read(&self) {
        self.cluster.refresh_for_read(self.refresh()).await;
    }

    fn lease(&self, key: &GroupKey) -> Option<Instant> {
        let is_from_file = self.files.read().contains_key(key);
        let leases = self.leases.read();
        let lease = if is_from_file {
            leases.as_ref()?.file_group_lease(&rule_key(key))
        } else {
            leases.as_ref()?.lease(&rule_key(key))
        };
        lease.map(|lease| lease.until)
    }

    fn is_detached(&self, key: &GroupKey) -> bool {
        self.is_detached_notifier(&key.tenant)
            || self.leases.read().as_ref().is_some_and(|leases| leases.is_last_holder(&rule_key(key)))
    }

    fn is_detached_notifier(&self, tenant: &Tenant) -> bool {
        self.leases.read().as_ref().is_some_and(|leases| leases.is_last_holder(&notification_key(tenant)))
    }

    fn peers(&self) -> Vec<String> {
        let stored = self.stored.lock();
        let others = stored.raw.rulers.keys().filter(|address| **address != self.own_address);
        others.map(|address| format!("{}://{address}", self.scheme)).collect()
    }

    fn warnings(&self, tenant: &Tenant) -> Vec<String> {
        let objects = self.objects.read();
        if objects.tenant == *tenant { objects.warnings.clone() } else { Vec::new() }
    }

    async fn put(
        &self,
        key: GroupKey,
        group: Option<RuleGroup>,
        precondition: &Precondition,
    ) -> Result<(), GroupStoreError> {
        let is_same_namespace =
            |other: &GroupKey| other.tenant == key.tenant && other.namespace == key.namespace;
        if self.files.read().keys().any(is_same_namespace) {
            let text = format!(
                "namespace {:?} is a file loaded with --rule-files or a PrometheusRule; edit the file or \
                 the object to change its rules",
                key.namespace
            );
            return Err(GroupStoreError::ReadOnly(text));
        }

        let text = group.map(|group| tricord_yaml::to_string(&group)).transpose();
        let text = text.map_err(|error| GroupStoreError::Rejected(error.to_string()))?;
        let expected = self.expected_revision(&key, precondition).await?;
        let result =
            self.cluster.set_rule_group(&rule_key(&key), expected, text.as_deref(), METADATA_TIMEOUT).await;
        result.map_err(|error| match error.kind {
            ErrorKind::Conflict if expected.is_some() => GroupStoreError::PreconditionFailed,
            ErrorKind::Invalid | ErrorKind::Limit | ErrorKind::Conflict => {
                GroupStoreError::Rejected(error.message)
            }
            _ => GroupStoreError::Unavailable(error.message),
        })?;

        // The next read must see the change.
        self.refresh().await.map_err(|error| GroupStoreError::Unavailable(error.message))
    }
}

/// No rule group has an empty namespace. All versions must use this key, or two processes would send.
fn notification_key(tenant: &Tenant) -> RuleKey {
    RuleKey::new(tenant.clone(), "", "notifications")
}
