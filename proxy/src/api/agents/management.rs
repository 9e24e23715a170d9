//! `/api/v1/agents`: lists agents, and reads and changes their policies.

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use serde_json::json;
use tricord_agent_control::{AgentFilter, MAX_POLICY_BYTES, PolicyChange, PolicySpec};
use tricord_model::Tenant;
use tricord_proxy_engine::Error;

use crate::api::context::RequestContext;
use crate::api::params::decode_pairs;
use crate::api::reply::{ErrorReply, JsonReply, to_json, with_etag};
use crate::api::request_body::read_request_body;
use crate::api::snapshot_reads::reject_snapshot;
use crate::state::Proxy;

const DEFAULT_LIMIT: usize = 1000;

type ApiResult = Result<JsonReply, ErrorReply>;

fn live_tenant(context: &RequestContext) -> Result<&Tenant, Error> {
    match context.tenants.single()? {
        tenant if tenant.is_archive() => {
            Err(Error::BadData("snapshots have no agents or agent policies".to_owned()))
        }
        tenant => Ok(tenant),
    }
}

pub(super) async fn list_agents(State(proxy): State<Proxy>, context: RequestContext) -> ApiResult {
    let [service, environment, policy, status] =
        ["service", "environment", "policy", "status"].map(|name| context.params.get(name));
    let limit = match context.params.count("limit")? {
        0 => DEFAULT_LIMIT,
        limit => limit as usize,
    };
    let filter = AgentFilter { service, environment, policy, status, limit };
    let agents = proxy.control_plane().list_agents(live_tenant(&context)?, &filter).await?;
    Ok(large_reply(&proxy, to_json(&agents)?)?)
}

/// Returns a reply that is charged to the memory budget until the client has read it.
fn large_reply(proxy: &Proxy, body: Vec<u8>) -> Result<JsonReply, Error> {
    let (bytes, mut reply) = (body.len() as u64, JsonReply::new(body));
    reply.resources.resize(bytes, proxy.engine().memory())?;
    Ok(reply)
}

pub(super) async fn list_policies(State(proxy): State<Proxy>, context: RequestContext) -> ApiResult {
    let (policies, warning) = proxy.control_plane().list_policies(live_tenant(&context)?, None).await?;
    Ok(large_reply(&proxy, to_json(&json!({ "policies": policies }))?)?.with_warning(warning))
}

pub(super) async fn get_policy(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    context: RequestContext,
) -> Result<Response, ErrorReply> {
    let (policies, warning) =
        proxy.control_plane().list_policies(live_tenant(&context)?, Some(&name)).await?;
    let reply = JsonReply::new(to_json(&policies.first())?).with_warning(warning);
    Ok(with_etag(reply, policies.first().map(|policy| policy.etag)))
}

/// Reads the body as JSON regardless of its content type, because curl labels it as a form by default.
pub(super) async fn put_policy(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> ApiResult {
    let body = read_request_body(&headers, body, MAX_POLICY_BYTES).await;
    let body = body.map_err(|reason| Error::BadData(format!("invalid policy: {reason}")))?;
    let params = decode_pairs(uri.query().unwrap_or_default().as_bytes()).collect();
    let context = RequestContext::from_headers_and_params(&headers, params)?;
    reject_snapshot(&headers, &context.params)?;
    let (spec, is_retry) = (Box::new(PolicySpec::from_json(&body)?), context.params.get("retry") == "true");
    apply(&proxy, &context, &name, PolicyChange::Set { spec, is_retry }).await
}

pub(super) async fn set_percent(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    context: RequestContext,
) -> ApiResult {
    let percent = context.params.get("percent").parse::<u64>();
    let percent = percent.map_err(|_| Error::invalid_parameter("percent", "use an integer from 0 to 100"))?;
    apply(&proxy, &context, &name, PolicyChange::SetPercent(percent)).await
}

pub(super) async fn roll_back(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    context: RequestContext,
) -> ApiResult {
    apply(&proxy, &context, &name, PolicyChange::Rollback).await
}

pub(super) async fn delete_policy(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    context: RequestContext,
) -> ApiResult {
    apply(&proxy, &context, &name, PolicyChange::Delete).await
}

async fn apply(proxy: &Proxy, context: &RequestContext, name: &str, change: PolicyChange) -> ApiResult {
    let tenant = live_tenant(context)?;
    Ok(match proxy.control_plane().change_policy(tenant, name, change, &context.precondition).await? {
        Some(policy) => JsonReply::new(to_json(&policy)?),
        None => JsonReply::json(&json!({})),
    })
}
