//! Lists services and their operations.

use std::collections::BTreeSet;

use axum::extract::{Path, State};
use serde_json::{Value, json};
use tricord_proxy_engine::Error;

use super::envelope::{Failure, enveloped};
use super::service_name::{asked_service, service_names};
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::state::Proxy;

/// `GET /api/services`
pub(super) async fn services(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let found = proxy.span_queries(&context).await?.services().await?;
        let names: Vec<Value> = service_names(&found.items).into_iter().map(Value::from).collect();
        Ok(enveloped(&names, 0, found.missing))
    };
    Ok(proxy.observe("trace", answer).await?)
}

/// `GET /api/services/{service}/operations`
pub(super) async fn operation_names(
    State(proxy): State<Proxy>,
    Path(service): Path<String>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let service = asked_service(&service);
        let found = proxy.span_queries(&context).await?.operations(service).await?;
        let of_service = found.items.iter().filter(|operation| operation.service == service);
        let names: BTreeSet<&str> = of_service.map(|operation| operation.name.as_str()).collect();
        let names: Vec<Value> = names.into_iter().map(Value::from).collect();
        Ok(enveloped(&names, 0, found.missing))
    };
    Ok(proxy.observe("trace", answer).await?)
}

/// `GET /api/operations?service=…&spanKind=…`
pub(super) async fn operations(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let service = context.params.get("service");
        if service.is_empty() {
            return Err(Error::parameter("service", "name a service"));
        }
        let (service, kind) = (asked_service(service), context.params.get("spanKind"));
        let found = proxy.span_queries(&context).await?.operations(service).await?;
        let of_service = found.items.iter().filter(|operation| operation.service == service);
        let of_kind = of_service.filter(|operation| kind.is_empty() || operation.kind == kind);
        let operations: Vec<Value> =
            of_kind.map(|operation| json!({ "name": operation.name, "spanKind": operation.kind })).collect();
        Ok(enveloped(&operations, 0, found.missing))
    };
    Ok(proxy.observe("trace", answer).await?)
}
