//! `POST /api/v1/traces/pin`: protects the traces that match a query from being dropped by sampling rules.

use tricord_api::types::admin::PinParams;
use tricord_engine::Error;
use tricord_engine::delete::delete;
use tricord_model::DeletionSpec;
use tricord_runtime::now_ms;
use tricord_traceql::ast::Body;

use super::typed_handler::{ApiCall, ApiResult, TypedReply};

/// Pins the traces that match `q` and have a span that starts between `start` and `end`. `end` defaults to
/// now.
pub(super) async fn pin_traces(call: ApiCall, params: PinParams) -> ApiResult<()> {
    call.context.reject_clusters()?;
    let tenant = call.context.tenants.single()?;

    let query = params.query.as_str();
    match tricord_traceql::parse(query) {
        Ok(parsed) if matches!(parsed.body, Body::Spans(_)) => {}
        Ok(_) => {
            return Err(Error::invalid_parameter("q", "expected a trace search, not a metrics query"));
        }
        Err(error) => return Err(Error::invalid_parameter("q", error)),
    }

    let start_ms =
        params.start.ok_or_else(|| Error::invalid_parameter("start", "a start time is required"))?.0;
    let end_ms = params.end.map_or_else(now_ms, |end| end.0);
    if end_ms < start_ms {
        return Err(Error::invalid_parameter("end", "end must not be before start"));
    }

    // A pin is replicated to the data nodes in the same way as a delete, but removes nothing.
    let pins =
        DeletionSpec { start_ms, end_ms, pin_query: Some(query.to_owned()), ..DeletionSpec::default() };
    delete(call.proxy.engine(), tenant, &pins).await?;
    tracing::info!(%tenant, start_ms, end_ms, query, "pinned traces");
    let warning = call.proxy.engine().federation().local_only_warning(tenant);
    Ok(TypedReply::no_content().with_warning(warning))
}
