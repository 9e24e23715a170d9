//! Cross-origin resource sharing (CORS) for a router.

use std::time::Duration;

use axum::Router;
use axum::http::{HeaderName, HeaderValue, Method, header};
use tower_http::cors::{AllowHeaders, AllowOrigin, CorsLayer};

/// How long a browser may cache a preflight response. Browsers also apply their own limits.
const MAX_AGE: Duration = Duration::from_secs(7200);

/// A CORS policy.
#[derive(Clone, Copy, Debug)]
pub struct Cors<'a> {
    /// The allowed origins, such as `https://app.example`. `*` matches any substring, so a lone `*` allows
    /// every origin. An empty list allows none.
    pub origins: &'a [String],
    /// Whether browsers may send credentials such as cookies, which `sendBeacon` always does.
    pub credentials: bool,
}

impl Cors<'_> {
    /// The layer's `Vary` header, for responses that bypass the layer. Caches need it, because a cross-origin
    /// request would get a different response.
    pub const VARY: HeaderValue =
        HeaderValue::from_static("origin, access-control-request-method, access-control-request-headers");

    /// Validates the origins.
    ///
    /// # Errors
    /// A message that names the invalid origin.
    pub fn check(&self) -> Result<(), String> {
        let is_one = |origin: &str| {
            let is_part_of_scheme = |c: char| c.is_ascii_alphanumeric() || "+-.*".contains(c);
            let is_whole = origin.split_once("://").is_some_and(|(scheme, host)| {
                scheme.chars().all(is_part_of_scheme) && !host.is_empty() && !host.contains(['/', '"', ' '])
            });
            origin == "*" || is_whole && HeaderValue::from_str(origin).is_ok()
        };
        match self.origins.iter().find(|origin| !is_one(origin)) {
            Some(wrong) => {
                Err(format!("cors_origins has {wrong:?}: give origins as https://app.example, or *"))
            }
            None => Ok(()),
        }
    }

    /// Applies the policy to `router`. Returns it unchanged if no origin is allowed.
    pub fn on(&self, router: Router) -> Router {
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
        let origins = self.origins.to_vec();
        let allowed = move |origin: &HeaderValue, _: &_| {
            let Ok(origin) = origin.to_str() else { return false };
            origins.iter().any(|pattern| matches(pattern, origin))
        };
        let exposed = [
            header::DATE,
            header::RETRY_AFTER,
            HeaderName::from_static("x-tricord-missing-shards"),
            HeaderName::from_static("x-tricord-behind-shards"),
        ];
        let layer = CorsLayer::new()
            .allow_origin(AllowOrigin::predicate(allowed))
            .allow_methods([Method::GET, Method::POST])
            .allow_headers(AllowHeaders::mirror_request())
            .expose_headers(exposed)
            .allow_credentials(self.credentials)
            .max_age(MAX_AGE);
        Some(layer)
    }
}

/// Matches `text` against a pattern in which `*` is a wildcard. Schemes and hosts are case-insensitive.
fn matches(pattern: &str, text: &str) -> bool {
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
            Some(at) => rest = &rest[at + part.len()..],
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
    fn origins_are_compared_whole() {
        let holds = |pattern, text| assert!(matches(pattern, text), "{pattern} {text}");
        let fails = |pattern, text| assert!(!matches(pattern, text), "{pattern} {text}");
        holds("*", "http://a.example");
        holds("https://A.example", "https://a.example");
        holds("https://*.example", "https://a.b.example");
        holds("http*://*.example:*", "https://a.example:80");
        fails("https://a.example", "https://a.example.evil");
        fails("https://*.example", "https://a.example.evil");
        fails("https://a.example*b", "https://a.exampl");
    }

    async fn ask(origins: &[&str], method: Method, origin: &str) -> (StatusCode, HeaderMap) {
        let origins: Vec<String> = origins.iter().map(|origin| (*origin).to_owned()).collect();
        let cors = Cors { origins: &origins, credentials: true };
        cors.check().unwrap();
        let router = cors.on(Router::new().route("/", post(async || "taken")));
        let request = Request::builder().method(method).uri("/").header("origin", origin);
        let request = request
            .header("access-control-request-method", "POST")
            .header("access-control-request-headers", "x-scope-orgid");
        let answer = router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        (answer.status(), answer.headers().clone())
    }

    #[tokio::test]
    async fn only_named_origins_may_read() {
        for method in [Method::OPTIONS, Method::POST] {
            let (status, headers) = ask(&["http://a.example"], method.clone(), "http://a.example").await;
            assert_eq!(status, StatusCode::OK);
            assert_eq!(&headers["access-control-allow-origin"], "http://a.example");
            let (_, headers) = ask(&["http://a.example"], method.clone(), "http://b.example").await;
            assert_eq!(headers.get("access-control-allow-origin"), None);
            let (status, headers) = ask(&[], method.clone(), "http://a.example").await;
            assert_eq!(headers.get("access-control-allow-origin"), None);
            assert_eq!(status == StatusCode::METHOD_NOT_ALLOWED, method == Method::OPTIONS);
        }
        let (_, headers) = ask(&["*"], Method::OPTIONS, "http://a.example").await;
        assert_eq!(&headers["access-control-allow-headers"], "x-scope-orgid");
        assert_eq!(headers["vary"], Cors::VARY);
    }

    #[test]
    fn what_is_no_origin_is_named() {
        for wrong in ["a.example", "http://a.example/", "http://", "", r#"["http://a.example"]"#] {
            let origins = [wrong.to_owned()];
            let error = Cors { origins: &origins, credentials: false }.check().unwrap_err();
            assert!(error.contains(&format!("{wrong:?}")), "{error}");
        }
    }
}
