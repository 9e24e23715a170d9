//! Validates and formats a TraceQL query without running it, for editors.

use serde_json::json;
use tricord_engine::Error;

use super::error::invalid_query;
use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, JsonReply};

/// `GET|POST /api/format_query`: a Tricord extension that responds like the Prometheus endpoint of that name.
/// The query is in `q`, as in the other Tempo endpoints, or in `query`, as in Prometheus and Loki.
pub(super) async fn format_query(context: RequestContext) -> Result<JsonReply, ErrorReply> {
    let text = match (context.params.get("q"), context.params.get("query")) {
        (text, "") | ("", text) => text,
        _ => return Err(Error::BadData("set either q or query, not both".to_owned()).into()),
    };
    let query = tricord_traceql::parse(text).map_err(invalid_query)?;
    Ok(JsonReply::json(&json!(query.to_string())))
}
