//! Serves the scripts, style sheets and fonts of the bundle.

use std::io::Read;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Bytes;
use axum::extract::Request;
use axum::handler::Handler;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use flate2::read::GzDecoder;

use crate::bundle::Bundle;

/// The only asset whose name has no content hash.
const NOTICES_NAME: &str = "third-party-notices.txt";

struct Asset {
    /// The name in the URL, without `.gz`.
    name: &'static str,
    content: &'static [u8],
    is_gzipped: bool,
    /// Cached, because assets are public and any client could otherwise cause repeated decompression.
    decompressed: OnceLock<Option<Bytes>>,
}

pub(crate) fn routes<T: 'static>(bundle: Bundle, not_found: impl Handler<T, ()>) -> Router {
    let assets: Arc<[Asset]> = assets(bundle).collect();
    let handler = move |request: Request| async move {
        let name = request.uri().path().rsplit('/').next().unwrap_or_default();
        if let Some(asset) = assets.iter().find(|asset| asset.name == name) {
            return asset.respond(request.headers());
        }
        not_found.call(request, ()).await
    };
    Router::new().route("/ui/assets/{name}", get(handler))
}

pub(crate) fn third_party_notices(bundle: Bundle) -> Option<Vec<u8>> {
    assets(bundle).find(|asset| asset.name == NOTICES_NAME)?.plain_content().map(Vec::from)
}

fn assets(bundle: Bundle) -> impl Iterator<Item = Asset> {
    bundle.files.iter().map(|&(file_name, content)| Asset {
        name: file_name.strip_suffix(".gz").unwrap_or(file_name),
        content,
        is_gzipped: file_name.ends_with(".gz"),
        decompressed: OnceLock::new(),
    })
}

impl Asset {
    fn respond(&self, request_headers: &HeaderMap) -> Response {
        let cache_control =
            if self.name == NOTICES_NAME { "no-cache" } else { "public, max-age=31536000, immutable" };
        let headers = [
            (header::CONTENT_TYPE, self.content_type()),
            (header::CACHE_CONTROL, cache_control),
            (header::VARY, "accept-encoding"),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        ];
        if self.is_gzipped && accepts_gzip(request_headers) {
            return (headers, [(header::CONTENT_ENCODING, "gzip")], self.content).into_response();
        }
        match self.plain_content() {
            Some(content) => (headers, content).into_response(),
            None => {
                let message = format!("embedded asset {} is corrupt; build Tricord again", self.name);
                (StatusCode::INTERNAL_SERVER_ERROR, message).into_response()
            }
        }
    }

    /// Returns the uncompressed content, or `None` if the embedded file is not valid gzip.
    fn plain_content(&self) -> Option<Bytes> {
        if !self.is_gzipped {
            return Some(Bytes::from_static(self.content));
        }
        let decompress = || {
            let mut content = Vec::new();
            GzDecoder::new(self.content).read_to_end(&mut content).ok()?;
            Some(Bytes::from(content))
        };
        self.decompressed.get_or_init(decompress).clone()
    }

    fn content_type(&self) -> &'static str {
        match self.name.rsplit('.').next() {
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("txt") => "text/plain; charset=utf-8",
            Some("svg") => "image/svg+xml",
            Some("woff2") => "font/woff2",
            _ => "application/octet-stream",
        }
    }
}

/// Returns true if `Accept-Encoding` lists gzip with a quality above zero.
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|coding| {
        let (name, parameter) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let quality = parameter.split_once('=').and_then(|(_, quality)| quality.trim().parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && quality.is_some_and(|quality| quality > 0.0)
    })
}
