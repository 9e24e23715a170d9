//! The table of all routes of the HTTP port. A request that it does not declare reaches no handler.
//!
//! ```text
//! /// The summary for the reference.
//! NAME(Parameters, Body) -> Response = GET|POST ["/path", "/alias"], Access + Option;
//! ```
//!
//! `Access` is a [`RouteAccess`], and `Option` a [`RouteOption`]. Routes without a body omit its type, and the
//! compatibility APIs omit all types. After a change, regenerate the derived files with
//! `UPDATE_DOCS=1 scripts/test.sh is_up_to_date`.

pub mod access;
pub mod admin;
pub mod agents;
pub mod alertmanager;
pub mod correlation;
pub mod dashboards;
pub mod federation;
pub mod incidents;
pub mod ingestion;
pub mod jaeger;
pub mod loki;
pub mod on_call;
pub mod profiles;
pub mod prometheus;
pub mod rules;
pub mod server;
pub mod setup;
pub mod signals;
pub mod sql;
pub mod tempo;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::http::Method;
use tricord_auth::{Route, RouteAccess, RouteOption};

use crate::endpoint::{RouteEntry, RouteGroup};

/// All groups of routes.
pub static GROUPS: &[&RouteGroup] = &[
    &server::GROUP,
    &access::GROUP,
    &ingestion::GROUP,
    &prometheus::GROUP,
    &admin::GROUP,
    &federation::GROUP,
    &loki::GROUP,
    &tempo::GROUP,
    &jaeger::GROUP,
    &profiles::GROUP,
    &correlation::GROUP,
    &incidents::GROUP,
    &dashboards::GROUP,
    &signals::GROUP,
    &sql::GROUP,
    &agents::GROUP,
    &rules::GROUP,
    &alertmanager::GROUP,
    &on_call::GROUP,
    &setup::GROUP,
];

/// The routes of each path. axum uses the same matcher.
static ROUTES_BY_PATH: LazyLock<matchit::Router<Vec<&'static Route>>> = LazyLock::new(|| {
    let mut routes: BTreeMap<String, Vec<&'static Route>> = BTreeMap::new();
    for entry in entries() {
        for path in entry.route.full_paths() {
            routes.entry(path).or_default().push(entry.route);
        }
    }

    let mut matcher = matchit::Router::new();
    for (path, routes) in routes {
        // A conflicting path stays undeclared, which the test below reports.
        let _ = matcher.insert(path, routes);
    }
    matcher
});

/// Returns the routes of all groups.
pub fn entries() -> impl Iterator<Item = &'static RouteEntry> {
    GROUPS.iter().flat_map(|group| group.entries)
}

/// Returns the routes of a normalized path, with any method.
#[must_use]
pub fn at_path(path: &str) -> &'static [&'static Route] {
    ROUTES_BY_PATH.at(path).map_or(&[], |found| found.value.as_slice())
}

/// The rules for requests that need valid credentials but no permission.
static AUTHENTICATED: Route = Route::without_path(RouteAccess::Any, &[]);

/// Like [`find`], for a port that serves no public pages. Their paths require credentials there.
#[must_use]
pub fn find_without_public_pages(method: &Method, path: &str) -> Option<&'static Route> {
    let route = find(method, path)?;
    Some(if route.access == RouteAccess::Public { &AUTHENTICATED } else { route })
}

/// Returns the route of a request. Every declared path also accepts CORS preflight requests.
#[must_use]
pub fn find(method: &Method, path: &str) -> Option<&'static Route> {
    let routes = at_path(path);
    let with_method = |method: &Method| routes.iter().copied().find(|route| route.methods.contains(method));

    match *method {
        Method::HEAD => with_method(&Method::GET),
        Method::OPTIONS => {
            let route = routes.first().copied()?;
            Some(if route.options.contains(&RouteOption::BrowserToken) { route } else { &AUTHENTICATED })
        }
        _ => with_method(method),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_and_path_has_exactly_one_route() {
        for entry in entries() {
            for path in entry.route.full_paths() {
                for method in entry.route.methods {
                    let found = find(method, &path);
                    assert!(found.is_some_and(|route| std::ptr::eq(route, entry.route)), "{method} {path}");
                }
            }
        }
    }
}
