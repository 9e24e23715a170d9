//! The request context that handlers receive: tenants, parameters and the originating Grafana panel.

use axum::body::to_bytes;
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, Method};
use axum::response::Response;
use tricord_model::Tenant;
use tricord_proxy_engine::{Error, Tenants};
use tricord_runtime::now_ms;

use super::form::Form;
use super::params::Params;
use super::reply::respond;

/// Maximum size of a form body.
const MAX_FORM_BYTES: usize = 4 << 20;

/// The parsed parts of a request that handlers use.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// The tenants whose data is queried.
    pub tenants: Tenants,
    /// Parameters from the query string and the form body.
    pub params: Params,
    /// The Grafana panel that sent the request, if any.
    pub origin: Origin,
    /// The time of the request, in Unix milliseconds.
    pub now_ms: i64,
}

/// The Grafana panel that sent a request, according to the request headers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// `X-Dashboard-Uid`
    pub dashboard: String,
    /// `X-Panel-Id`
    pub panel: String,
    /// `X-Grafana-Org-Id`
    pub org: String,
}

impl Origin {
    fn read(headers: &HeaderMap) -> Self {
        let text = |name: &str| header_text(headers, name).chars().take(200).collect();
        Self { dashboard: text("x-dashboard-uid"), panel: text("x-panel-id"), org: text("x-grafana-org-id") }
    }
}

/// Returns the tenants that a request's header names, or the default tenant.
pub(super) fn read_tenants(headers: &HeaderMap) -> Result<Tenants, Error> {
    let mut named = headers.get_all(Tenant::HEADER).iter();
    match (named.next(), named.next()) {
        (None, _) => Ok(Tenants::default()),
        (Some(names), None) => Tenants::parse(names.to_str().unwrap_or("\u{fffd}")),
        _ => Err(Error::BadData(
            "X-Scope-OrgID is given twice: name several tenants in one, with | between them".to_owned(),
        )),
    }
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Values of `partial_response` that allow a partial result with warnings. The numbers and booleans are for
/// Thanos compatibility.
const ALLOW_PARTIAL: [&str; 4] = ["", "allow", "true", "1"];
/// Values of `partial_response` that turn a partial result into an error.
const DENY_PARTIAL: [&str; 3] = ["deny", "false", "0"];

impl RequestContext {
    async fn read(request: Request) -> Result<Self, Error> {
        let (parts, body) = request.into_parts();
        let tenants = read_tenants(&parts.headers)?;
        let in_uri = parts.uri.query().unwrap_or_default().as_bytes();
        let refused = |why: &dyn std::fmt::Display| Error::BadData(format!("cannot read the form: {why}"));
        let form = match [Method::POST, Method::PUT].contains(&parts.method) {
            true => Form::of(&parts.headers).map_err(|why| refused(&why))?,
            false => None,
        };
        let params = match form {
            Some(form) => {
                let body = to_bytes(body, MAX_FORM_BYTES).await.map_err(|error| refused(&error))?;
                Params::with_form(form.pairs(&body).map_err(|why| refused(&why))?, in_uri)
            }
            None => Params::parse(&[in_uri]),
        };
        // Reject unknown values instead of defaulting to "allow", so that a typo cannot silently permit
        // partial results.
        let partial = params.get("partial_response");
        if !ALLOW_PARTIAL.contains(&partial) && !DENY_PARTIAL.contains(&partial) {
            return Err(Error::BadData(format!("partial_response is {partial:?}: use allow or deny")));
        }
        Ok(Self { tenants, params, origin: Origin::read(&parts.headers), now_ms: now_ms() })
    }

    /// Creates a context from headers and decoded parameters.
    ///
    /// # Errors
    /// [`Error::BadData`] if a tenant name is invalid.
    pub(crate) fn of(headers: &HeaderMap, params: Vec<(String, String)>) -> Result<Self, Error> {
        let (tenants, params) = (read_tenants(headers)?, Params::with_form(params, b""));
        Ok(Self { tenants, params, origin: Origin::read(headers), now_ms: now_ms() })
    }

    /// Returns whether missing shards must fail the request.
    pub(crate) fn denies_partial(&self) -> bool {
        DENY_PARTIAL.contains(&self.params.get("partial_response"))
    }
}

impl<S: Send + Sync> FromRequest<S> for RequestContext {
    type Rejection = Response;

    async fn from_request(request: Request, _state: &S) -> Result<Self, Response> {
        Self::read(request).await.map_err(|error| respond(&error))
    }
}
