//! Cross-origin resource sharing (CORS) for a router.

use std::time::Duration;

use axum::Router;
use axum::http::{HeaderName, HeaderValue, Method, header};
use tower_http::cors::{AllowHeaders, AllowOrigin, CorsLayer};

use crate::error::Error;

/// How long a browser may cache a preflight response. Browsers also apply their own limits.
const PREFLIGHT_MAX_AGE: Duration = Duration::from_secs(7200);

/// A CORS policy.
#[derive(Clone, Copy, Debug)]
pub struct CorsPolicy<'a> {
    /// The allowed origins, such as `https://app.example`. `*` matches any substring, so a lone `*` allows
    /// every origin. An empty list allows none.
    pub origins: &'a [String],
    /// Whether browsers may send credentials such as cookies, which `sendBeacon` always does.
    pub credentials: bool,
}

impl CorsPolicy<'_> {
    /// The `Vary` header that the CORS layer sets, for use in responses that bypass that layer. HTTP caches
    /// need the header, because a cross-origin request would get a different response.
    pub const VARY: HeaderValue =
        HeaderValue::from_static("origin, access-control-request-method, access-control-request-headers");

    /// Validates the origins.
    ///
    /// # Errors
    /// A message that names the invalid origin.
    pub fn validate(&self) -> Result<(), Error> {
        let is_valid = |origin: &str| {
            let is_scheme_char = |c: char| c.is_ascii_alphanumeric() || "+-.*".contains(c);
            let has_scheme_and_host = origin.split_once("://").is_some_and(|(scheme, host)| {
                scheme.chars().all(is_scheme_char) && !host.is_empty() && !host.contains(['/', '"', ' '])
            });
            origin == "*" || has_scheme_and_host && HeaderValue::from_str(origin).is_ok()
        };
        match self.origins.iter().find(|origin| !is_valid(origin)) {
            Some(invalid) => Err(Error::InvalidOrigin(format!(
                "invalid origin {invalid:?} in cors_origins; expected an origin such as \
                     https://app.example, or *"
            ))),
            None => Ok(()),
        }
    }

    /// Returns whether `origin` is allowed.
    #[must_use]
    pub fn allows(&self, origin: &str) -> bool {
        self.origins.iter().any(|pattern| matches_wildcard(pattern, origin))
    }

    /// Applies the policy to `router`. Returns it unchanged if no origin is allowed.
    pub fn apply(&self, router: Router) -> Router {
        match self.layer() {
            Some(layer) => router.layer(layer),
            None => router,
        }
    }

    /// Returns the layer that [`CorsPolicy::apply`] adds, or `None` if no origin is allowed.
    #[must_use]
    pub fn layer(&self) -> Option<CorsLayer> {
        if self.origins.is_empty() {
            return None;
        }
        let (origins, credentials) = (self.origins.to_vec(), self.credentials);
        let allowed = move |origin: &HeaderValue, _: &_| {
            origin.to_str().is_ok_and(|origin| CorsPolicy { origins: &origins, credentials }.allows(origin))
        };
        let exposed = [
            header::DATE,
            header::RETRY_AFTER,
            HeaderName::from_static("x-tricord-missing-shards"),
            HeaderName::from_static("x-tricord-behind-shards"),
            HeaderName::from_static("x-tricord-missing-clusters"),
            HeaderName::from_static("x-tricord-warning"),
        ];
        let layer = CorsLayer::new()
            .allow_origin(AllowOrigin::predicate(allowed))
            .allow_methods([Method::GET, Method::POST])
            .allow_headers(AllowHeaders::mirror_request())
            .expose_headers(exposed)
            .allow_credentials(self.credentials)
            .max_age(PREFLIGHT_MAX_AGE);
        Some(layer)
    }
}

/// Matches `text` against a pattern in which `*` is a wildcard. Schemes and hosts are case-insensitive.
fn matches_wildcard(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.to_ascii_lowercase(), text.to_ascii_lowercase());
    let mut parts = pattern.split('*');
    let Some(mut rest) = text.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let mut parts = parts.peekable();
    if parts.peek().is_none() {
        return rest.is_empty();
    }
    while let Some(part) = parts.next() {
        if parts.peek().is_none() {
            return rest.ends_with(part);
        }
        match rest.find(part) {
            Some(offset) => rest = &rest[offset + part.len()..],
            None => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::http::{HeaderMap, Request, StatusCode};
    use axum::routing::post;
    use tower::ServiceExt;

    use super::*;

    #[test]
    fn pattern_must_match_entire_origin() {
        let assert_match = |pattern, text| assert!(matches_wildcard(pattern, text), "{pattern} {text}");
        let assert_no_match = |pattern, text| assert!(!matches_wildcard(pattern, text), "{pattern} {text}");
        assert_match("*", "http://a.example");
        assert_match("https://A.example", "https://a.example");
        assert_match("https://*.example", "https://a.b.example");
        assert_match("http*://*.example:*", "https://a.example:80");
        assert_no_match("https://a.example", "https://a.example.evil");
        assert_no_match("https://*.example", "https://a.example.evil");
        assert_no_match("https://a.example*b", "https://a.exampl");
    }

    async fn send_request(origins: &[&str], method: Method, origin: &str) -> (StatusCode, HeaderMap) {
        let origins: Vec<String> = origins.iter().map(|origin| (*origin).to_owned()).collect();
        let cors = CorsPolicy { origins: &origins, credentials: true };
        cors.validate().unwrap();
        let router = cors.apply(Router::new().route("/", post(async || "taken")));
        let request = Request::builder().method(method).uri("/").header("origin", origin);
        let request = request
            .header("access-control-request-method", "POST")
            .header("access-control-request-headers", "x-scope-orgid");
        let response = router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        (response.status(), response.headers().clone())
    }

    #[tokio::test]
    async fn allows_only_configured_origins() {
        for method in [Method::OPTIONS, Method::POST] {
            let (status, headers) =
                send_request(&["http://a.example"], method.clone(), "http://a.example").await;
            assert_eq!(status, StatusCode::OK);
            assert_eq!(&headers["access-control-allow-origin"], "http://a.example");
            let (_, headers) = send_request(&["http://a.example"], method.clone(), "http://b.example").await;
            assert_eq!(headers.get("access-control-allow-origin"), None);
            let (status, headers) = send_request(&[], method.clone(), "http://a.example").await;
            assert_eq!(headers.get("access-control-allow-origin"), None);
            assert_eq!(status == StatusCode::METHOD_NOT_ALLOWED, method == Method::OPTIONS);
        }
        let (_, headers) = send_request(&["*"], Method::OPTIONS, "http://a.example").await;
        assert_eq!(&headers["access-control-allow-headers"], "x-scope-orgid");
        assert_eq!(headers["vary"], CorsPolicy::VARY);
    }

    #[test]
    fn error_names_invalid_origin() {
        for invalid in ["a.example", "http://a.example/", "http://", "", r#"["http://a.example"]"#] {
            let origins = [invalid.to_owned()];
            let error =
                CorsPolicy { origins: &origins, credentials: false }.validate().unwrap_err().to_string();
            assert!(error.contains(&format!("{invalid:?}")), "{error}");
        }
    }
}
