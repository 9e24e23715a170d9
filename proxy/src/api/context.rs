//! The request context that handlers receive: tenants, parameters and the originating Grafana panel.

use axum::body::{Body, to_bytes};
use axum::extract::{FromRequest, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use axum::response::Response;
use tricord_auth::{Route, RouteOption, audit_detail};
use tricord_engine::{Error, QueryWarnings, TenantSet};
use tricord_federation::CLUSTERS_HEADER;
use tricord_metadata_client::Precondition;
use tricord_model::Tenant;
use tricord_runtime::now_ms;

use super::form::FormEncoding;
use super::params::RequestParams;
use super::reply::error_response;
use super::response::join_warnings;
use super::snapshot_reads::resolve_tenants;
use crate::state::Proxy;

/// Maximum size of a form body.
const MAX_FORM_BYTES: usize = 4 << 20;

/// The parsed parts of a request that handlers use.
#[derive(Clone, Debug, Default)]
pub struct RequestContext {
    /// The tenants whose data is queried, or the archive of the snapshot that the request names.
    pub tenants: TenantSet,
    /// Parameters from the query string and the form body.
    pub params: RequestParams,
    /// The Grafana panel that sent the request, if any.
    pub origin: GrafanaOrigin,
    /// The condition in the `If-Match` header.
    pub precondition: Precondition,
    /// Whether the `Cache-Control` header forbids a cached result.
    pub has_no_store_header: bool,
    /// Whether the client accepts a partial result with warnings.
    pub allows_partial: bool,
    /// The time of the request, in Unix milliseconds.
    pub now_ms: i64,
    /// The warnings of the request's trace queries.
    pub warnings: QueryWarnings,
}

/// The Grafana panel that sent a request, according to the request headers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GrafanaOrigin {
    /// `X-Dashboard-Uid`
    pub dashboard: String,
    /// `X-Panel-Id`
    pub panel: String,
    /// `X-Grafana-Org-Id`
    pub org: String,
}

impl GrafanaOrigin {
    fn from_headers(headers: &HeaderMap) -> Self {
        let text = |name: &str| header_text(headers, name).chars().take(200).collect();
        Self { dashboard: text("x-dashboard-uid"), panel: text("x-panel-id"), org: text("x-grafana-org-id") }
    }
}

/// Returns the tenants that a request's header names, or the default tenant.
pub(super) fn read_tenants(headers: &HeaderMap) -> Result<TenantSet, Error> {
    let mut values = headers.get_all(Tenant::HEADER).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(TenantSet::default()),
        (Some(names), None) => TenantSet::parse(names.to_str().unwrap_or("\u{fffd}")),
        _ => Err(Error::BadData(
            "duplicate X-Scope-OrgID header: to query several tenants, send one header with the names \
             separated by |"
                .to_owned(),
        )),
    }
}

/// Returns the value of a header, or an empty string if it is missing or not ASCII.
pub(super) fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Ignores `no-cache`, which browsers send on a forced reload. It only requires that a cached result is validated,
/// and the result cache always does that.
fn has_no_store_header(headers: &HeaderMap) -> bool {
    let values = headers.get_all("cache-control").into_iter().filter_map(|value| value.to_str().ok());
    let mut directives = values.flat_map(|value| value.split(',')).map(str::trim);
    directives.any(|name| name.eq_ignore_ascii_case("no-store"))
}

/// The parameter that restricts a query to some members of a federation.
const CLUSTERS_PARAMETER: &str = "clusters";

/// Sets the `clusters` parameter from the equivalent header, unless the request has the parameter.
pub(super) fn with_clusters_header(mut params: RequestParams, headers: &HeaderMap) -> RequestParams {
    if read_clusters(&params).is_empty() {
        for value in headers.get_all(CLUSTERS_HEADER) {
            params.push(CLUSTERS_PARAMETER, value.to_str().unwrap_or("\u{fffd}"));
        }
    }
    params
}

/// Returns the members to which a request is restricted, separated by commas.
pub(super) fn read_clusters(params: &RequestParams) -> String {
    params.all(CLUSTERS_PARAMETER).filter(|names| !names.is_empty()).collect::<Vec<_>>().join(",")
}

/// Adds the parameters that identify a change to the request's audit record, if it has one.
fn audit_parameters(parts: &Parts, params: &RequestParams) {
    let Some(route) = parts.extensions.get::<&'static Route>() else { return };
    let is_personal = route.options.contains(&RouteOption::PersonalSearch);

    for (name, value) in params.pairs().filter(|(name, _)| !is_personal || matches!(*name, "start" | "end")) {
        if matches!(name, "match[]" | "q" | "start" | "end" | "name" | "service" | "percent") {
            audit_detail(name, value);
        }
    }
}

/// Returns whether the parameter `partial_response`, or else its header, allows a partial result with warnings.
fn allows_partial(params: &RequestParams, headers: &HeaderMap) -> Result<bool, Error> {
    tricord_api::allows_partial(params.get("partial_response"), headers).map_err(Error::BadData)
}

impl RequestContext {
    /// Returns the warnings of the request's trace queries as one message.
    pub(super) fn warning(&self) -> Option<String> {
        join_warnings(self.warnings.to_vec())
    }

    /// Parses a request without looking up the snapshot that it names. It is public for fuzzing.
    #[doc(hidden)]
    pub async fn parse(parts: &Parts, body: Body) -> Result<Self, Error> {
        let tenants = read_tenants(&parts.headers)?;
        let query_string = parts.uri.query().unwrap_or_default().as_bytes();
        let form_error =
            |reason: &dyn std::fmt::Display| Error::BadData(format!("invalid form body: {reason}"));
        let form = if [Method::POST, Method::PUT].contains(&parts.method) {
            FormEncoding::from_headers(&parts.headers).map_err(|reason| form_error(&reason))?
        } else {
            None
        };
        let params = match form {
            Some(form) => {
                let body = to_bytes(body, MAX_FORM_BYTES).await.map_err(|error| form_error(&error))?;
                RequestParams::with_form(
                    form.decode(&body).map_err(|reason| form_error(&reason))?,
                    query_string,
                )
            }
            None => RequestParams::parse(&[query_string]),
        };
        Self::new(tenants, &parts.headers, params)
    }

    /// Parses a request and resolves its tenants. The future is boxed, because every handler awaits it.
    #[tricord_runtime::boxed_future]
    async fn extract(request: Request, proxy: &Proxy) -> Result<Self, Error> {
        let (parts, body) = request.into_parts();
        let context = Self::parse(&parts, body).await?;
        audit_parameters(&parts, &context.params);

        let tenants = resolve_tenants(proxy, &parts, &context.params, context.tenants).await?;
        let context = Self { tenants, ..context };

        let clusters = read_clusters(&context.params);
        if !clusters.is_empty() {
            let query = proxy.engine().federated_context(context.tenants.clone(), context.now_ms, &clusters);
            query.check_clusters()?;
        }
        Ok(context)
    }

    /// Creates a context from headers and decoded parameters.
    ///
    /// # Errors
    /// [`Error::BadData`] if a tenant name or `partial_response` is invalid.
    pub(crate) fn from_headers_and_params(
        headers: &HeaderMap,
        params: Vec<(String, String)>,
    ) -> Result<Self, Error> {
        Self::new(read_tenants(headers)?, headers, RequestParams::with_form(params, b""))
    }

    /// Creates a context that has only the parameters of a query string.
    #[cfg(test)]
    pub(super) fn from_query_string(text: &str) -> Self {
        Self { params: RequestParams::parse(&[text.as_bytes()]), ..Self::default() }
    }

    fn new(tenants: TenantSet, headers: &HeaderMap, params: RequestParams) -> Result<Self, Error> {
        let params = with_clusters_header(params, headers);
        Ok(Self {
            tenants,
            allows_partial: allows_partial(&params, headers)?,
            params,
            origin: GrafanaOrigin::from_headers(headers),
            precondition: Precondition::from_if_match(headers.get_all("if-match")),
            has_no_store_header: has_no_store_header(headers),
            now_ms: now_ms(),
            warnings: QueryWarnings::default(),
        })
    }

    /// Fails if a delete or pin names members of a federation, because it would apply to the local cluster.
    pub(super) fn reject_clusters(&self) -> Result<(), Error> {
        if read_clusters(&self.params).is_empty() {
            return Ok(());
        }
        Err(Error::BadData(
            "deletes and pins apply only to the local cluster; remove the X-Tricord-Clusters header and the \
             clusters parameter"
                .to_owned(),
        ))
    }

    /// Returns whether a range query may use the result cache.
    pub(super) fn allows_result_cache(&self) -> bool {
        !self.has_no_store_header && matches!(self.params.get("nocache"), "" | "0" | "false")
    }
}

impl FromRequest<Proxy> for RequestContext {
    type Rejection = Response;

    async fn from_request(request: Request, proxy: &Proxy) -> Result<Self, Response> {
        Self::extract(request, proxy).await.map_err(|error| error_response(&error))
    }
}
