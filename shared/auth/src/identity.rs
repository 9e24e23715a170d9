//! The identity of a client, which the authenticator passes to handlers.

use std::collections::BTreeSet;

use axum::extract::Request;
use tricord_model::Permission;

use crate::audit;
use crate::permissions::{ALL_TENANTS, Permissions};
use crate::route::{Route, RouteAccess, required_access};

/// The name of the authenticated user or token. Only requests for audited routes have this extension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientName(pub String);

impl ClientName {
    /// Passes the name to the audit log and the handler, if the route is audited.
    pub(crate) fn attach(request: &mut Request, name: Option<&str>) {
        if let Some(name) = name
            && Route::from_request(request).is_some_and(Route::is_audited)
        {
            audit::record_client(name);
            request.extensions_mut().insert(Self(name.to_owned()));
        }
    }
}

/// The name and permissions of a client. Only requests with [`RouteAccess::Identity`] have this extension.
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
    /// Whether the client may learn the names of all tenants. Permission to write to them is not sufficient.
    pub can_list_tenants: bool,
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
            identity.can_list_tenants |= grant.tenants.contains(ALL_TENANTS)
                && (grant.rights.contains(&Permission::Read) || grant.rights.contains(&Permission::Admin));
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
            can_list_tenants: true,
            rights: BTreeSet::from([Permission::Read, Permission::Write, Permission::Admin]),
        }
    }
}

/// Returns whether a request needs a [`ClientIdentity`] instead of authorization.
pub(crate) fn needs_identity(request: &Request) -> bool {
    required_access(request) == RouteAccess::Identity
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_tenants_requires_read_or_admin_for_all_of_them() {
        for (grants, expected) in [
            ("[{tenants: ['*'], rights: [read]}]", true),
            ("[{tenants: ['*'], rights: [admin]}]", true),
            ("[{tenants: ['*'], rights: [write]}]", false),
            ("[{tenants: ['*'], rights: [write]}, {tenants: [shop], rights: [read, admin]}]", false),
        ] {
            let parsed: Vec<Permissions> = tricord_yaml::from_str(grants).unwrap();
            assert_eq!(ClientIdentity::from_grants(None, &parsed).can_list_tenants, expected, "{grants}");
        }
    }
}
