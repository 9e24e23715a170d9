//! The audit log: one line for each request that changes configuration or deletes data.
//!
//! Headers, bodies and query strings can contain secrets, so they are never logged. A handler adds the values
//! that identify its change with [`audit_detail`].

use std::cell::RefCell;

use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use tricord_model::Tenant;
use tricord_model::text::truncate_chars;

use crate::route::{Route, RouteAccess, RouteOption};
use crate::tls::PeerRoles;

/// Maximum length of each value that the client controls.
const MAX_VALUE_CHARS: usize = 2_000;

tokio::task_local! {
    /// The record of the current request, if its route is audited.
    static RECORD: RefCell<Option<Box<AuditRecord>>>;
}

/// A request in progress. It is logged when it is dropped, so a client cannot avoid the log by disconnecting.
pub(crate) struct AuditRecord {
    client: Option<String>,
    tenant: Option<String>,
    method: String,
    path: String,
    details: Vec<String>,
    route: &'static Route,
    status: Option<StatusCode>,
    grpc_status: Option<tonic::Code>,
}

impl AuditRecord {
    /// Starts a record if the request's route is audited.
    pub(crate) fn start(request: &Request) -> Option<Box<Self>> {
        let route = Route::from_request(request).filter(|route| route.is_audited())?;
        let roles = request.extensions().get::<PeerRoles>();
        let has_tenant = matches!(route.access, RouteAccess::Responder | RouteAccess::Admin);

        Some(Box::new(Self {
            client: roles.map(|roles| format!("certificate for {}", roles.0.join(" and "))),
            tenant: has_tenant.then(|| tenant_name(request.headers())),
            method: request.method().to_string(),
            path: truncate_chars(request.uri().path(), MAX_VALUE_CHARS).to_owned(),
            details: Vec::new(),
            route,
            status: None,
            grpc_status: None,
        }))
    }

    /// Returns the outcome, or `None` if the client was not identified. Anyone could flood the log with such
    /// requests.
    fn outcome(&self) -> Option<&'static str> {
        let Some(status) = self.status else { return Some("unknown") };
        let is_error = status.as_u16() >= 400 || self.grpc_status.is_some_and(|code| code != tonic::Code::Ok);
        let is_denied = matches!(
            status,
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS
        ) || matches!(
            self.grpc_status,
            Some(tonic::Code::Unauthenticated | tonic::Code::PermissionDenied)
        );

        // RPC clients search for the leader and poll for progress. Only a call that attempts a change has details.
        if self.route.options.contains(&RouteOption::Grpc) && self.details.is_empty() && !is_denied {
            return None;
        }

        if !is_error {
            return Some("success");
        }
        if self.client.is_none() && (is_denied || self.route.access == RouteAccess::Public) {
            return None;
        }
        Some(if is_denied { "denied" } else { "failure" })
    }
}

impl Drop for AuditRecord {
    fn drop(&mut self) {
        let Some(outcome) = self.outcome() else { return };
        let details = (!self.details.is_empty())
            .then(|| truncate_chars(&self.details.join(" "), MAX_VALUE_CHARS).to_owned());

        tracing::info!(
            target: "audit",
            parent: None,
            client = self.client.as_deref().unwrap_or("anonymous"),
            tenant = self.tenant,
            method = self.method,
            path = self.path,
            details,
            outcome,
            status = self.status.map(|status| status.as_u16()),
            grpc_status = self.grpc_status.map(|code| code as i32),
            "administrative request"
        );
    }
}

/// Runs the handling of a request with its record.
pub(crate) fn with_record<F: Future>(
    record: Option<Box<AuditRecord>>,
    handling: F,
) -> impl Future<Output = F::Output> {
    RECORD.scope(RefCell::new(record), handling)
}

/// Adds a value to the audit record of the current request, if it has one. The value must not be a secret.
pub fn audit_detail(name: &str, value: &str) {
    update(|record| record.details.push(format!("{name}={}", truncate_chars(value, MAX_VALUE_CHARS))));
}

pub(crate) fn record_client(name: &str) {
    update(|record| record.client = Some(truncate_chars(name, MAX_VALUE_CHARS).to_owned()));
}

/// Records the tenant after authorization, which supplies it for clients that have only one.
pub(crate) fn record_tenant(headers: &HeaderMap) {
    update(|record| record.tenant = record.tenant.is_some().then(|| tenant_name(headers)));
}

pub(crate) fn record_response(response: &Response) {
    update(|record| {
        let grpc_status = response.headers().get("grpc-status");
        record.grpc_status = grpc_status.map(|code| tonic::Code::from_bytes(code.as_bytes()));
        record.status = Some(response.status());
    });
}

fn update(change: impl FnOnce(&mut AuditRecord)) {
    // Calls within the process, such as those of MCP tools, have no record.
    let _ = RECORD.try_with(|record| record.borrow_mut().as_deref_mut().map(change));
}

fn tenant_name(headers: &HeaderMap) -> String {
    let name = headers.get(Tenant::HEADER).map(|name| String::from_utf8_lossy(name.as_bytes()));
    truncate_chars(name.as_deref().unwrap_or(Tenant::DEFAULT), MAX_VALUE_CHARS).to_owned()
}
