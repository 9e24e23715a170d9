//! Redirects browsers from the links in alerts to the screens of the web UI.
//!
//! The links are API URLs, so other clients get the API's response. A redirect needs no credentials, because
//! the browser of a token user has none until the UI signs in. It therefore reads no data and parses no
//! query.

use axum::extract::{OriginalUri, Query, Request};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use jiff::Timestamp;
use reqwest::Url;
use tricord_model::parse_duration_ms;
use tricord_rules::QueryLanguage;

/// The start of the default `Accept` header of Java's `HttpURLConnection`, which is not a browser.
const JAVA_ACCEPT_PREFIX: &str = "text/html, image/gif, image/jpeg";
/// The range of a Prometheus graph link that has an end but no range.
const DEFAULT_GRAPH_RANGE_MS: u64 = 3_600_000;

/// The name of a screen and its parameters.
type ScreenLink = (&'static str, Vec<(&'static str, String)>);

/// The query parameters of a link.
struct LinkParams(Vec<(String, String)>);

impl LinkParams {
    /// Returns the first value of a parameter, unless it is empty.
    fn get(&self, name: &str) -> Option<String> {
        let (_, value) = self.0.iter().find(|(key, _)| key == name)?;
        (!value.is_empty()).then(|| value.clone())
    }
}

/// Returns the redirect for a browser that opens an alert link, or `None` for any other request.
pub(super) fn redirect_to_screen(request: &Request) -> Option<Response> {
    if !is_browser_navigation(request) {
        return None;
    }

    let params = LinkParams(Query::<Vec<(String, String)>>::try_from_uri(request.uri()).ok()?.0);
    // The screens would show live data instead of the snapshot.
    if params.get("snapshot").is_some() {
        return None;
    }

    let (screen, mut screen_params) = find_screen(request.uri().path(), &params)?;
    screen_params.extend(params.get("tenant").map(|tenant| ("tenant", tenant)));

    // The location is relative, so that it also works under a reverse proxy's path prefix. The browser
    // resolves it against the path that it sent, not the normalized path.
    let sent_uri = request.extensions().get::<OriginalUri>().map_or(request.uri(), |original| &original.0);
    let to_root = "../".repeat(sent_uri.path().matches('/').count().saturating_sub(1));
    let url = Url::parse_with_params("http://here", &screen_params).ok()?;
    let location = match url.query().unwrap_or_default() {
        "" => format!("{to_root}ui/{screen}"),
        query => format!("{to_root}ui/{screen}?{query}"),
    };

    let headers = [
        (header::LOCATION, location.as_str()),
        (header::VARY, "accept"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Some((StatusCode::TEMPORARY_REDIRECT, headers).into_response())
}

fn is_browser_navigation(request: &Request) -> bool {
    let accept = || request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    request.method() == Method::GET
        && accept().is_some_and(|types| types.contains("text/html") && !types.starts_with(JAVA_ACCEPT_PREFIX))
}

/// Maps each kind of link to its screen.
fn find_screen(path: &str, params: &LinkParams) -> Option<ScreenLink> {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    match segments[..] {
        // `generatorURL`, and the template functions `graphLink` and `tableLink`
        ["graph"] => Some(graph_screen(params)),
        // `trace_url`
        ["api", "v1", "traces", id, "analysis"] => Some(("trace", vec![("id", id.to_owned())])),
        // `logs_url`
        ["loki", "api", "v1", "query_range"] => Some((
            "logs",
            vec![("q", params.get("query")?), ("from", params.get("start")?), ("to", params.get("end")?)],
        )),
        _ => None,
    }
}

/// Returns the screen for the language of `g0.expr`.
fn graph_screen(params: &LinkParams) -> ScreenLink {
    let expression = params.get("g0.expr");
    let language = params.get("language").and_then(|name| QueryLanguage::from_name(&name));
    let screen = match language.or_else(|| expression.as_deref().map(QueryLanguage::guess_metric_query)) {
        Some(QueryLanguage::LogQl) => "logs",
        Some(QueryLanguage::TraceQl) => "traces",
        Some(QueryLanguage::PromQl) | None => "metrics",
    };
    let query = expression.map(|expression| ("q", expression));
    (screen, query.into_iter().chain(graph_time_range(params)).collect())
}

/// Converts the time range of a Prometheus graph link. Its end is in UTC, such as `2024-05-01 12:00:00`.
fn graph_time_range(params: &LinkParams) -> Vec<(&'static str, String)> {
    let range_ms = params.get("g0.range_input").and_then(|range| parse_duration_ms(&range));
    let end = params.get("g0.end_input").and_then(|end| format!("{end}Z").parse::<Timestamp>().ok());
    match (end, range_ms) {
        (Some(end), _) => {
            let to_ms = end.as_millisecond();
            let from_ms = to_ms.saturating_sub_unsigned(range_ms.unwrap_or(DEFAULT_GRAPH_RANGE_MS)).max(0);
            vec![("from", from_ms.to_string()), ("to", to_ms.to_string())]
        }
        (None, Some(range_ms)) => {
            vec![("from", format!("now-{}m", range_ms.div_ceil(60_000))), ("to", "now".to_owned())]
        }
        (None, None) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[track_caller]
    fn check(link: &str, expected: Option<&str>) {
        let request = Request::get(link).header(header::ACCEPT, "text/html").body(Body::empty()).unwrap();
        let response = redirect_to_screen(&request);
        let location = response.as_ref().map(|response| response.headers()["location"].to_str().unwrap());
        assert_eq!(location, expected, "{link}");
    }

    #[test]
    fn graph_links_open_the_screen_of_their_language() {
        check("/graph", Some("ui/metrics"));
        check("/graph?g0.expr=up+%3E+0&g0.tab=1", Some("ui/metrics?q=up+%3E+0"));
        check("/graph?g0.expr=%7B%7D%7Crate%28%29", Some("ui/traces?q=%7B%7D%7Crate%28%29"));
        check("/graph?g0.expr=vector%281%29&language=logql", Some("ui/logs?q=vector%281%29"));
        check("/graph?g0.expr=a%0D%0Ab&tenant=a%7Cb", Some("ui/metrics?q=a%0D%0Ab&tenant=a%7Cb"));
    }

    #[test]
    fn graph_links_keep_their_time_range() {
        check("/graph?g0.range_input=1h30m", Some("ui/metrics?from=now-90m&to=now"));
        check(
            "/graph?g0.range_input=1m&g0.end_input=2024-05-01+12:00:00",
            Some("ui/metrics?from=1714564740000&to=1714564800000"),
        );
        check("/graph?g0.range_input=long&g0.end_input=soon", Some("ui/metrics"));
    }

    #[test]
    fn other_requests_are_not_redirected() {
        check("/api/v1/query?query=up", None);
        check("/loki/api/v1/query_range?query=a", None);
        check("/api/v1/traces/ab/analysis?snapshot=outage", None);
    }
}
