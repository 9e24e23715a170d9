//! Repairs request paths that clients build incorrectly: from a base URL that ends in a slash or in a part of
//! the API path, or from a name with unescaped slashes.

use axum::http::Uri;
use axum::http::uri::PathAndQuery;

/// The write endpoints under `/api/v1`, which have no equivalent under `/prometheus`.
const WRITE_ENDPOINTS: [&str; 3] = ["write", "import", "otlp"];
/// The prefix and suffix of each path that embeds a name, which may contain slashes.
const NAME_PATH_PATTERNS: [(&str, &str); 5] = [
    ("/api/v1/label/", "/values"),
    ("/prometheus/api/v1/label/", "/values"),
    ("/tempo/api/search/tag/", "/values"),
    ("/tempo/api/v2/search/tag/", "/values"),
    ("/jaeger/api/services/", "/operations"),
];

/// Replaces the path of `uri` with its normalized form.
pub(crate) fn normalize_uri(uri: &mut Uri) {
    let Some(path) = normalize_path(uri.path()) else { return };
    let with_query = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = PathAndQuery::try_from(with_query).ok();
    if let Ok(normalized) = Uri::from_parts(parts) {
        *uri = normalized;
    }
}

/// Fast path for the most common requests: returns true for the usual write paths, and for a `/api/v1/` path
/// that needs no normalization.
fn is_common_normalized_path(path: &str) -> bool {
    // Byte patterns need no function calls, even at this crate's low optimization level.
    if matches!(path.as_bytes(), b"/v1/logs" | b"/v1/metrics" | b"/v1/traces" | b"/loki/api/v1/push") {
        return true;
    }

    let Some(rest) = path.strip_prefix("/api/v1/") else { return false };
    let name = rest.strip_prefix("label/").and_then(|rest| rest.strip_suffix("/values")).unwrap_or(rest);
    !name.is_empty() && !name.contains('/')
}

/// Returns the normalized path, or `None` if `path` is already normalized.
fn normalize_path(path: &str) -> Option<String> {
    // Keep the trailing slash of `/ui/`, because its redirect is relative.
    if is_common_normalized_path(path) || matches!(path, "/" | "/ui/") {
        return None;
    }

    let mut parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let api_start = usize::from(parts.first() == Some(&"prometheus"));
    if parts[api_start..].starts_with(&["api", "v1"]) {
        // The base URL included `/api/v1` or a full endpoint, and the client appended its own API path.
        if let Some(repeat_offset) = parts[api_start + 2..].windows(2).rposition(|pair| pair == ["api", "v1"])
        {
            parts.drain(api_start..api_start + 2 + repeat_offset);
        }
        if api_start == 1 && parts.get(3).is_some_and(|name| WRITE_ENDPOINTS.contains(name)) {
            parts.remove(0);
        }
    }

    if matches!(parts.as_slice(), ["tempo" | "jaeger", "api", "api", ..]) {
        parts.remove(1);
    }
    // Loki clients append `/loki/api/v1` themselves, but users may add `/loki` to the base URL by analogy
    // with `/tempo` and `/jaeger`.
    if parts.starts_with(&["loki", "loki"]) {
        parts.remove(0);
    }

    // The server address of a profiling SDK included `/pyroscope` or `/ingest`.
    let is_extra =
        |pair: &[&str]| matches!(pair, ["pyroscope" | "ingest", "ingest" | "push.v1.PusherService"]);
    let extra_count = parts.windows(2).take_while(|pair| is_extra(pair)).count();
    parts.drain(..extra_count);

    let mut normalized = format!("/{}", parts.join("/"));
    for (prefix, suffix) in NAME_PATH_PATTERNS {
        let name = normalized.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix));
        if let Some(name) = name.filter(|name| name.contains('/')) {
            normalized = format!("{prefix}{}{suffix}", name.replace('/', "%2F"));
        }
    }
    (normalized != path).then_some(normalized)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_malformed_paths() {
        for (input, expected) in [
            ("/api/v1/query?query=a//b/", "/api/v1/query?query=a//b/"),
            ("//api/v1/query?query=up", "/api/v1/query?query=up"),
            ("/api/v1/write/", "/api/v1/write"),
            ("/api/v1/api/v1/query", "/api/v1/query"),
            ("/api/v1//api/v1/label/a%2Fb/values", "/api/v1/label/a%2Fb/values"),
            ("/api/v1/query/api/v1/query_range", "/api/v1/query_range"),
            ("/prometheus/api/v1/api/v1/query", "/prometheus/api/v1/query"),
            ("/prometheus/api/v1/write", "/api/v1/write"),
            ("/prometheus//api/v1/series", "/prometheus/api/v1/series"),
            ("/tempo//api/search", "/tempo/api/search"),
            ("/tempo/api/api/v2/search/tags", "/tempo/api/v2/search/tags"),
            ("/jaeger/api/api/services/", "/jaeger/api/services"),
            ("/loki/loki/api/v1/query?query=a", "/loki/api/v1/query?query=a"),
            ("/ingest/ingest?name=a", "/ingest?name=a"),
            ("/pyroscope/ingest/ingest", "/ingest"),
            ("/pyroscope//push.v1.PusherService/Push", "/push.v1.PusherService/Push"),
            ("/pyroscope/render", "/pyroscope/render"),
            ("/loki/api/v1/labels", "/loki/api/v1/labels"),
            ("/api/v1/otlp/v1/metrics", "/api/v1/otlp/v1/metrics"),
            ("/elsewhere/api/v1/query", "/elsewhere/api/v1/query"),
            (
                "/tempo/api/v2/search/tag/resource.app.kubernetes.io/name/values?limit=5",
                "/tempo/api/v2/search/tag/resource.app.kubernetes.io%2Fname/values?limit=5",
            ),
            ("/tempo/api/search/tag/a%2Fb+c/values", "/tempo/api/search/tag/a%2Fb+c/values"),
            ("/jaeger/api/services/shop/cart/operations", "/jaeger/api/services/shop%2Fcart/operations"),
            ("/api/v1/label/a/b/values", "/api/v1/label/a%2Fb/values"),
            ("/v1/logs", "/v1/logs"),
            ("/v1/logs/", "/v1/logs"),
            ("/ui/", "/ui/"),
            ("/", "/"),
            ("//", "/"),
        ] {
            let mut uri: Uri = input.parse().unwrap();
            normalize_uri(&mut uri);
            assert_eq!(uri.to_string(), expected, "{input}");
        }
    }
}
