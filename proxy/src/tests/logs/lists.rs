//! Tests of Loki's label, series, volume and auxiliary endpoints.

use super::*;

#[tokio::test]
async fn lists_labels_values_and_streams() {
    let cluster = cluster();
    let time_range = "start=0&end=200";
    let data = |body: Value| body["data"].clone();
    let names = data(get_json(&cluster, &format!("/api/v1/labels?{time_range}")).await);
    assert_eq!(names, json!(["app", "city", "code", "pod"]));
    let later = data(get_json(&cluster, "/api/v1/labels?start=50&end=200").await);
    assert_eq!(later, json!(["app", "pod"]));
    let shop = url_encode("{app=\"shop\"}");
    let shop_labels = data(get_json(&cluster, &format!("/api/v1/labels?{time_range}&query={shop}")).await);
    assert_eq!(shop_labels, json!(["app", "city", "code"]));
    let cities = data(get_json(&cluster, &format!("/api/v1/label/city/values?{time_range}")).await);
    assert_eq!(cities, json!(["oslo", "rome"]));
    // Grafana queries this label to detect stream sharding.
    let none = data(get_json(&cluster, &format!("/api/v1/label/__stream_shard__/values?{time_range}")).await);
    assert_eq!(none, json!([]));
    let (rome, gate) = (url_encode("{city=\"rome\"}"), url_encode("{app=\"gate\"}"));
    let series =
        data(get_json(&cluster, &format!("/api/v1/series?{time_range}&match[]={rome}&match[]={gate}")).await);
    assert_eq!(
        series,
        json!([{"app": "gate", "pod": "123"}, {"app": "shop", "city": "rome", "code": "200"}])
    );
    let detected = get_json(&cluster, &format!("/api/v1/detected_labels?{time_range}")).await;
    let expected = json!({"detectedLabels": [
        {"label": "app", "cardinality": 2}, {"label": "city", "cardinality": 2}, {"label": "pod", "cardinality": 1},
    ]});
    assert_eq!(detected, expected, "the numeric label code must be omitted, but pod must be kept");
    let nothing = url_encode("{app=\"none\"}");
    assert_eq!(
        get_json(&cluster, &format!("/api/v1/detected_labels?{time_range}&query={nothing}")).await,
        json!({})
    );
}

#[tokio::test]
async fn aggregates_volumes_by_label() {
    let cluster = cluster();
    let stats = get_json(
        &cluster,
        &format!("/api/v1/index/stats?start=0&end=5&query={}", url_encode("{app=\"shop\"}")),
    )
    .await;
    let bytes = "city=oslo at=0 took=0ms size=0kB".len() * 5 + 4;
    assert_eq!(stats, json!({"streams": 2, "chunks": 2, "entries": 10, "bytes": 2 * bytes}));
    let volumes = |found: Value| -> Vec<(String, String)> {
        let text =
            |series: &Value| (series["metric"].to_string(), series["value"][1].as_str().unwrap().to_owned());
        found.as_array().unwrap().iter().map(text).collect()
    };
    let pair = |labels: &str, bytes: usize| (labels.to_owned(), bytes.to_string());
    let any = "{app=~\".+\"}";
    let found = volumes(query_result(&cluster, "index/volume", any, "&start=0&end=5").await);
    assert_eq!(found, [pair(r#"{"app":"shop"}"#, 2 * bytes)]);
    let found = volumes(
        query_result(&cluster, "index/volume", any, "&start=0&end=5&targetLabels=city,app&limit=1").await,
    );
    assert_eq!(found, [pair(r#"{"app":"shop","city":"oslo"}"#, bytes)]);
    let found =
        volumes(query_result(&cluster, "index/volume", any, "&start=0&end=5&aggregateBy=labels").await);
    assert_eq!(found, ["app", "city", "code"].map(|name| pair(&format!(r#"{{"{name}":""}}"#), 2 * bytes)));
    for (parameters, metric) in
        [("&targetLabels=city", json!({"city": "oslo"})), ("&aggregateBy=labels", json!({"app": ""}))]
    {
        let parameters = format!("&start=0&end=10&step=5{parameters}");
        let found = query_result(&cluster, "index/volume_range", any, &parameters).await;
        let (series, first) = (&found[0], if metric.get("app").is_some() { 2 * bytes } else { bytes });
        assert_eq!((&series["metric"], &series["values"][0]), (&metric, &json!([4.999, first.to_string()])));
        assert_eq!(series["values"].as_array().map(Vec::len), Some(2), "{found}");
    }
}

#[tokio::test]
async fn empty_selector_selects_all_streams() {
    let cluster = cluster();
    let all = get_json(&cluster, "/api/v1/series?start=0&end=200").await;
    assert_eq!(all["data"].as_array().map(Vec::len), Some(3));
    for selector in ["{}", "{ }"] {
        let path = format!("/api/v1/series?start=0&end=200&match[]={}", url_encode(selector));
        assert_eq!(get_json(&cluster, &path).await, all);
    }
    let shop = |city: &str| json!({"app": "shop", "city": city, "code": "200"});
    for (parameters, expected) in [
        ("", vec![json!({"app": "gate", "pod": "123"}), shop("oslo"), shop("rome")]),
        ("&targetLabels=city", vec![json!({"city": "oslo"}), json!({"city": "rome"})]),
        ("&aggregateBy=labels", Vec::from(["app", "city", "code", "pod"].map(|name| json!({name: ""})))),
    ] {
        for route in ["index/volume", "index/volume_range"] {
            let found = query_result(&cluster, route, "{}", &format!("&start=0&end=200{parameters}")).await;
            let mut groups: Vec<Value> =
                found.as_array().unwrap().iter().map(|series| series["metric"].clone()).collect();
            groups.sort_by_key(Value::to_string);
            assert_eq!(groups, expected, "{route} {parameters}");
        }
    }
}

#[tokio::test]
async fn serves_endpoints_that_clients_probe_on_startup() {
    let cluster = cluster();
    let (status, _, text) = loki_get(&cluster, "/ready").await;
    assert_eq!((status, text.as_str()), (StatusCode::OK, "ready"));
    let version =
        get_json(&cluster, "/api/v1/status/buildinfo").await["version"].as_str().unwrap().to_owned();
    let version_parts: Vec<u32> = version.split('.').map(|part| part.parse().unwrap()).collect();
    assert!(version_parts >= vec![3, 2, 0], "{version} is too old for Logs Drilldown");
    let limits = get_json(&cluster, "/api/v1/drilldown-limits").await;
    assert_eq!(
        (&limits["limits"]["volume_enabled"], &limits["pattern_ingester_enabled"]),
        (&json!(true), &json!(true))
    );
    assert_eq!(limits["limits"]["retention_period"], "0s", "retention is unlimited in this test");
    assert_eq!(get_json(&cluster, "/prometheus/api/v1/rules").await["data"]["groups"], json!([]));
    assert_eq!(get_json(&cluster, "/prometheus/api/v1/alerts").await["data"]["alerts"], json!([]));
    assert_eq!(get_json(&cluster, "/api/v1/index/shards").await["shards"], json!([]));
    let query = url_encode("{a=\"b\"}|=\"x\"|json|status>=500");
    let text = get_json(&cluster, &format!("/api/v1/format_query?query={query}")).await;
    assert_eq!(text, json!({"status": "success", "data": "{a=\"b\"} |= \"x\" | json | status>=500"}));
    let (status, _, text) = loki_get(&cluster, "/api/v1/format_query?query=%7Ba").await;
    let error: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((status, &error["status"]), (StatusCode::BAD_REQUEST, &json!("invalid-query")));
}
