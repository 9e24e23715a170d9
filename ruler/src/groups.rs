//! Which groups of rules there are, and who evaluates them. Where both come from is for others to say: files, or the
//! metadata of a cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use tricord_model::Tenant;
use tricord_rules::RuleGroup;

/// What a group is known by.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupKey {
    /// Whose group it is: its results are written there.
    pub tenant: Tenant,
    /// The namespace; of groups in a file its path.
    pub namespace: String,
    /// The name, which is unique in the namespace.
    pub name: String,
}

impl fmt::Display for GroupKey {
    /// As the label `rule_group` of Prometheus' metrics.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{};{}", self.namespace, self.name)
    }
}

/// Rule groups by key.
pub type GroupMap = BTreeMap<GroupKey, Arc<RuleGroup>>;

/// All groups at one time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupSet {
    /// Changes whenever any of them does.
    pub revision: u64,
    /// The groups.
    pub groups: GroupMap,
}

/// Why groups cannot be read or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// They cannot be changed here.
    #[error("{0}")]
    ReadOnly(String),
    /// The change is refused, and stays so.
    #[error("{0}")]
    Refused(String),
    /// It may work later.
    #[error("{0}")]
    Unavailable(String),
}

/// The groups, and which of them this process evaluates.
#[async_trait::async_trait]
pub trait Groups: Send + Sync + 'static {
    /// All groups, by tenant and namespace, with a revision that changes whenever any of them does. It is asked each
    /// second, and so must be cheap.
    ///
    /// # Errors
    /// [`Error::Unavailable`]; those known before go on.
    async fn all(&self) -> Result<Arc<GroupSet>, Error>;

    /// Whether this process may evaluate a group and write for it now, and until when that is sure.
    fn lease(&self, key: &GroupKey) -> Option<Instant>;

    /// The base URL of the process that evaluates a group, where that is another one and known.
    fn owner(&self, _key: &GroupKey) -> Option<String> {
        None
    }

    /// Creates a group or puts it in the place of the one with that key; `None` removes it. When it is done, `all` has it.
    ///
    /// # Errors
    /// See [`Error`].
    async fn put(&self, key: GroupKey, group: Option<RuleGroup>) -> Result<(), Error>;

    /// Whether `put` can change anything, which clients ask before they offer it.
    fn is_writable(&self) -> bool {
        false
    }
}
