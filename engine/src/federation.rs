//! Federation: one query over the local cluster and remote members.
//!
//! Members are treated like the tenants of a multi-tenant query. Each fragment is rewritten for each member
//! (`plan::virtual_label`), and its partials get the cluster label before they are merged. The label makes the
//! members disjoint, so their results are added. Only the copies of a span are removed (`merge::span_copies`).
//!
//! The engine reaches a remote member through a [`MemberClient`]. A Tricord member runs the fragment on its
//! own data only (`member_query`), so queries cannot loop.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use futures::future::BoxFuture;
use tricord_fragment::sql::StoredTable;
use tricord_fragment::{Fragment, FragmentBody, Partial};
use tricord_model::Tenant;
pub use tricord_model::{LOCAL_ONLY_WARNING, MemberKind};
use tricord_runtime::MemoryBudget;

use crate::cluster_name::ClusterName;
use crate::error::Error;
use crate::resources::QueryResources;
use crate::scatter::{CallReport, MissingShard};
use crate::tenants::TenantSet;

/// Maximum number of members. The index of a member must fit in eight bits of a log line's ordinal.
pub const MAX_MEMBERS: usize = 128;
/// The selection of clusters that reads only the local data, as if there were no federation.
pub const LOCAL_ONLY: &str = "__local__";

/// Returns whether a member of this `kind` stores the signal that `body` reads.
pub(crate) fn has_signal(kind: MemberKind, body: &FragmentBody) -> bool {
    kind == MemberKind::Tricord || foreign_kind(body) == Some(kind)
}

/// Returns the other product that stores the signal of `body`, if there is one.
fn foreign_kind(body: &FragmentBody) -> Option<MemberKind> {
    use FragmentBody as B;
    match body {
        B::Promql(_)
        | B::Raw(_)
        | B::LabelNames(_)
        | B::LabelValues { .. }
        | B::Series(_)
        | B::Exemplars(_)
        | B::Metadata { .. }
        | B::Cardinality { .. }
        | B::Estimate(_) => Some(MemberKind::Prometheus),
        B::LogLines(_) | B::LogSeries(_) | B::LogStreams(_) => Some(MemberKind::Loki),
        B::TraceById(_)
        | B::TraceSearch(_)
        | B::Operations { .. }
        | B::Traceql(_)
        | B::TraceqlSeries(_)
        | B::TraceqlValues(_) => Some(MemberKind::Tempo),
        B::Sql(fragment) => Some(match fragment.scan.table {
            StoredTable::Samples => MemberKind::Prometheus,
            StoredTable::Logs => MemberKind::Loki,
            StoredTable::Spans => MemberKind::Tempo,
        }),
        B::Tagged { .. }
        | B::Downsampled { .. }
        | B::Catalog(_)
        | B::Changes(_)
        | B::OperationStats(_)
        | B::Profiles(_) => None,
    }
}

/// Returns whether fragments of this kind are sent to members.
pub(crate) fn is_federated(body: &FragmentBody) -> bool {
    foreign_kind(body).is_some() || needs_tricord(body)
}

/// Returns whether only Tricord members can run `body`.
pub(crate) fn needs_tricord(body: &FragmentBody) -> bool {
    use FragmentBody as B;
    matches!(body, B::Sql(_) | B::Profiles(_) | B::Catalog(_) | B::OperationStats(_))
}

/// A fragment to run on a remote member.
pub struct MemberRequest {
    /// The tenant's name in the member.
    pub tenant: String,
    /// The fragment, without the cluster label.
    pub fragment: Fragment,
    /// If set, only every n-th shard is read.
    pub shard_stride: Option<NonZeroUsize>,
    /// The deadline of the query. The client must return before it.
    pub deadline: Instant,
    /// The budget to which the response is charged.
    pub memory: MemoryBudget,
}

/// The result of a fragment in one cluster.
#[derive(Debug, Default)]
pub struct MemberResponse {
    /// The partials, without the cluster label.
    pub partials: Vec<Partial>,
    /// The cost of the calls to the member's data nodes.
    pub calls: Vec<CallReport>,
    /// The member's shards that the partials do not cover completely.
    pub missing: Vec<MissingShard>,
    /// Whether the member reported missing data without naming shards.
    pub is_incomplete: bool,
    /// Warnings for the client.
    pub warnings: Vec<String>,
    /// If the member is itself an entry point, the names of its remote members, which it has not read.
    pub omitted_members: Vec<String>,
    /// The memory reservation of the partials.
    pub resources: QueryResources,
}

/// A failed request to a member.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The member counts as missing. The reason is for the operator, because it can contain an address.
    #[error("{0}")]
    Unavailable(String),
    /// The query fails.
    #[error(transparent)]
    Query(#[from] Error),
}

/// The connection to a remote member.
pub trait MemberClient: Debug + Send + Sync {
    /// Runs a fragment. Dropping the future cancels the request.
    fn execute(&self, request: MemberRequest) -> BoxFuture<'_, Result<MemberResponse, MemberError>>;

    /// Returns whether one of the member's addresses passed its last health check.
    fn is_healthy(&self) -> bool;
}

/// A member of a federation.
#[derive(Debug)]
pub struct Member {
    /// The value of the cluster label.
    pub name: ClusterName,
    /// The product that the member runs.
    pub kind: MemberKind,
    /// The local tenants that read the member, each with its name in the member.
    pub tenants: BTreeMap<Tenant, String>,
    /// `None` for the local cluster.
    pub client: Option<Box<dyn MemberClient>>,
}

/// The members of a federation. The default has none.
#[derive(Debug, Default)]
pub struct Federation {
    /// At most [`MAX_MEMBERS`] members with distinct names, of which at most one is local.
    pub members: Vec<Member>,
}

impl Federation {
    /// Returns the members that `tenant` is mapped to.
    pub fn members_for<'a>(&'a self, tenant: &'a Tenant) -> impl Iterator<Item = &'a Member> {
        self.members.iter().filter(move |member| member.tenants.contains_key(tenant))
    }

    /// Returns the warning for a result that has only the local data of `tenant`, if it has remote members.
    #[must_use]
    pub fn local_only_warning(&self, tenant: &Tenant) -> Option<String> {
        let has_remote_members = self.members_for(tenant).any(|member| member.client.is_some());
        has_remote_members.then(|| LOCAL_ONLY_WARNING.to_owned())
    }

    /// Returns the members that any of `tenants` is mapped to.
    pub fn members_for_any<'a>(&'a self, tenants: &'a TenantSet) -> impl Iterator<Item = &'a Member> {
        let is_mapped =
            move |member: &&Member| tenants.all().iter().any(|tenant| member.tenants.contains_key(tenant));
        self.members.iter().filter(is_mapped)
    }
}

/// What a query that uses tags does about the remote members, which it can never read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkippedMemberPolicy {
    /// Reports them as missing, like unavailable members.
    Missing,
    /// Names them in a warning. The result counts as complete.
    Warn,
    /// Fails with an error that is not retryable.
    Reject,
}

/// The state that all fragments of a federated query share.
#[derive(Debug)]
pub(crate) struct FederatedQuery {
    federation: Arc<Federation>,
    /// The names of the members to read. If it is empty, all members are read.
    selection: BTreeSet<String>,
    /// Whether the members that run other products count as not selected.
    pub(crate) skips_foreign_members: bool,
    /// Whether a missing shard of the local cluster is an error, even if the result may be partial.
    pub(crate) requires_local_shards: bool,
    pub(crate) skipped_member_policy: SkippedMemberPolicy,
    skips_remote_members: AtomicBool,
}

impl FederatedQuery {
    /// Returns `None` if the query is not federated. `clusters` is a comma-separated list of names.
    pub(crate) fn new(federation: Arc<Federation>, tenants: &TenantSet, clusters: &str) -> Option<Self> {
        if clusters == LOCAL_ONLY || tenants.all().iter().any(Tenant::is_archive) {
            return None;
        }

        let names = clusters.split(',').map(str::trim).filter(|name| !name.is_empty());
        // With more names than members, one of those that are kept is unknown and fails the query.
        let mut selection = BTreeSet::new();
        for name in names {
            if selection.len() <= MAX_MEMBERS {
                selection.insert(name.to_owned());
            }
        }

        let is_federated = !selection.is_empty() || federation.members_for_any(tenants).next().is_some();
        is_federated.then(|| Self {
            federation,
            selection,
            skips_foreign_members: false,
            requires_local_shards: false,
            skipped_member_policy: SkippedMemberPolicy::Missing,
            skips_remote_members: AtomicBool::new(false),
        })
    }

    /// Returns the state of a query that is part of this one.
    pub(crate) fn fork(&self) -> Self {
        Self {
            federation: Arc::clone(&self.federation),
            selection: self.selection.clone(),
            skips_remote_members: AtomicBool::new(false),
            ..*self
        }
    }

    pub(crate) fn federation(&self) -> &Federation {
        &self.federation
    }

    /// Fails if a selected name is unknown. The members of other tenants count as unknown.
    pub(crate) fn check_selection(&self, tenants: &TenantSet) -> Result<(), Error> {
        let is_known =
            |name: &str| self.federation.members_for_any(tenants).any(|member| member.name.as_str() == name);
        match self.selection.iter().find(|name| !is_known(name)) {
            None => Ok(()),
            Some(name) => Err(Error::BadData(format!(
                "unknown cluster {:?}; /api/v1/status/federation lists the members",
                name.chars().take(100).collect::<String>()
            ))),
        }
    }

    pub(crate) fn selection(&self) -> &BTreeSet<String> {
        &self.selection
    }

    pub(crate) fn is_selected(&self, name: &str) -> bool {
        self.selection.is_empty() || self.selection.contains(name)
    }

    pub(crate) fn reads(&self, member: &Member) -> bool {
        self.is_selected(member.name.as_str())
            && (member.kind == MemberKind::Tricord || !self.skips_foreign_members)
    }

    /// Makes later fragments skip the remote members. Tags are resolved with the local resource
    /// catalog, so they would be wrong for the data of other clusters.
    pub(crate) fn skip_remote_members(&self) {
        self.skips_remote_members.store(true, Ordering::Relaxed);
    }

    pub(crate) fn skips_remote_members(&self) -> bool {
        self.skips_remote_members.load(Ordering::Relaxed)
    }
}
