//! The query APIs for profiles: Pyroscope's, as Grafana's data source and Profiles Drilldown call it, and
//! Tricord's own below `/api/v1/profiles`.
//!
//! The handlers are in `querier` and `series` (Connect), `flamebearer` (`/pyroscope/render`) and `native`. The
//! engine returns whole call trees. `graph` aligns and prunes them, and `levels`, `report` and `pprof` convert the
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
mod series;
mod sides;
#[cfg(test)]
mod tests;

use axum::Router;
use tricord_api::parameters::Parameters;
use tricord_api::types::profiles::FlameGraphParams;
use tricord_api::{BindEndpoint, routes};

use super::boxed_handler::boxed;
use super::context::RequestContext;
use super::typed_handler::BindTyped;
use crate::state::Proxy;
use connect::MessageEncoding;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind_typed(&routes::profiles::TYPES, native::types)
        .bind_typed(&routes::profiles::LABELS, native::label_names)
        .bind_typed(&routes::profiles::LABEL_VALUES, native::label_values)
        .bind_typed(&routes::profiles::LIST, native::list)
        .bind_typed(&routes::profiles::TOTALS, native::totals)
        .bind_typed(&routes::profiles::FLAME_GRAPH, native::flame_graph)
        .bind_typed(&routes::profiles::PPROF, native::download)
        .bind(&routes::profiles::QUERIER, querier::call_method)
        .bind(&routes::profiles::SETTINGS, querier::call_settings_method)
        .bind(&routes::profiles::UNSUPPORTED, connect::reject_method)
        .bind(&routes::profiles::RENDER, boxed(flamebearer::render))
        .bind(&routes::profiles::RENDER_DIFF, boxed(flamebearer::render_diff))
}

/// Runs the parameter parsers and discards their results, for fuzzing.
pub(super) fn fuzz_parameters(context: &RequestContext) {
    if let Ok((params, _)) = FlameGraphParams::from_pairs(context.params.as_slice()) {
        let main = native::parse_span_selector(&params.stacks, context.now_ms);
        let _ = main.and_then(|main| native::parse_baseline(&params, &main));
    }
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
