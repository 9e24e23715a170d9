//! The namespaces of the configuration store.
//!
//! A tenant's records in one namespace form a collection, which has its own revision and quota. Backups,
//! mirrors and recovery handle every collection by name, so a new namespace needs only an entry in [`ALL`].

use tricord_model::Tenant;
use tricord_wire::{Error, ErrorKind};

/// A kind of record in the configuration store.
#[derive(Debug, PartialEq, Eq)]
pub struct Namespace {
    /// The start of the collection names, which is a stored format. It ends with a slash unless it is empty.
    pub prefix: &'static str,
    /// Whether the collection belongs to the whole cluster. If not, the deletion of its tenant empties it.
    pub is_cluster_wide: bool,
    /// The name of the contents in error messages.
    pub description: &'static str,
    /// Maximum size of a tenant's records. A complete read must fit in one RPC message.
    pub max_tenant_bytes: usize,
    /// Maximum size of the records of all tenants. Every Raft snapshot contains all of them.
    pub max_total_bytes: usize,
    /// The advice in the error message for an exceeded quota.
    pub quota_advice: &'static str,
    /// If set, backups contain only the keys with these prefixes.
    pub backup_prefixes: Option<&'static [&'static str]>,
}

/// All namespaces.
pub const ALL: &[&Namespace] = &[
    &NOTIFICATIONS,
    &RULE_GROUPS,
    &EDIT_LOCKS,
    &RETENTION,
    &RESTORE_CHECKPOINTS,
    &DASHBOARDS,
    &VIEWS,
    &SESSIONS,
    &PROFILE_REQUESTS,
    &SPREAD_STREAMS,
    &RECEIVERS,
    &SCRAPE_JOBS,
    &USERS,
    &PUSHED_GROUPS,
];

/// The namespaces that ingesters may change.
pub const INGESTER_WRITABLE: [&Namespace; 2] = [&SPREAD_STREAMS, &PUSHED_GROUPS];

/// Alerts, silences, pages, on-call overrides and the outbox.
pub const NOTIFICATIONS: Namespace = Namespace {
    prefix: "",
    is_cluster_wide: false,
    description: "notification state",
    max_tenant_bytes: 48 << 20,
    max_total_bytes: 128 << 20,
    quota_advice: "reduce the number of alerts and silences, and repair receivers that fail",
    // Restoring old alerts and pending deliveries would send outdated notifications.
    backup_prefixes: Some(&["silence/", "override/"]),
};

/// Rule groups. Every ruler needs all of them, so all tenants share one collection, whose name is the prefix.
/// They are changed with `set_rule_group` instead of commits, because release 0.3.0 does the same.
pub const RULE_GROUPS: Namespace = Namespace {
    prefix: "rule-groups/",
    is_cluster_wide: true,
    description: "rule groups",
    max_tenant_bytes: 16 << 20,
    max_total_bytes: 32 << 20,
    quota_advice: "delete some groups first",
    backup_prefixes: None,
};

/// The locks that serialize edits of documents in archives.
pub const EDIT_LOCKS: Namespace = Namespace {
    prefix: "edit-locks/",
    is_cluster_wide: false,
    description: "edit locks",
    max_tenant_bytes: 1 << 20,
    max_total_bytes: 4 << 20,
    quota_advice: "retry later",
    backup_prefixes: None,
};

/// The default retention period and the size cutoff, in the collection of the default tenant.
pub const RETENTION: Namespace = Namespace {
    prefix: "retention/",
    is_cluster_wide: true,
    description: "retention settings",
    max_tenant_bytes: 1 << 20,
    max_total_bytes: 4 << 20,
    quota_advice: "retry later",
    // The size cutoff applies only to the disks of the cluster that computed it.
    backup_prefixes: Some(&["period"]),
};

/// The progress of a restore with another shard count, in the collection of the default tenant. The metadata leader keeps the
/// running time of an upgrade in a collection of its own.
pub const RESTORE_CHECKPOINTS: Namespace = Namespace {
    prefix: "restore-checkpoints/",
    is_cluster_wide: true,
    description: "restore checkpoints",
    max_tenant_bytes: 1 << 20,
    max_total_bytes: 4 << 20,
    quota_advice: "retry later",
    backup_prefixes: Some(&[]),
};

/// Dashboards with their previous versions.
pub const DASHBOARDS: Namespace = Namespace {
    prefix: "dashboards/",
    is_cluster_wide: false,
    description: "dashboards",
    max_tenant_bytes: 16 << 20,
    max_total_bytes: 64 << 20,
    quota_advice: "delete some dashboards with permanent=true",
    backup_prefixes: None,
};

/// The saved views of the web UI.
pub const VIEWS: Namespace = Namespace {
    prefix: "views/",
    is_cluster_wide: false,
    description: "saved views",
    max_tenant_bytes: 1 << 20,
    max_total_bytes: 16 << 20,
    quota_advice: "delete some views first",
    backup_prefixes: None,
};

/// The sessions of the web UI, in the collection of the default tenant.
pub const SESSIONS: Namespace = Namespace {
    prefix: "sessions/",
    is_cluster_wide: true,
    description: "sessions",
    max_tenant_bytes: 8 << 20,
    max_total_bytes: 8 << 20,
    quota_advice: "retry after other sessions have expired",
    // A restore would revive the sessions of users who have signed out.
    backup_prefixes: Some(&[]),
};

/// The requests of incidents for profiles of scrape targets. They are valid for less than a minute.
pub const PROFILE_REQUESTS: Namespace = Namespace {
    prefix: "profile-requests/",
    is_cluster_wide: false,
    description: "profile requests",
    max_tenant_bytes: 1 << 20,
    max_total_bytes: 4 << 20,
    quota_advice: "retry later",
    backup_prefixes: Some(&[]),
};

/// The shard counts of high-volume log streams and the retry key of log rules, in the collection of the default tenant.
pub const SPREAD_STREAMS: Namespace = Namespace {
    prefix: "spread-streams/",
    is_cluster_wide: true,
    description: "shard counts of log streams",
    max_tenant_bytes: 4 << 20,
    max_total_bytes: 4 << 20,
    quota_advice: "raise ingester.spread_streams_above",
    backup_prefixes: Some(&[]),
};

/// The receivers that were added through the API, with their routes and encrypted secrets.
pub const RECEIVERS: Namespace = Namespace {
    prefix: "receivers/",
    is_cluster_wide: false,
    description: "receivers",
    max_tenant_bytes: 1 << 20,
    max_total_bytes: 16 << 20,
    quota_advice: "delete some receivers first",
    backup_prefixes: None,
};

/// The scrape jobs that were added through the API, in the collection of the tenant that gets their samples.
pub const SCRAPE_JOBS: Namespace = Namespace {
    prefix: "scrape-jobs/",
    is_cluster_wide: false,
    description: "scrape jobs",
    max_tenant_bytes: 4 << 20,
    max_total_bytes: 16 << 20,
    quota_advice: "delete some scrape jobs first",
    backup_prefixes: None,
};

/// The users that were invited through the API, in the collection of the default tenant.
pub const USERS: Namespace = Namespace {
    prefix: "users/",
    is_cluster_wide: true,
    description: "users",
    max_tenant_bytes: 1 << 20,
    max_total_bytes: 1 << 20,
    quota_advice: "delete some users first",
    backup_prefixes: None,
};

/// The groups of the Pushgateway API, and the heartbeats of jobs. They need a finalized upgrade, because a member that runs
/// release 0.3.0 would keep them when their tenant is deleted.
pub const PUSHED_GROUPS: Namespace = Namespace {
    prefix: "pushed-groups/",
    is_cluster_wide: false,
    description: "pushed groups and heartbeats",
    max_tenant_bytes: 4 << 20,
    max_total_bytes: 32 << 20,
    quota_advice: "delete those of retired jobs first",
    backup_prefixes: None,
};

impl Namespace {
    /// Returns the name of the collection with a tenant's records.
    #[must_use]
    pub fn collection(&self, tenant: &Tenant) -> String {
        let owner = if *self == RULE_GROUPS { "" } else { tenant.owner_name() };
        format!("{}{owner}", self.prefix)
    }

    /// Returns whether a collection belongs to this namespace.
    #[must_use]
    pub fn contains(&self, collection: &str) -> bool {
        collection.strip_prefix(self.prefix).is_some_and(|tenant| !tenant.contains('/'))
    }

    /// Returns the tenant that owns a collection, or `None` if its records belong to the whole cluster.
    #[must_use]
    pub fn collection_owner(collection: &str) -> Option<&str> {
        let (namespace, tenant) = Self::parse_collection(collection).ok()?;
        (!namespace.is_cluster_wide).then_some(tenant)
    }

    /// Splits a collection name into its namespace and its tenant name.
    ///
    /// # Errors
    /// `Invalid` if this version does not have the namespace.
    pub fn parse_collection(collection: &str) -> Result<(&'static Self, &str), Error> {
        let Some(namespace) = ALL.iter().copied().find(|namespace| namespace.contains(collection)) else {
            let message =
                format!("collection {collection:?} has an unknown namespace; upgrade the metadata members");
            return Err(Error::new(ErrorKind::Invalid, message));
        };
        Ok((namespace, &collection[namespace.prefix.len()..]))
    }
}
