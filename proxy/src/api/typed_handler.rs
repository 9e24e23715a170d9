//! Handlers of Tricord's own APIs. The compiler checks their parameters and data against the route table.

use std::marker::PhantomData;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{FromRequest, Path, Request, State};
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use axum::{RequestPartsExt, Router};
use futures::future::BoxFuture;
use serde::Serialize;
use tricord_api::parameters::{InvalidParameter, Parameters};
use tricord_api::{BindEndpoint, Endpoint};
use tricord_auth::ClientName;
use tricord_engine::Error;
use tricord_metadata_client::Precondition;

use super::context::{RequestContext, header_text};
use super::params::decode_pairs;
use super::reply::{JsonReply, error_response, set_warning_headers, to_json};
use super::session::MaybePartial;
use crate::state::Proxy;

/// Everything about a request except its typed parameters.
pub(super) struct ApiCall {
    pub(super) proxy: Proxy,
    pub(super) context: RequestContext,
    /// The route's path parameter, or an empty string if it has none.
    pub(super) name: String,
    pub(super) headers: HeaderMap,
    /// The authenticated user or token, if the route is audited.
    pub(super) client_name: Option<String>,
}

impl ApiCall {
    /// Returns the condition of a request that creates or replaces an object.
    pub(super) fn creation_precondition(&self) -> Result<Precondition, Error> {
        match header_text(&self.headers, "if-none-match").trim() {
            "" => Ok(self.context.precondition.clone()),
            "*" => Ok(Precondition::Absent),
            _ => Err(Error::BadData("the If-None-Match header must be *".to_owned())),
        }
    }
}

/// A successful response whose `data` has the type `R`.
pub(super) struct TypedReply<R> {
    content: ReplyContent,
    headers: Vec<(HeaderName, String)>,
    data_type: PhantomData<fn() -> R>,
}

enum ReplyContent {
    Envelope(JsonReply),
    Other(Response),
}

pub(super) type ApiResult<R> = Result<TypedReply<R>, Error>;

impl<R> TypedReply<R> {
    pub(super) fn new(data: &R) -> ApiResult<R>
    where
        R: Serialize,
    {
        Ok(Self::from_rendered(JsonReply::new(to_json(data)?)))
    }

    /// Wraps a reply whose data the caller has rendered in the format of `R`.
    pub(super) fn from_rendered(reply: JsonReply) -> Self {
        Self { content: ReplyContent::Envelope(reply), headers: Vec::new(), data_type: PhantomData }
    }

    /// Wraps a response without the envelope, such as a download. Warnings become headers.
    pub(super) fn from_response(response: Response) -> Self {
        Self { content: ReplyContent::Other(response), headers: Vec::new(), data_type: PhantomData }
    }

    pub(super) fn with_warning(self, warning: Option<String>) -> Self {
        Self { content: self.content.with_warning(warning), ..self }
    }

    pub(super) fn with_header(mut self, name: HeaderName, value: impl ToString) -> Self {
        self.headers.push((name, value.to_string()));
        self
    }
}

impl TypedReply<()> {
    pub(super) fn no_content() -> Self {
        Self::from_response(StatusCode::NO_CONTENT.into_response())
    }
}

impl<R> MaybePartial for TypedReply<R> {
    fn is_partial(&self) -> bool {
        matches!(&self.content, ReplyContent::Envelope(reply) if reply.is_partial())
    }
}

impl ReplyContent {
    fn with_warning(self, warning: Option<String>) -> Self {
        match self {
            Self::Envelope(reply) => Self::Envelope(reply.with_warning(warning)),
            Self::Other(mut response) => {
                set_warning_headers(response.headers_mut(), &warning);
                Self::Other(response)
            }
        }
    }

    fn render(self, warning: Option<String>) -> Response {
        match self.with_warning(warning) {
            Self::Envelope(reply) => reply.into_response(),
            Self::Other(response) => response,
        }
    }
}

/// Registers typed handlers.
pub(super) trait BindTyped {
    /// Serves an endpoint whose parameters are in the query string or a form.
    fn bind_typed<P, R, F>(self, endpoint: &Endpoint<P, R>, handler: fn(ApiCall, P) -> F) -> Self
    where
        P: Parameters + Send + 'static,
        F: Future<Output = ApiResult<R>> + Send + 'static;

    /// Serves an endpoint whose handler reads the body. It is never parsed as a form, because curl declares
    /// every body as one by default.
    fn bind_upload<P, R, B, F>(
        self,
        endpoint: &Endpoint<P, R, B>,
        handler: fn(ApiCall, P, Body) -> F,
    ) -> Self
    where
        P: Parameters + Send + 'static,
        F: Future<Output = ApiResult<R>> + Send + 'static;

    /// Serves an endpoint that describes or maintains the cluster itself. It ignores the snapshot and the
    /// federation members that a client selects for its queries.
    fn bind_cluster<R, F>(self, endpoint: &Endpoint<(), R>, handler: fn(Proxy, HeaderMap) -> F) -> Self
    where
        F: Future<Output = ApiResult<R>> + Send + 'static;
}

impl BindTyped for Router<Proxy> {
    fn bind_typed<P, R, F>(self, endpoint: &Endpoint<P, R>, handler: fn(ApiCall, P) -> F) -> Self
    where
        P: Parameters + Send + 'static,
        F: Future<Output = ApiResult<R>> + Send + 'static,
    {
        self.bind(endpoint, adapt(erase(move |call, params, _| handler(call, params)), RequestKind::Form))
    }

    fn bind_upload<P, R, B, F>(self, endpoint: &Endpoint<P, R, B>, handler: fn(ApiCall, P, Body) -> F) -> Self
    where
        P: Parameters + Send + 'static,
        F: Future<Output = ApiResult<R>> + Send + 'static,
    {
        self.bind(endpoint, adapt(erase(handler), RequestKind::Upload))
    }

    fn bind_cluster<R, F>(self, endpoint: &Endpoint<(), R>, handler: fn(Proxy, HeaderMap) -> F) -> Self
    where
        F: Future<Output = ApiResult<R>> + Send + 'static,
    {
        let handler = erase(move |call: ApiCall, (), _| handler(call.proxy, call.headers));
        self.bind(endpoint, adapt(handler, RequestKind::Cluster))
    }
}

/// Converts the error of a typed parameter.
pub(super) fn invalid_parameter(error: InvalidParameter) -> Error {
    Error::BadData(error.to_string())
}

/// All handlers have this type, so that axum's services are compiled only once.
type ErasedHandler = Arc<dyn Fn(ApiCall, Body) -> BoxFuture<'static, Result<Response, Error>> + Send + Sync>;

fn erase<P, R, F>(handler: impl Fn(ApiCall, P, Body) -> F + Copy + Send + Sync + 'static) -> ErasedHandler
where
    P: Parameters + Send + 'static,
    F: Future<Output = ApiResult<R>> + Send + 'static,
{
    Arc::new(move |call, body| {
        Box::pin(async move {
            let (params, warning) =
                P::from_pairs(call.context.params.as_slice()).map_err(invalid_parameter)?;
            let reply = handler(call, params, body).await?;
            Ok((AppendHeaders(reply.headers), reply.content.render(warning)).into_response())
        })
    })
}

/// Determines which parts of a request its context is parsed from.
#[derive(Clone, Copy)]
enum RequestKind {
    Form,
    Upload,
    Cluster,
}

fn adapt(
    handler: ErasedHandler,
    kind: RequestKind,
) -> impl FnOnce(State<Proxy>, Request) -> BoxFuture<'static, Result<Response, Response>> + Clone {
    move |State(proxy), request| {
        Box::pin(async move {
            let (mut parts, mut body) = request.into_parts();
            let segments = parts.extract::<Path<Vec<String>>>().await;
            let segments = segments.map_err(|error| error_response(&Error::BadData(error.body_text())))?;
            let name = segments.0.concat();
            let headers = parts.headers.clone();
            let client_name = parts.extensions.get::<ClientName>().map(|name| name.0.clone());

            let context = match kind {
                RequestKind::Form => {
                    let request = Request::from_parts(parts, std::mem::take(&mut body));
                    RequestContext::from_request(request, &proxy).await?
                }
                RequestKind::Upload => {
                    parts.headers.remove(header::CONTENT_TYPE);
                    RequestContext::from_request(Request::from_parts(parts, Body::empty()), &proxy).await?
                }
                RequestKind::Cluster => {
                    let pairs = decode_pairs(parts.uri.query().unwrap_or_default().as_bytes()).collect();
                    RequestContext::from_headers_and_params(&HeaderMap::new(), pairs)
                        .map_err(|error| error_response(&error))?
                }
            };

            handler(ApiCall { proxy, context, name, headers, client_name }, body)
                .await
                .map_err(|error| error_response(&error))
        })
    }
}
