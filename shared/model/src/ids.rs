//! Identifiers that all roles share.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The zero-based number of a shard, one of the fixed partitions of the key space.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ShardId(pub u32);

/// The ID of a process in the cluster. The metadata service allocates it once and never reuses it; the node
/// stores it on disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

/// The version of one shard's configuration in the shard map. Requests with an older epoch are rejected.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Epoch(pub u64);

/// The sequence number of an entry in its shard's WAL. Entries start at 1; 0 means no entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Seq(pub u64);

impl Seq {
    /// Returns the next sequence number.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

macro_rules! display_as_number {
    ($($name:ident),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    )*};
}
display_as_number!(ShardId, NodeId, Epoch, Seq);

/// A tenant name, taken from the `X-Scope-OrgID` header. The data of different tenants is fully isolated.
///
/// An *archive* is an internal tenant named `OWNER/NAME`, in which Tricord stores data on behalf of the
/// owner. Clients cannot name an archive, because [`Tenant::new`] rejects the separator. An archive's data
/// never expires, is never sampled and produces no span metrics.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Tenant(Arc<str>);

/// The error for an invalid tenant name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "tenant {name:?} is not valid: use 1 to 150 letters, digits or any of !-_.*'(); the names . and .. \
     are not allowed"
)]
pub struct TenantError {
    /// The rejected name, truncated to 150 characters.
    pub name: String,
}

impl Tenant {
    /// The header that names the tenant of a request.
    pub const HEADER: &'static str = "x-scope-orgid";
    /// The tenant of requests without the header.
    pub const DEFAULT: &'static str = "default";
    /// The tenant that stores Tricord's self-monitoring metrics, traces and logs.
    pub const SELF_MONITORING: &'static str = "tricord";
    /// The most tenants in a heartbeat and in the cluster status.
    pub const MAX_REPORTED: usize = 10_000;
    const ARCHIVE_SEPARATOR: char = '/';

    /// Validates a name by Mimir's rules, which Grafana users already follow.
    ///
    /// # Errors
    /// [`TenantError`] if the name is empty, `.` or `..`, is longer than 150 bytes, or contains an
    /// unsupported character.
    pub fn new(name: &str) -> Result<Self, TenantError> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "!-_.*'()".contains(c);
        let is_valid = !name.is_empty() && name.len() <= 150 && name.chars().all(is_allowed);
        if is_valid && name != "." && name != ".." {
            Ok(Self(name.into()))
        } else {
            Err(TenantError { name: name.chars().take(150).collect() })
        }
    }

    /// Like [`Tenant::new`], but also accepts the name of an archive. Use it for names from disk and from
    /// other roles, never for names from clients.
    ///
    /// # Errors
    /// [`TenantError`] if the name of the tenant, or either part of an archive's name, is invalid.
    pub fn from_internal_name(name: &str) -> Result<Self, TenantError> {
        match name.split_once(Self::ARCHIVE_SEPARATOR) {
            Some((owner, archive)) => Self::new(owner)?.archive(archive),
            None => Self::new(name),
        }
    }

    /// Returns this tenant's archive `name`. Archives do not nest: called on an archive, this returns another
    /// archive of the same owner.
    ///
    /// # Errors
    /// [`TenantError`] if `name` is not a valid tenant name.
    pub fn archive(&self, name: &str) -> Result<Self, TenantError> {
        let name = Self::new(name)?;
        Ok(Self(format!("{}{}{name}", self.owner_name(), Self::ARCHIVE_SEPARATOR).into()))
    }

    /// Returns whether this tenant is an archive.
    #[must_use]
    pub fn is_archive(&self) -> bool {
        self.0.contains(Self::ARCHIVE_SEPARATOR)
    }

    /// Returns the owner of an archive, or `None` for an ordinary tenant.
    #[must_use]
    pub fn archive_owner(&self) -> Option<Self> {
        self.is_archive().then(|| Self(self.owner_name().into()))
    }

    /// Returns the name under which limits apply and usage is reported: that of an archive's owner, and
    /// otherwise the tenant's own.
    #[must_use]
    pub fn owner_name(&self) -> &str {
        Self::owner_in(&self.0)
    }

    /// Like [`Tenant::owner_name`], for a name that has not been validated.
    #[must_use]
    pub fn owner_in(name: &str) -> &str {
        name.split_once(Self::ARCHIVE_SEPARATOR).map_or(name, |(owner, _)| owner)
    }

    /// Returns the tenant name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether this is the default or the self-monitoring tenant. The `limits.unnamed` settings apply
    /// to these two.
    #[must_use]
    pub fn is_unnamed(&self) -> bool {
        matches!(self.as_str(), Self::DEFAULT | Self::SELF_MONITORING)
    }

    /// Returns the self-monitoring tenant.
    #[must_use]
    pub fn self_monitoring() -> Self {
        Self(Self::SELF_MONITORING.into())
    }
}

impl Default for Tenant {
    fn default() -> Self {
        Self(Self::DEFAULT.into())
    }
}

impl fmt::Display for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_cannot_name_archives() {
        let owner = Tenant::new("shop").unwrap();
        let archive = owner.archive("changes").unwrap();
        assert!(Tenant::new(archive.as_str()).is_err());
        assert_eq!(Tenant::from_internal_name("shop/changes"), Ok(archive.clone()));
        assert_eq!((archive.archive_owner(), owner.archive_owner()), (Some(owner.clone()), None));
        assert_eq!(archive.archive("documents"), owner.archive("documents"));
        for invalid in ["/a", "a/", "a/b/c", "a/..", "a b/c"] {
            assert!(Tenant::from_internal_name(invalid).is_err(), "{invalid}");
        }
    }
}
