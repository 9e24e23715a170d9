//! Serves the web UI from files embedded in the binary.
//!
//! The UI is a single-page application whose sources are in `web/`. `build.rs` bundles them into one HTML
//! page, which every screen serves, and a flat directory of assets. The files contain no data: the browser
//! calls the query APIs with the user's credentials. All URLs are relative, so the UI works behind a reverse
//! proxy that strips a path prefix.

mod assets;
mod bundle;
mod redirect;
mod screens;
#[cfg(test)]
mod tests;

use axum::Router;
use axum::handler::Handler;

use crate::bundle::{BUNDLE, Bundle};

/// Returns the routes of the UI, relative to `/`.
///
/// `not_found` responds to requests for unknown assets, and to clients other than browsers at `/` and `/ui`.
pub fn routes<T: 'static>(not_found: impl Handler<T, ()>) -> Router {
    bundle_routes(BUNDLE, not_found)
}

/// Returns the license notices of the libraries in the UI, or `None` if the binary was built without the UI.
pub fn third_party_notices() -> Option<Vec<u8>> {
    assets::third_party_notices(BUNDLE)
}

fn bundle_routes<T: 'static>(bundle: Bundle, not_found: impl Handler<T, ()>) -> Router {
    screens::routes(bundle)
        .merge(assets::routes(bundle, not_found.clone()))
        .merge(redirect::routes(not_found))
}
