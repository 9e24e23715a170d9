//! `/api/v1/agents`: lists agents, and reads and changes their policies.

use axum::body::Body;
use axum::http::header;
use tricord_agent_control::{MAX_POLICY_BYTES, PolicyChange, parse_policy};
use tricord_api::types::agents::{
    AgentList, AgentListParams, DeletedPolicy, PolicyList, PolicyReport, PutPolicyParams, RolloutParams,
};
use tricord_engine::Error;
use tricord_model::Tenant;

use crate::api::context::RequestContext;
use crate::api::reply::{JsonReply, to_json};
use crate::api::request_body::read_request_body;
use crate::api::typed_handler::{ApiCall, ApiResult, TypedReply};
use crate::state::Proxy;

fn live_tenant(context: &RequestContext) -> Result<&Tenant, Error> {
    match context.tenants.single()? {
        tenant if tenant.is_archive() => {
            Err(Error::BadData("snapshots have no agents or agent policies".to_owned()))
        }
        tenant => Ok(tenant),
    }
}

pub(super) async fn list_agents(call: ApiCall, params: AgentListParams) -> ApiResult<AgentList> {
    let agents = call.proxy.control_plane().list_agents(live_tenant(&call.context)?, &params).await?;
    large_reply(&call.proxy, to_json(&agents)?).map(TypedReply::from_rendered)
}

/// Returns a reply that is charged to the memory budget until the client has read it.
fn large_reply(proxy: &Proxy, body: Vec<u8>) -> Result<JsonReply, Error> {
    let (bytes, mut reply) = (body.len() as u64, JsonReply::new(body));
    reply.resources.resize(bytes, proxy.engine().memory())?;
    Ok(reply)
}

pub(super) async fn list_policies(call: ApiCall, (): ()) -> ApiResult<PolicyList> {
    let (policies, warning) =
        call.proxy.control_plane().list_policies(live_tenant(&call.context)?, None).await?;
    let reply = large_reply(&call.proxy, to_json(&PolicyList { policies })?)?;
    Ok(TypedReply::from_rendered(reply.with_warning(warning)))
}

pub(super) async fn get_policy(call: ApiCall, (): ()) -> ApiResult<PolicyReport> {
    let tenant = live_tenant(&call.context)?;
    let (policies, warning) = call.proxy.control_plane().list_policies(tenant, Some(&call.name)).await?;
    let policy = policies.first().ok_or_else(|| Error::Internal("the policy lookup is empty".to_owned()))?;

    let reply = JsonReply::new(to_json(policy)?).with_warning(warning);
    Ok(TypedReply::from_rendered(reply).with_header(header::ETAG, &policy.etag))
}

pub(super) async fn put_policy(
    call: ApiCall,
    params: PutPolicyParams,
    body: Body,
) -> ApiResult<PolicyReport> {
    let body = read_request_body(&call.headers, body, MAX_POLICY_BYTES).await;
    let body = body.map_err(|reason| Error::BadData(format!("invalid policy: {reason}")))?;

    let change = PolicyChange::Set { spec: Box::new(parse_policy(&body)?), is_retry: params.retry == "true" };
    apply(&call, change).await.map(TypedReply::from_rendered)
}

pub(super) async fn set_percent(call: ApiCall, params: RolloutParams) -> ApiResult<PolicyReport> {
    let percent =
        params.percent.ok_or_else(|| Error::invalid_parameter("percent", "use an integer from 0 to 100"))?;
    apply(&call, PolicyChange::SetPercent(percent)).await.map(TypedReply::from_rendered)
}

pub(super) async fn roll_back(call: ApiCall, (): ()) -> ApiResult<PolicyReport> {
    apply(&call, PolicyChange::Rollback).await.map(TypedReply::from_rendered)
}

pub(super) async fn delete_policy(call: ApiCall, (): ()) -> ApiResult<DeletedPolicy> {
    apply(&call, PolicyChange::Delete).await.map(TypedReply::from_rendered)
}

async fn apply(call: &ApiCall, change: PolicyChange) -> Result<JsonReply, Error> {
    let ApiCall { proxy, context, name, .. } = call;
    let tenant = live_tenant(context)?;
    let data = match proxy.control_plane().change_policy(tenant, name, change, &context.precondition).await? {
        Some(policy) => to_json(&policy)?,
        None => to_json(&DeletedPolicy {})?,
    };
    Ok(JsonReply::new(data))
}
