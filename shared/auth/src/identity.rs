//! The identity of a client, which the authenticator passes to the `whoami` route.

use std::collections::BTreeSet;

use axum::extract::Request;
use tricord_model::Permission;

use crate::permissions::{ALL_TENANTS, Permissions};

/// The route that describes the client. It requires valid credentials, but no tenant or permission.
pub const WHOAMI_PATH: &str = "/api/v1/whoami";

/// The name and permissions of a client. Only requests for [`WHOAMI_PATH`] have this extension.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The name of the user or token, if there is one.
    pub name: Option<String>,
    /// Whether the client presented a valid password or token.
    pub is_authenticated: bool,
    /// The tenants that are granted by name.
    pub tenants: BTreeSet<String>,
    /// Whether the client may access every tenant.
    pub has_all_tenants: bool,
    /// The permissions that the client has for at least one tenant.
    pub rights: BTreeSet<Permission>,
}

impl ClientIdentity {
    /// Creates the identity of an authenticated client from the union of its grants.
    pub(crate) fn from_grants<'a>(
        name: Option<&str>,
        grants: impl IntoIterator<Item = &'a Permissions>,
    ) -> Self {
        let mut identity = Self { name: name.map(str::to_owned), is_authenticated: true, ..Self::default() };
        for grant in grants {
            identity.tenants.extend(grant.tenants.iter().cloned());
            identity.rights.extend(grant.rights.iter().copied());
        }
        identity.has_all_tenants = identity.tenants.remove(ALL_TENANTS);
        identity
    }

    /// Creates the identity of a client on a listener without an access file.
    pub(crate) fn unrestricted(name: Option<String>) -> Self {
        Self {
            is_authenticated: name.is_some(),
            name,
            tenants: BTreeSet::new(),
            has_all_tenants: true,
            rights: BTreeSet::from([Permission::Read, Permission::Write, Permission::Admin]),
        }
    }
}

/// Returns whether a request needs a [`ClientIdentity`] instead of authorization.
pub(crate) fn is_whoami(request: &Request) -> bool {
    request.uri().path() == WHOAMI_PATH
}
