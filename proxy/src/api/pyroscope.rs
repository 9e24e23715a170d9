//! The query APIs for profiles: Pyroscope's, as Grafana's data source and Profiles Drilldown call it, and
//! Tricord's own below `/api/v1/profiles`.
//!
//! The handlers are in `querier` (Connect), `flamebearer` (`/pyroscope/render`) and `native`. The engine
//! returns whole call trees. `graph` aligns and prunes them, and `levels`, `report` and `pprof` convert the
//! result to the three output formats.

mod connect;
mod flamebearer;
mod graph;
mod json;
mod levels;
mod messages;
mod native;
mod pprof;
mod pprof_messages;
mod querier;
mod rendering;
mod report;
mod selection;
mod sides;
#[cfg(test)]
mod tests;

use axum::Router;
use tricord_api::{BindEndpoint, routes};

use super::boxed_handler::{boxed, boxed_with_path};
use super::context::RequestContext;
use crate::state::Proxy;
use connect::MessageEncoding;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind(&routes::profiles::TYPES, boxed(native::types))
        .bind(&routes::profiles::LABELS, boxed(native::label_names))
        .bind(&routes::profiles::LABEL_VALUES, boxed_with_path(native::label_values))
        .bind(&routes::profiles::LIST, boxed(native::list))
        .bind(&routes::profiles::TOTALS, boxed(native::totals))
        .bind(&routes::profiles::FLAME_GRAPH, boxed(native::flame_graph))
        .bind(&routes::profiles::PPROF, boxed(native::download))
        .bind(&routes::profiles::QUERIER, querier::call_method)
        .bind(&routes::profiles::SETTINGS, querier::call_settings_method)
        .bind(&routes::profiles::UNSUPPORTED, connect::reject_method)
        .bind(&routes::profiles::RENDER, boxed(flamebearer::render))
        .bind(&routes::profiles::RENDER_DIFF, boxed(flamebearer::render_diff))
}

/// Runs the parameter parsers and discards their results, for fuzzing.
pub(super) fn fuzz_parameters(context: &RequestContext) {
    let _ = native::parse_span_selector(context).and_then(|main| native::parse_baseline(context, &main));
    let _ = flamebearer::parse_selector(context, ["query", "from", "until"]);
}

/// Fuzzing entry point. Decodes `body` as Connect requests in both encodings, without running a query.
#[doc(hidden)]
pub fn fuzz_connect_request(body: &[u8]) {
    for encoding in [MessageEncoding::Protobuf, MessageEncoding::Json] {
        let _ = encoding.decode::<messages::SelectSeriesRequest>(body);
        let _ = encoding.decode::<messages::DiffRequest>(body);
        if let Ok(request) = encoding.decode::<messages::SeriesRequest>(body) {
            let _ = selection::from_matchers(&request.matchers, request.start, request.end, 0);
        }
        if let Ok(request) = encoding.decode::<messages::StacktracesRequest>(body) {
            let _ = selection::from_stacktraces_request(&request, 0);
        }
    }
}
