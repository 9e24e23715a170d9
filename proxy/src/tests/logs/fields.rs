//! Tests of detected fields and patterns.

use super::*;

#[tokio::test]
async fn detects_fields_in_logfmt_json_and_metadata() {
    let cluster = cluster();
    let detected_fields = async |query: &str, parameters: &str| {
        let path = format!("/api/v1/detected_fields?start=0&end=200&query={}{parameters}", url_encode(query));
        get_json(&cluster, &path).await
    };
    let field = |label: &str, kind: &str, cardinality: usize, parser: &str| json!({"label": label, "type": kind, "cardinality": cardinality, "parsers": [parser]});
    let expected = json!({"limit": 1000, "fields": [
        field("at", "int", 10, "logfmt"),
        field("city_extracted", "string", 1, "logfmt"),
        field("size", "bytes", 10, "logfmt"),
        field("took", "duration", 10, "logfmt"),
    ]});
    assert_eq!(detected_fields("{city=\"rome\"}", "").await, expected);
    assert_eq!(
        detected_fields("{city=\"rome\"} | logfmt", "").await,
        expected,
        "an explicit parser must yield the same fields"
    );
    let both = "| json | logfmt | drop __error__, __error_details__";
    assert_eq!(detected_fields(&format!("{{city=\"rome\"}} {both}"), "").await, expected);
    let json_field = |label: &str, kind: &str, cardinality: usize, path: Value| {
        let mut found = field(label, kind, cardinality, "json");
        found["jsonPath"] = path;
        found
    };
    let expected = json!({"limit": 1000, "fields": [
        json_field("app_extracted", "string", 1, json!(["app"])),
        json_field("ok", "boolean", 1, json!(["ok"])),
        {"label": "trace_id", "type": "string", "cardinality": 10, "parsers": null},
        json_field("user_id", "string", 3, json!(["user", "id"])),
    ]});
    assert_eq!(detected_fields("{app=\"gate\"}", "").await, expected);
    assert_eq!(detected_fields(&format!("{{app=\"gate\"}} {both}"), "").await, expected);
    assert_eq!(
        detected_fields("{app=\"gate\"}", "&line_limit=2").await["fields"][3]["cardinality"],
        json!(2)
    );
    assert_eq!(
        detected_fields("{app=\"gate\"}", "&limit=1").await["fields"].as_array().map(Vec::len),
        Some(1)
    );
    assert_eq!(detected_fields("{app=\"none\"}", "").await, json!({}));
}

#[tokio::test]
async fn lists_field_values_newest_first() {
    let cluster = cluster();
    let field_values = async |name: &str, parameters: &str| {
        let query = url_encode("{app=\"gate\"}");
        get_json(
            &cluster,
            &format!("/api/v1/detected_field/{name}/values?start=0&end=200&query={query}{parameters}"),
        )
        .await
    };
    assert_eq!(field_values("user_id", "").await, json!({"limit": 1000, "values": ["u0", "u2", "u1"]}));
    assert_eq!(field_values("trace_id", "&limit=1").await, json!({"limit": 1, "values": ["t9"]}));
    assert_eq!(field_values("pod", "").await, json!({}), "a stream label is not a field");
}

#[tokio::test]
async fn patterns_replace_variable_tokens_with_wildcards() {
    let path = format!("/api/v1/patterns?start=0&end=20&step=5&query={}", url_encode("{city=\"rome\"}"));
    let body = get_json(&cluster(), &path).await;
    let expected = json!({"status": "success", "data": [{
        "pattern": "city=rome at=<_> took=<_> size=<_>", "level": "", "samples": [[0, 5], [5, 5]],
    }]});
    assert_eq!(body, expected);
}
