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
use axum::routing::{get, post};

use super::boxed_handler::{boxed, boxed_with_path, get_or_post};
use super::context::RequestContext;
use crate::state::Proxy;
use connect::MessageEncoding;

/// Returns the routes, with their full paths.
pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .route("/querier.v1.QuerierService/{method}", post(querier::call_method))
        .route("/settings.v1.SettingsService/{method}", post(querier::call_settings_method))
        .route("/settings.v1.RecordingRulesService/{method}", post(connect::reject_method))
        .route("/vcs.v1.VCSService/{method}", post(connect::reject_method))
        .route("/adhocprofiles.v1.AdHocProfileService/{method}", post(connect::reject_method))
        .route("/pyroscope/render", get(boxed(flamebearer::render)))
        .route("/pyroscope/render-diff", get(boxed(flamebearer::render_diff)))
        .route("/api/v1/profiles/types", get_or_post(boxed(native::types)))
        .route("/api/v1/profiles/labels", get_or_post(boxed(native::label_names)))
        .route("/api/v1/profiles/label/{name}/values", get_or_post(boxed_with_path(native::label_values)))
        .route("/api/v1/profiles/list", get_or_post(boxed(native::list)))
        .route("/api/v1/profiles/totals", get_or_post(boxed(native::totals)))
        .route("/api/v1/profiles/flamegraph", get_or_post(boxed(native::flame_graph)))
        .route("/api/v1/profiles/pprof", get_or_post(boxed(native::download)))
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
