//! Authorization: checks a request's permission and tenant.

use std::collections::BTreeSet;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue};
use serde::Deserialize;
use tricord_model::{Permission, Tenant};

use crate::route::{Route, RouteAccess, required_access};

/// The wildcard that matches all tenants.
pub(crate) const ALL_TENANTS: &str = "*";

/// The tenants that a principal may access, and the operations that it may perform on them.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Permissions {
    pub(crate) tenants: BTreeSet<String>,
    pub(crate) rights: BTreeSet<Permission>,
}

impl Permissions {
    pub(crate) fn new(tenants: BTreeSet<String>, rights: BTreeSet<Permission>) -> Self {
        Self { tenants, rights }
    }

    /// Returns the permission to read all tenants that any of `grants` may read, for queries across them.
    pub(crate) fn combine_reads(grants: &[&Self]) -> Self {
        let readers = grants.iter().filter(|grant| grant.rights.contains(&Permission::Read));
        let tenants = readers.flat_map(|grant| grant.tenants.iter().cloned()).collect();
        Self::new(tenants, BTreeSet::from([Permission::Read]))
    }

    fn has_tenant(&self, tenant: &str) -> bool {
        self.tenants.contains(ALL_TENANTS) || self.tenants.contains(tenant)
    }

    /// Returns the reason why the rights are not sufficient for `access`.
    fn missing_right(&self, access: RouteAccess) -> Option<&'static str> {
        let can_read = self.rights.contains(&Permission::Read);
        let can_write = self.rights.contains(&Permission::Write);
        let is_admin = self.rights.contains(&Permission::Admin);

        let (is_allowed, requirement) = match access {
            RouteAccess::Probe | RouteAccess::Public | RouteAccess::Identity | RouteAccess::Any => {
                return None;
            }
            RouteAccess::Read => (can_read, "requires the read permission"),
            RouteAccess::Write => (can_write, "requires the write permission"),
            RouteAccess::Admin => (is_admin, "requires the admin permission"),
            RouteAccess::Responder => {
                (is_admin || (can_read && can_write), "requires the admin permission, or both read and write")
            }
            RouteAccess::Cluster => (
                is_admin && self.tenants.contains(ALL_TENANTS),
                "covers all tenants and requires the admin permission for '*'",
            ),
        };
        (!is_allowed).then_some(requirement)
    }

    /// Checks that the principal has the required permission for the requested tenant. A principal with a
    /// single tenant may omit the tenant header, which is then added. Only reads may name several tenants.
    pub(crate) fn authorize(&self, request: &mut Request) -> Result<(), String> {
        let required = required_access(request);
        if let Some(requirement) = self.missing_right(required) {
            return Err(format!("this request {requirement}"));
        }

        let allows_tenant_list = required == RouteAccess::Read || Route::from_request(request).is_none();
        match (tenant_header(request.headers())?, self.tenants.first()) {
            (Some(tenant), _) if self.has_tenant(&tenant) => Ok(()),
            (Some(tenants), _)
                if allows_tenant_list && tenants.split('|').all(|tenant| self.has_tenant(tenant)) =>
            {
                Ok(())
            }
            (Some(tenant), _) => Err(format!("access to tenant {tenant:?} is denied")),
            (None, Some(only)) if self.tenants.len() == 1 && only != ALL_TENANTS => {
                let only = HeaderValue::from_str(only)
                    .map_err(|_| "the configured tenant name is not a valid header value".to_owned())?;
                request.headers_mut().insert(Tenant::HEADER, only);
                Ok(())
            }
            (None, _) if self.has_tenant(Tenant::DEFAULT) => Ok(()),
            (None, _) => Err("missing X-Scope-OrgID header; set it to one of your tenants".to_owned()),
        }
    }
}

/// Returns the value of the tenant header. Fails if the header is repeated or is not plain text.
fn tenant_header(headers: &HeaderMap) -> Result<Option<String>, String> {
    let mut values = headers.get_all(Tenant::HEADER).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(name), None) => name
            .to_str()
            .map(|name| Some(name.to_owned()))
            .map_err(|_| "the X-Scope-OrgID header must be printable ASCII".to_owned()),
        _ => Err("the X-Scope-OrgID header is set more than once".to_owned()),
    }
}
