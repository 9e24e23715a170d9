//! Connects handlers to the route table. The compiler checks their parameters, body and data against it.

use std::marker::PhantomData;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Path;
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tricord_api::parameters::Parameters;
use tricord_api::{ApiError, BindEndpoint, Endpoint, Envelope};
use tricord_runtime::{blocking, blocking_when};

use crate::api::body::read_small_body;
use crate::api::context::{ApiState, RequestContext};
use crate::operations::override_renames::{describe_conflicts, rename_overrides};
use crate::tenant::{TenantHandle, TenantSnapshot};

pub(super) const DETACHED_WARNING: &str = "the metadata service is unreachable, so this state may be stale";

/// A request with the parameters `P` and the body `B`.
pub(super) struct ApiCall<P = (), B = ()> {
    pub(super) context: RequestContext,
    /// The route's path parameter, or an empty string if it has none.
    pub(super) id: String,
    pub(super) params: P,
    pub(super) body: TypedBody<B>,
}

/// An unread body of the type `B`.
pub(super) struct TypedBody<B>(pub(super) Body, PhantomData<fn() -> B>);

impl<B: DeserializeOwned + Send + 'static> TypedBody<B> {
    pub(super) async fn read(self) -> Result<B, ApiError> {
        read_small_body(self.0).await
    }
}

pub(super) type ApiResult<R> = Result<Envelope<R>, ApiError>;

/// Returns a router that serves `endpoint` with `handler`.
pub(super) fn route<P, R, B, E, F>(
    endpoint: &'static Endpoint<P, R, B>,
    handler: fn(ApiCall<P, B>) -> F,
) -> Router<Arc<ApiState>>
where
    P: Parameters + Send + 'static,
    R: Serialize + Send + 'static,
    B: 'static,
    E: From<ApiError> + IntoResponse + Send + 'static,
    F: Future<Output = Result<Envelope<R>, E>> + Send + 'static,
{
    let may_be_large = endpoint.route.methods.contains(&Method::GET);
    let serve = move |context: RequestContext, id: Option<Path<String>>, body: Body| async move {
        let (params, warning) = context.parse_params(endpoint)?;
        let id = id.map(|id| id.0).unwrap_or_default();

        let mut envelope =
            handler(ApiCall { context, id, params, body: TypedBody(body, PhantomData) }).await?;
        envelope.warnings.extend(warning);
        Ok::<Response, E>(blocking_when(may_be_large, move || envelope.into_response()).await)
    };

    Router::new().bind(endpoint, serve)
}

/// Returns `data` without warnings.
pub(super) fn success<R, E>(data: R) -> Result<Envelope<R>, E> {
    Ok(Envelope::new(data, Vec::new()))
}

/// Reads the tenant's state, and returns the result of `render`, which runs off the async threads.
pub(super) async fn render_state<R: Send + 'static>(
    handle: &TenantHandle,
    render: impl FnOnce(&TenantSnapshot) -> Result<R, ApiError> + Send + 'static,
) -> ApiResult<R> {
    let snapshot = handle.read().await?;
    let warning = snapshot.is_detached.then(|| DETACHED_WARNING.to_owned());
    let data = blocking(move || render(&snapshot)).await?;
    Ok(Envelope::new(data, Vec::from_iter(warning)))
}

/// Like [`render_state`], for data that depends on overrides. Warns about those that do not apply.
pub(super) async fn render_with_overrides<R: Send + 'static>(
    handle: &TenantHandle,
    render: impl FnOnce(&TenantSnapshot) -> Result<R, ApiError> + Send + 'static,
) -> ApiResult<R> {
    let rendered = render_state(handle, move |snapshot| {
        let mut snapshot = snapshot.clone();
        rename_overrides(&mut snapshot.state, &snapshot.config);
        let conflicts = describe_conflicts(&snapshot.state, &snapshot.config, snapshot.now_ms);
        Ok((render(&snapshot)?, conflicts))
    });

    let Envelope { data: (data, conflicts), mut warnings, .. } = rendered.await?;
    warnings.extend(conflicts);
    Ok(Envelope::new(data, warnings))
}
