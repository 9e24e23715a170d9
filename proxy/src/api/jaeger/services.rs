//! Lists services and their operations.

use std::collections::BTreeSet;

use axum::extract::{Path, State};
use serde_json::{Value, json};
use tricord_engine::Error;

use super::envelope::{JaegerError, list_response};
use super::service_name::{from_jaeger_service, service_names};
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::state::Proxy;

/// `GET /api/services`
pub(super) async fn list_services(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, JaegerError> {
    let execute = async {
        let result = proxy.start_trace_query(&context).await?.list_services().await?;
        let names: Vec<Value> = service_names(&result.items).into_iter().map(Value::from).collect();
        Ok(list_response(&names, 0, result.missing).with_warning_header(context.warning()))
    };
    Ok(proxy.observe("trace", execute).await?)
}

/// `GET /api/services/{service}/operations`
pub(super) async fn list_operation_names(
    State(proxy): State<Proxy>,
    Path(service): Path<String>,
    context: RequestContext,
) -> Result<ApiResponse, JaegerError> {
    let execute = async {
        let service = from_jaeger_service(&service);
        let result = proxy.start_trace_query(&context).await?.list_operations(service).await?;
        let service_operations = result.items.iter().filter(|operation| operation.service == service);
        let names: BTreeSet<&str> = service_operations.map(|operation| operation.name.as_str()).collect();
        let names: Vec<Value> = names.into_iter().map(Value::from).collect();
        Ok(list_response(&names, 0, result.missing).with_warning_header(context.warning()))
    };
    Ok(proxy.observe("trace", execute).await?)
}

/// `GET /api/operations?service=…&spanKind=…`
pub(super) async fn list_operations(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, JaegerError> {
    let execute = async {
        let service = context.params.get("service");
        if service.is_empty() {
            return Err(Error::invalid_parameter("service", "a service name is required"));
        }
        let (service, kind) = (from_jaeger_service(service), context.params.get("spanKind"));
        let result = proxy.start_trace_query(&context).await?.list_operations(service).await?;
        let service_operations = result.items.iter().filter(|operation| operation.service == service);
        let matching = service_operations.filter(|operation| kind.is_empty() || operation.kind == kind);
        let operations: Vec<Value> =
            matching.map(|operation| json!({ "name": operation.name, "spanKind": operation.kind })).collect();
        Ok(list_response(&operations, 0, result.missing).with_warning_header(context.warning()))
    };
    Ok(proxy.observe("trace", execute).await?)
}
