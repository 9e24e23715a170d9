//! Authorization: the permission that each route requires, and the check of a request's tenant.

use std::collections::BTreeSet;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method};
use serde::Deserialize;
use tricord_model::{Right, Tenant};

/// The wildcard that matches all tenants.
pub(crate) const ALL: &str = "*";

/// The tenants that a principal may access, and the operations that it may perform on them.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Permissions {
    pub(crate) tenants: BTreeSet<String>,
    rights: BTreeSet<Right>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequiredPermission {
    Of(Right),
    /// Any authenticated client may send the request.
    Any,
    /// The request affects all tenants, so it requires the admin permission for `*`.
    Cluster,
}

impl Permissions {
    pub(crate) fn new(tenants: BTreeSet<String>, rights: BTreeSet<Right>) -> Self {
        Self { tenants, rights }
    }

    fn has(&self, tenant: &str) -> bool {
        self.tenants.contains(ALL) || self.tenants.contains(tenant)
    }

    /// Checks that the principal has the required permission for the requested tenant. A principal with a
    /// single tenant may omit the tenant header, which is then added. Only reads may name several tenants.
    pub(crate) fn admit(&self, request: &mut Request) -> Result<(), String> {
        let needed = needed(request.method(), request.uri().path());
        match needed {
            RequiredPermission::Of(right) if !self.rights.contains(&right) => {
                return Err(format!("this needs the right to {}", format!("{right:?}").to_lowercase()));
            }
            RequiredPermission::Cluster
                if !(self.rights.contains(&Right::Admin) && self.tenants.contains(ALL)) =>
            {
                return Err("this tells of all tenants, and needs the right to admin for '*'".to_owned());
            }
            _ => {}
        }
        match (named(request.headers())?, self.tenants.first()) {
            (Some(tenant), _) if self.has(&tenant) => Ok(()),
            (Some(all), _)
                if needed == RequiredPermission::Of(Right::Read)
                    && all.split('|').all(|one| self.has(one)) =>
            {
                Ok(())
            }
            (Some(tenant), _) => Err(format!("tenant {tenant:?} is none of yours")),
            (None, Some(only)) if self.tenants.len() == 1 && only != ALL => {
                let only =
                    HeaderValue::from_str(only).map_err(|_| "your tenant has no readable name".to_owned())?;
                request.headers_mut().insert(Tenant::HEADER, only);
                Ok(())
            }
            (None, _) if self.has(Tenant::DEFAULT) => Ok(()),
            (None, _) => Err("say by the header X-Scope-OrgID which of your tenants is meant".to_owned()),
        }
    }
}

/// Returns the value of the tenant header. Fails if the header is repeated or is not plain text.
fn named(headers: &HeaderMap) -> Result<Option<String>, String> {
    let mut all = headers.get_all(Tenant::HEADER).iter();
    match (all.next(), all.next()) {
        (None, _) => Ok(None),
        (Some(name), None) => name
            .to_str()
            .map(|name| Some(name.to_owned()))
            .map_err(|_| "X-Scope-OrgID is not plain text".to_owned()),
        _ => Err("X-Scope-OrgID is given twice".to_owned()),
    }
}

/// Returns the permission that a route requires. A route that is not listed is a read.
fn needed(method: &Method, path: &str) -> RequiredPermission {
    let mut parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    if parts.first() == Some(&"prometheus") {
        parts.remove(0);
    }
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    match parts[..] {
        ["metrics"] | ["ui", ..] | ["api", "v1", "status", "cluster"] => RequiredPermission::Cluster,
        ["api", "v1", "admin", "tsdb", "delete_series"] | ["api", "v1", "traces", "pin"] => {
            RequiredPermission::Of(Right::Admin)
        }
        // The other admin routes affect the whole cluster.
        ["api", "v1", "admin", ..] => RequiredPermission::Cluster,
        // Clients that only write also call these routes.
        ["ready"] | ["loki", "ready"] | ["sampling"] => RequiredPermission::Any,
        [.., "delete"] if !is_read => RequiredPermission::Of(Right::Admin),
        // Changes to rule groups through the Mimir and Loki ruler APIs.
        ["config", "v1", "rules", ..] | ["loki", "api", "v1", "rules", ..] | ["api", "prom", "rules", ..]
            if !is_read =>
        {
            RequiredPermission::Of(Right::Admin)
        }
        ["api", "v1", "write"] | ["v1", "metrics" | "traces" | "logs"] => {
            RequiredPermission::Of(Right::Write)
        }
        ["api", "v1", "import" | "otlp", ..]
        | ["api", "v2", "spans"]
        | ["otlp" | "elasticsearch" | "journald", ..] => RequiredPermission::Of(Right::Write),
        ["loki", "api", "v1", "push"] | [.., "Export" | "WriteSpan" | "WriteSpanStream"] => {
            RequiredPermission::Of(Right::Write)
        }
        _ => RequiredPermission::Of(Right::Read),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_needs_one_right() {
        let read = RequiredPermission::Of(Right::Read);
        let (write, admin) = (RequiredPermission::Of(Right::Write), RequiredPermission::Of(Right::Admin));
        for (method, path, expected) in [
            ("GET", "/api/v1/query", read),
            ("POST", "/prometheus/api/v1/query_range", read),
            ("POST", "/api/v1/read", read),
            ("GET", "/jaeger/api/traces", read),
            ("GET", "/loki/api/v1/delete", read),
            ("POST", "/tempopb.StreamingQuerier/Search", read),
            ("POST", "/api/v1/write", write),
            ("POST", "//api//v1/write/", write),
            ("POST", "/api/v1/import/prometheus", write),
            ("POST", "/api/v1/otlp/v1/logs", write),
            ("POST", "/v1/traces", write),
            ("POST", "/loki/api/v1/push", write),
            ("POST", "/elasticsearch/_bulk", write),
            ("POST", "/journald/upload", write),
            ("POST", "/api/v2/spans", write),
            ("POST", "/opentelemetry.proto.collector.trace.v1.TraceService/Export", write),
            ("POST", "/api/v1/admin/tsdb/delete_series", admin),
            ("PUT", "/prometheus/api/v1/admin/tsdb/delete_series", admin),
            ("POST", "/loki/api/v1/delete", admin),
            ("POST", "/api/v1/traces/pin", admin),
            ("POST", "/prometheus/config/v1/rules/shop", admin),
            ("DELETE", "/loki/api/v1/rules/shop/group", admin),
            ("GET", "/api/prom/rules", read),
            ("GET", "/metrics", RequiredPermission::Cluster),
            ("GET", "/ui/cluster", RequiredPermission::Cluster),
            ("GET", "/api/v1/status/cluster", RequiredPermission::Cluster),
            ("POST", "/api/v1/admin/flush", RequiredPermission::Cluster),
            ("POST", "/api/v1/admin/tsdb/clean_tombstones", RequiredPermission::Cluster),
            ("GET", "/sampling", RequiredPermission::Any),
            ("GET", "/ready", RequiredPermission::Any),
        ] {
            assert_eq!(needed(&method.parse().unwrap(), path), expected, "{method} {path}");
        }
    }
}
