//! Adapts the requests of Jaeger and SkyWalking agents, which cannot send the usual headers.

use axum::extract::Request;
use axum::http::{HeaderValue, header};
use tricord_model::Tenant;

use crate::rejection::AuthRejection;

/// The gRPC metadata key in which SkyWalking agents send their token.
const SKYWALKING_TOKEN_HEADER: &str = "authentication";

/// The settings of a listener that only receives data from agents.
#[derive(Clone, Debug)]
pub(crate) struct AgentListener {
    /// Replaces the tenant that a request names.
    pub(crate) tenant: Option<Tenant>,
}

impl AgentListener {
    /// Sets a request's tenant and `Authorization` headers. Must run before authorization.
    pub(crate) fn prepare(&self, request: &mut Request) -> Result<(), AuthRejection> {
        let headers = request.headers_mut();
        if let Some(tenant) = &self.tenant {
            let tenant = HeaderValue::from_str(tenant.as_str())
                .map_err(|error| AuthRejection::Forbidden(format!("invalid listener tenant: {error}")))?;
            headers.insert(Tenant::HEADER, tenant);
        }
        if let Some(token) = headers.remove(SKYWALKING_TOKEN_HEADER) {
            let bearer = HeaderValue::from_bytes(&[b"Bearer ".as_slice(), token.as_bytes()].concat())
                .map_err(|_| AuthRejection::Unauthenticated)?;
            headers.entry(header::AUTHORIZATION).or_insert(bearer);
        }
        Ok(())
    }
}
