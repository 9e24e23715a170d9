//! Tests of detected fields and patterns.

use super::*;

#[tokio::test]
async fn fields_are_found_in_logfmt_json_and_metadata() {
    let cluster = cluster();
    let ask = async |query: &str, parameters: &str| {
        let path = format!("/api/v1/detected_fields?start=0&end=200&query={}{parameters}", escaped(query));
        get(&cluster, &path).await
    };
    let field = |label: &str, kind: &str, cardinality: usize, parser: &str| json!({"label": label, "type": kind, "cardinality": cardinality, "parsers": [parser]});
    let expected = json!({"limit": 1000, "fields": [
        field("at", "int", 10, "logfmt"),
        field("city_extracted", "string", 1, "logfmt"),
        field("size", "bytes", 10, "logfmt"),
        field("took", "duration", 10, "logfmt"),
    ]});
    assert_eq!(ask("{city=\"rome\"}", "").await, expected);
    assert_eq!(ask("{city=\"rome\"} | logfmt", "").await, expected, "the query's own parser finds the same");
    let of_json = |label: &str, kind: &str, cardinality: usize, path: Value| {
        let mut found = field(label, kind, cardinality, "json");
        found["jsonPath"] = path;
        found
    };
    let expected = json!({"limit": 1000, "fields": [
        of_json("app_extracted", "string", 1, json!(["app"])),
        of_json("ok", "boolean", 1, json!(["ok"])),
        {"label": "trace_id", "type": "string", "cardinality": 10, "parsers": null},
        of_json("user_id", "string", 3, json!(["user", "id"])),
    ]});
    assert_eq!(ask("{app=\"gate\"}", "").await, expected);
    assert_eq!(ask("{app=\"gate\"}", "&line_limit=2").await["fields"][3]["cardinality"], json!(2));
    assert_eq!(ask("{app=\"gate\"}", "&limit=1").await["fields"].as_array().map(Vec::len), Some(1));
    assert_eq!(ask("{app=\"none\"}", "").await, json!({}));
}

#[tokio::test]
async fn values_of_a_field_are_listed_newest_first() {
    let cluster = cluster();
    let ask = async |name: &str, parameters: &str| {
        let query = escaped("{app=\"gate\"}");
        get(
            &cluster,
            &format!("/api/v1/detected_field/{name}/values?start=0&end=200&query={query}{parameters}"),
        )
        .await
    };
    assert_eq!(ask("user_id", "").await, json!({"limit": 1000, "values": ["u0", "u2", "u1"]}));
    assert_eq!(ask("trace_id", "&limit=1").await, json!({"limit": 1, "values": ["t9"]}));
    assert_eq!(ask("pod", "").await, json!({}), "that is a label");
}

#[tokio::test]
async fn patterns_leave_out_what_differs() {
    let path = format!("/api/v1/patterns?start=0&end=20&step=5&query={}", escaped("{city=\"rome\"}"));
    let body = get(&cluster(), &path).await;
    let expected = json!({"status": "success", "data": [{
        "pattern": "city=rome at=<_> took=<_> size=<_>", "level": "", "samples": [[0, 5], [5, 5]],
    }]});
    assert_eq!(body, expected);
}
