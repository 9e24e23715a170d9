//! Sends HTTP requests to one of a member's addresses, and fails over to the others.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode};
use reqwest::Url;
use tokio::task::JoinHandle;
use tricord_engine::Error;
use tricord_engine::federation::{LOCAL_ONLY, MemberError};
use tricord_engine::resources::{GrowingReservation, QueryResources};
use tricord_http_client::{HttpClient, error_message};
use tricord_model::Tenant;
use tricord_runtime::MemoryBudget;

use crate::CLUSTERS_HEADER;
use crate::endpoint::{Endpoint, Health, HealthProbe, is_auth_failure};

/// A request that only reads, so it can be repeated at another address.
pub(crate) struct HttpRequest {
    /// The path and query string, relative to the member's URL.
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    /// The body of a POST request, or `None` for a GET request.
    pub(crate) body: Option<Bytes>,
    pub(crate) max_response_bytes: u64,
    /// The position of the only address to try. If it is `None`, the request fails over.
    pub(crate) address: Option<usize>,
}

pub(crate) struct HttpResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// The memory reservation of the body.
    pub(crate) resources: QueryResources,
}

/// The connections to the addresses of one member. Dropping it ends the health checks.
#[derive(Debug)]
pub(crate) struct MemberTransport {
    http: HttpClient,
    endpoints: Vec<Arc<Endpoint>>,
    probe_tasks: Vec<JoinHandle<()>>,
}

impl Drop for MemberTransport {
    fn drop(&mut self) {
        self.probe_tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Returns the headers of every request for `tenant`.
pub(crate) fn tenant_headers(tenant: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    // The name has been validated as a tenant name.
    if let Ok(tenant) = HeaderValue::from_str(tenant) {
        headers.insert(Tenant::HEADER, tenant);
    }
    // If a member of another kind is really a Tricord entry point, this prevents a loop.
    headers.insert(CLUSTERS_HEADER, HeaderValue::from_static(LOCAL_ONLY));
    headers
}

impl MemberTransport {
    /// Starts checking `urls` with `probe`.
    pub(crate) fn start(urls: Vec<Url>, probe: HealthProbe) -> Self {
        let endpoints: Vec<_> = urls.into_iter().map(|url| Arc::new(Endpoint::new(url))).collect();
        let spawn = |endpoint: &Arc<Endpoint>| tokio::spawn(Arc::clone(endpoint).run_probes(probe.clone()));
        let probe_tasks = endpoints.iter().map(spawn).collect();
        Self { http: probe.http, endpoints, probe_tasks }
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.health() == Health::Healthy)
    }

    pub(crate) fn address_count(&self) -> usize {
        self.endpoints.len()
    }

    /// Checks all addresses early.
    pub(crate) fn request_probes(&self) {
        self.endpoints.iter().for_each(|endpoint| endpoint.request_probe());
    }

    /// Returns the first response that is not a server error, or else the last server error. Healthy addresses
    /// are tried first, in the configured order. The caller applies the timeout.
    pub(crate) async fn send(
        &self,
        tenant: &str,
        mut request: HttpRequest,
        memory: &MemoryBudget,
    ) -> Result<HttpResponse, MemberError> {
        request.headers.extend(tenant_headers(tenant));
        let (mut server_error, mut failures) = (None, Vec::new());
        for endpoint in self.endpoints_by_health(request.address) {
            let result = tokio::select! {
                biased;
                () = endpoint.wait_until_unresponsive() => {
                    Err(MemberError::Unavailable("health check timeout".to_owned()))
                }
                result = self.send_to(&endpoint, &request, memory) => result,
            };
            match result {
                Ok(response) if response.status.is_server_error() => server_error = Some(response),
                Err(MemberError::Unavailable(reason)) => {
                    failures.push(format!("{}: {reason}", endpoint.base()))
                }
                result => return result,
            }
            endpoint.request_probe();
        }
        server_error.ok_or_else(|| MemberError::Unavailable(failures.join("; ")))
    }

    fn endpoints_by_health(&self, address: Option<usize>) -> Vec<Arc<Endpoint>> {
        if let Some(position) = address {
            return self.endpoints.get(position).cloned().into_iter().collect();
        }

        let mut endpoints = self.endpoints.clone();
        // The health can change during the sort, so it is read only once.
        endpoints.sort_by_cached_key(|endpoint| endpoint.health());
        endpoints
    }

    async fn send_to(
        &self,
        endpoint: &Endpoint,
        request: &HttpRequest,
        memory: &MemoryBudget,
    ) -> Result<HttpResponse, MemberError> {
        let url = endpoint.url(&request.path).map_err(MemberError::Unavailable)?;
        let response = match request.body.clone() {
            Some(body) => self.http.post(&url, request.headers.clone(), body).await,
            None => self.http.get(&url, request.headers.clone()).await,
        };
        let mut response = response.map_err(|error| MemberError::Unavailable(error.0))?;
        let status = response.status();
        if is_auth_failure(status) || status.is_redirection() || status == StatusCode::TOO_MANY_REQUESTS {
            return Err(MemberError::Unavailable(format!("server responded with {status}")));
        }
        let (mut body, mut reservation) = (Vec::new(), GrowingReservation::new(memory));
        while let Some(chunk) = response.chunk().await.map_err(connection_failed)? {
            if (body.len() + chunk.len()) as u64 > request.max_response_bytes {
                return Err(MemberError::Query(Error::Execution(format!(
                    "the response exceeds the limit of {} bytes; aggregate more, use a shorter range or a longer \
                     step, or raise the proxy's max_partial_bytes (per-tenant limit: max-query-bytes)",
                    request.max_response_bytes
                ))));
            }
            reservation.add(chunk.len() as u64).await.map_err(Error::from)?;
            body.extend_from_slice(&chunk);
        }
        // Some servers echo a rejected request, including its credentials.
        if !status.is_success() && self.http.contains_secret(&String::from_utf8_lossy(&body)) {
            body.clear();
        }
        let headers = std::mem::take(response.headers_mut());
        Ok(HttpResponse { status, headers, body: body.into(), resources: reservation.into_resources() })
    }
}

fn connection_failed(error: reqwest::Error) -> MemberError {
    MemberError::Unavailable(error_message(error))
}
