//! The state that all handlers share, and the tenant, user and parameters of one request.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;

use axum::extract::{FromRequestParts, Query};
use axum::http::StatusCode;
use axum::http::request::Parts;
use tricord_api::parameters::Parameters;
use tricord_api::{ApiError, Endpoint};
use tricord_auth::ClientName;
use tricord_model::Tenant;
use tricord_runtime::{MemoryBudget, Metrics, TenantSemaphore, TokenBuckets};

use super::body::MAX_BYTES_IN_FLIGHT;
use crate::notifier::Notifier;
use crate::tenant::TenantHandle;

/// Maximum number of noise rankings in progress. Each holds tens of thousands of events in memory.
const MAX_CONCURRENT_RANKINGS: usize = 2;

/// The notifier, and the limits that apply across requests.
pub(super) struct ApiState {
    pub(super) notifier: Notifier,
    pub(super) started: Instant,
    pub(super) started_ms: i64,
    /// The large request bodies in flight.
    pub(super) body_budget: MemoryBudget,
    /// The rate limits of test notifications, by tenant.
    pub(super) test_buckets: TokenBuckets,
    pub(super) ranking_permits: TenantSemaphore,
}

impl ApiState {
    pub(super) fn new(notifier: Notifier, memory: &MemoryBudget, metrics: &Metrics) -> Self {
        Self {
            notifier,
            started: Instant::now(),
            started_ms: tricord_runtime::now_ms(),
            body_budget: memory.child_budget(MAX_BYTES_IN_FLIGHT, "tricord_notifications", metrics),
            test_buckets: TokenBuckets::default(),
            ranking_permits: TenantSemaphore::new(MAX_CONCURRENT_RANKINGS),
        }
    }
}

/// The head of a request. Extracting it never fails, so that each API can render errors in its own format.
pub(super) struct RequestContext {
    pub(super) state: Arc<ApiState>,
    /// The name of the authenticated user or token.
    pub(super) client_name: Option<String>,
    tenant_header: Option<String>,
    params: Vec<(String, String)>,
}

impl FromRequestParts<Arc<ApiState>> for RequestContext {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<ApiState>) -> Result<Self, Infallible> {
        let tenant_header = parts.headers.get(Tenant::HEADER);
        Ok(Self {
            state: Arc::clone(state),
            client_name: parts.extensions.get::<ClientName>().map(|name| name.0.clone()),
            tenant_header: tenant_header.map(|name| String::from_utf8_lossy(name.as_bytes()).into_owned()),
            // Decoding into pairs of strings is lossy, and cannot fail.
            params: Query::try_from_uri(&parts.uri).map(|Query(params)| params).unwrap_or_default(),
        })
    }
}

impl RequestContext {
    pub(super) fn tenant(&self) -> Result<Tenant, ApiError> {
        match &self.tenant_header {
            None => Ok(Tenant::default()),
            Some(names) if names.contains('|') => Err(ApiError::bad_request(
                "notifications belong to one tenant; set X-Scope-OrgID to a single name",
            )),
            Some(name) => Tenant::new(name).map_err(|error| ApiError::bad_request(error.to_string())),
        }
    }

    /// Returns the handle of the request's tenant, or a 404 error if the tenant has no configuration.
    pub(super) fn tenant_handle(&self) -> Result<Arc<TenantHandle>, ApiError> {
        let tenant = self.tenant()?;
        self.state.notifier.tenant(&tenant).ok_or_else(|| {
            let prefix = if tenant == Tenant::default() { String::new() } else { format!("{tenant}@") };
            let message = format!(
                "tenant {tenant:?} has no notification configuration; add a receiver in the web UI, or start \
                 Tricord with --alertmanager-config {prefix}FILE"
            );
            ApiError::new(StatusCode::NOT_FOUND, message)
        })
    }

    /// Returns the name to record for a change. `claimed_name` counts only if the client is not
    /// authenticated.
    pub(super) fn actor(&self, claimed_name: Option<&str>) -> String {
        self.client_name.as_deref().or(claimed_name).unwrap_or_default().trim().to_owned()
    }

    /// Parses the query parameters of an endpoint. Also returns a warning if some of them are unknown.
    pub(super) fn parse_params<P: Parameters, R, B>(
        &self,
        _: &Endpoint<P, R, B>,
    ) -> Result<(P, Option<String>), ApiError> {
        // In these APIs, the last of repeated values wins.
        let pairs: Vec<_> = self.params.iter().rev().cloned().collect();
        P::from_pairs(&pairs)
            .map_err(|error| ApiError::bad_request(format!("{}: {}", error.name, error.reason)))
    }

    /// Returns all values of a query parameter.
    pub(super) fn params<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.params.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns the last value of a query parameter, unless it is empty.
    pub(super) fn param<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.params(name).last().filter(|value| !value.is_empty())
    }
}
