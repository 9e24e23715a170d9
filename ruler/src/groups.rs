//! The interface through which the ruler gets its rule groups and their leases.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use tricord_metadata_client::{ETag, Precondition};
use tricord_model::Tenant;
use tricord_rules::RuleGroup;

/// The namespace of the provided alerts about Tricord itself, which belong to the self-monitoring tenant.
pub const PROVIDED_NAMESPACE: &str = "provided-alerts";

/// The identity of a rule group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupKey {
    /// The tenant that owns the group and receives its results.
    pub tenant: Tenant,
    /// The namespace. For a group from a rule file, this is the file path.
    pub namespace: String,
    /// The group name, which is unique within the namespace.
    pub name: String,
}

impl GroupKey {
    /// Returns whether the group has provided alerts.
    pub(crate) fn is_provided(&self) -> bool {
        self.tenant.as_str() == Tenant::SELF_MONITORING && self.namespace == PROVIDED_NAMESPACE
    }
}

impl fmt::Display for GroupKey {
    /// Formats the key like the `rule_group` label of Prometheus' metrics.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{};{}", self.namespace, self.name)
    }
}

/// Returns the entity tag of a group.
pub(crate) fn group_etag(group: &RuleGroup) -> ETag {
    // Serializing cannot fail, because the group was parsed from YAML.
    ETag::from_content(tricord_yaml::to_string(group).unwrap_or_default().as_bytes())
}

/// Rule groups by key.
pub type GroupMap = BTreeMap<GroupKey, Arc<RuleGroup>>;

/// A snapshot of all rule groups.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupSet {
    /// Changes whenever a group is added, changed or removed.
    pub revision: u64,
    /// The groups of all tenants.
    pub groups: GroupMap,
}

/// An error from changing a rule group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupStoreError {
    /// The group cannot be changed through the API.
    #[error("{0}")]
    ReadOnly(String),
    /// The change is invalid, and retrying will not help.
    #[error("{0}")]
    Rejected(String),
    /// The group does not match the request's `If-Match` header.
    #[error("{}", Precondition::FAILURE_MESSAGE)]
    PreconditionFailed,
    /// The store is temporarily unavailable.
    #[error("{0}")]
    Unavailable(String),
}

/// Provides the rule groups and determines which of them this process evaluates.
#[async_trait::async_trait]
pub trait GroupStore: Send + Sync + 'static {
    /// Returns a snapshot of all groups. The ruler calls this every second, so it must be cheap.
    fn all(&self) -> Arc<GroupSet>;

    /// Makes `all` reflect the changes that any process has acknowledged, unless the store is unavailable.
    async fn refresh_for_read(&self) {}

    /// Returns the expiry time of this process's lease on a group, or `None` if it has no lease. Only the
    /// lease holder may evaluate the group and write its results.
    fn lease(&self, key: &GroupKey) -> Option<Instant>;

    /// Returns whether this process evaluates a group without a lease, because it cannot reach the metadata service.
    /// Rules write the same samples in every process, and a duplicate alert is better than none.
    fn is_detached(&self, _key: &GroupKey) -> bool {
        false
    }

    /// Returns whether this process sends a tenant's notifications without the metadata service. The alerts of other
    /// processes then do not reach it.
    fn is_detached_notifier(&self, _tenant: &Tenant) -> bool {
        false
    }

    /// Returns the base URLs of the other processes that evaluate rules.
    fn peers(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the reasons why groups of `tenant` are missing or out of date.
    fn warnings(&self, _tenant: &Tenant) -> Vec<String> {
        Vec::new()
    }

    /// Creates or replaces a group, or deletes it if `group` is `None`. On success, `all` reflects the
    /// change.
    ///
    /// # Errors
    /// See [`GroupStoreError`].
    async fn put(
        &self,
        key: GroupKey,
        group: Option<RuleGroup>,
        precondition: &Precondition,
    ) -> Result<(), GroupStoreError>;
}
