//! `GET /api/v1/whoami`: describes the client and the server's features to the web UI.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::{Extension, Router};
use tokio::time::timeout;
use tricord_api::parameters::{ParameterPair, Parameters};
use tricord_api::types::access::SignInMethod;
use tricord_api::types::whoami::{OtlpPorts, ServerFeatures, Whoami};
use tricord_api::{ApiError, BindEndpoint, Endpoint, Envelope, routes};
use tricord_auth::{ClientIdentity, SessionCredential};
use tricord_model::Tenant;
use tricord_proxy::Proxy;

/// Timeout for listing the tenants. It is short, because the UI cannot start without the response.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of tenants in a response.
const MAX_TENANTS: usize = 1000;

#[derive(Clone)]
struct WhoamiState {
    proxy: Proxy,
    has_admin_api: bool,
    /// `None` if the process has no ingester.
    otlp: Option<OtlpPorts>,
}

/// Returns the route for a process with a proxy.
pub fn routes(proxy: Proxy, has_admin_api: bool, otlp: Option<OtlpPorts>) -> Router {
    let state = WhoamiState { proxy, has_admin_api, otlp };
    let endpoint: &Endpoint<(), Whoami> = &routes::server::WHOAMI;
    Router::new().bind(endpoint, whoami).with_state(state)
}

async fn whoami(
    State(state): State<WhoamiState>,
    Extension(client): Extension<ClientIdentity>,
    session: Option<Extension<SessionCredential>>,
    Query(pairs): Query<Vec<ParameterPair>>,
) -> Result<Envelope<Whoami>, ApiError> {
    let ((), warning) = <()>::from_pairs(&pairs)?;
    let mut warnings = Vec::from_iter(warning);

    let mut tenants = client.tenants;
    let mut active: BTreeSet<String> = BTreeSet::new();
    if client.can_list_tenants {
        match timeout(STATUS_TIMEOUT, state.proxy.tenant_usage()).await {
            Ok(Ok(reports)) => active.extend(reports.iter().map(|usage| usage.tenant.clone())),
            Ok(Err(error)) => warnings.push(format!("the tenant list is incomplete: {error}")),
            Err(_) => warnings.push("the tenant list is incomplete: metadata request timed out".to_owned()),
        }
        // This removes the internal tenants of snapshots and tag tables.
        active.retain(|name| Tenant::new(name).is_ok());
        tenants.extend(active.iter().cloned());
        tenants.extend(state.proxy.scatter().cluster().map().limits.keys().cloned());
        tenants.insert(Tenant::DEFAULT.to_owned());
    }

    let default_tenant = if client.can_list_tenants {
        preferred_tenant(&active)
    } else {
        preferred_tenant(&tenants).or(tenants.first())
    };

    if tenants.len() > MAX_TENANTS {
        warnings.push(format!("the tenant list is truncated to {MAX_TENANTS} of {}", tenants.len()));
    }

    let data = Whoami {
        name: client.name,
        authenticated: client.is_authenticated,
        session: session.map(|Extension(credential)| match credential {
            SessionCredential::Password { .. } => SignInMethod::Password,
            SessionCredential::Token { .. } => SignInMethod::Token,
            SessionCredential::Oidc(_) => SignInMethod::Oidc,
        }),
        tenants: tenants.iter().take(MAX_TENANTS).cloned().collect(),
        all_tenants: client.has_all_tenants,
        default_tenant: default_tenant.map_or(Tenant::DEFAULT, String::as_str).to_owned(),
        rights: Vec::from_iter(client.rights),
        features: ServerFeatures { admin_api: state.has_admin_api, ingestion: state.otlp.is_some() },
        otlp: state.otlp,
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    Ok(Envelope::new(data, warnings))
}

/// Returns `default` if it is a candidate, and otherwise the first candidate except the self-monitoring
/// tenant.
fn preferred_tenant(candidates: &BTreeSet<String>) -> Option<&String> {
    let first = || candidates.iter().find(|name| *name != Tenant::SELF_MONITORING);
    candidates.get(Tenant::DEFAULT).or_else(first)
}
