//! The cluster status page: static files that need no bundler. The page fetches its data from
//! `status/cluster`.

use axum::Router;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

/// Restricts the page to resources from this listener, and forbids embedding it in a frame.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// An embedded file of the status page.
#[derive(Clone, Copy)]
struct StaticFile {
    path: &'static str,
    content_type: &'static str,
    text: &'static str,
}

const FILES: [StaticFile; 5] = [
    StaticFile {
        path: "/ui/cluster",
        content_type: "text/html; charset=utf-8",
        text: include_str!("cluster_page/cluster.html"),
    },
    StaticFile {
        path: "/ui/cluster.css",
        content_type: "text/css; charset=utf-8",
        text: include_str!("cluster_page/cluster.css"),
    },
    StaticFile {
        path: "/ui/cluster.js",
        content_type: "text/javascript; charset=utf-8",
        text: include_str!("cluster_page/cluster.js"),
    },
    StaticFile {
        path: "/ui/render.js",
        content_type: "text/javascript; charset=utf-8",
        text: include_str!("cluster_page/render.js"),
    },
    StaticFile {
        path: "/ui/icon.svg",
        content_type: "image/svg+xml",
        text: include_str!("cluster_page/icon.svg"),
    },
];

/// Returns the routes, relative to `/`.
pub(crate) fn routes() -> Router {
    FILES.into_iter().fold(Router::new(), |router, file| {
        router.route(file.path, get(async move |headers: HeaderMap| file.serve(&headers)))
    })
}

impl StaticFile {
    /// Responds with the file, or with 304 if the browser's cached copy is current. Browsers must revalidate
    /// on every request, because the files change between versions.
    fn serve(self, request_headers: &HeaderMap) -> Response {
        let etag = format!("W/\"{:08x}\"", crc32c::crc32c(self.text.as_bytes()));
        let cached_etag =
            request_headers.get(header::IF_NONE_MATCH).and_then(|cached_etag| cached_etag.to_str().ok());
        let mut response = match cached_etag {
            Some(cached_etag) if cached_etag.contains(&etag) => StatusCode::NOT_MODIFIED.into_response(),
            _ => self.text.into_response(),
        };
        let headers: [(HeaderName, &str); 6] = [
            (header::CONTENT_TYPE, self.content_type),
            (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "no-referrer"),
            (header::CACHE_CONTROL, "no-cache"),
            (header::ETAG, &etag),
        ];
        for (name, value) in headers {
            if let Ok(value) = HeaderValue::from_str(value) {
                response.headers_mut().insert(name, value);
            }
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::screens::SCREENS;

    fn file_content(path: &str) -> &'static str {
        FILES.iter().find(|file| file.path == path).map(|file| file.text).unwrap()
    }

    #[test]
    fn page_loads_no_external_resources() {
        for file in FILES {
            // The SVG namespace is an identifier and is never fetched.
            let text = file.text.replace("http://www.w3.org/2000/svg", "");
            assert!(!text.contains("http:") && !text.contains("https:"), "{}", file.path);
            assert!(!text.contains("url("), "{}", file.path);
        }
        let page = file_content("/ui/cluster");
        for (attribute, value) in ["src=\"", "href=\""].iter().flat_map(|attribute| {
            page.split(attribute).skip(1).map(move |rest| (attribute, rest.split('"').next().unwrap()))
        }) {
            let served = FILES.iter().any(|file| file.path == format!("/ui/{value}"));
            assert!(served || SCREENS.contains(&value), "{attribute}{value} is not served");
        }
    }

    #[test]
    fn reported_values_are_never_inserted_as_markup() {
        for path in ["/ui/cluster.js", "/ui/render.js"] {
            for token in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", ".href"]
            {
                assert!(!file_content(path).contains(token), "{path} has {token}");
            }
        }
        let page = file_content("/ui/cluster");
        for token in ["style=", "onclick", "<style", "<script>"] {
            assert!(!page.contains(token), "the policy forbids {token}");
        }
    }
}
