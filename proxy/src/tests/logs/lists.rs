//! Tests of Loki's label, series, volume and auxiliary endpoints.

use super::*;

#[tokio::test]
async fn labels_values_and_streams_are_listed() {
    let cluster = cluster();
    let all = "start=0&end=200";
    let data = |body: Value| body["data"].clone();
    let names = data(get(&cluster, &format!("/api/v1/labels?{all}")).await);
    assert_eq!(names, json!(["app", "city", "code", "pod"]));
    let later = data(get(&cluster, "/api/v1/labels?start=50&end=200").await);
    assert_eq!(later, json!(["app", "pod"]));
    let shop = escaped("{app=\"shop\"}");
    let of_shop = data(get(&cluster, &format!("/api/v1/labels?{all}&query={shop}")).await);
    assert_eq!(of_shop, json!(["app", "city", "code"]));
    let cities = data(get(&cluster, &format!("/api/v1/label/city/values?{all}")).await);
    assert_eq!(cities, json!(["oslo", "rome"]));
    // Grafana queries this label to detect stream sharding.
    let none = data(get(&cluster, &format!("/api/v1/label/__stream_shard__/values?{all}")).await);
    assert_eq!(none, json!([]));
    let (rome, gate) = (escaped("{city=\"rome\"}"), escaped("{app=\"gate\"}"));
    let series = data(get(&cluster, &format!("/api/v1/series?{all}&match[]={rome}&match[]={gate}")).await);
    assert_eq!(
        series,
        json!([{"app": "gate", "pod": "123"}, {"app": "shop", "city": "rome", "code": "200"}])
    );
    let detected = get(&cluster, &format!("/api/v1/detected_labels?{all}")).await;
    let expected = json!({"detectedLabels": [
        {"label": "app", "cardinality": 2}, {"label": "city", "cardinality": 2}, {"label": "pod", "cardinality": 1},
    ]});
    assert_eq!(detected, expected, "a code is a number, a pod is a place");
    let nothing = escaped("{app=\"none\"}");
    assert_eq!(get(&cluster, &format!("/api/v1/detected_labels?{all}&query={nothing}")).await, json!({}));
}

#[tokio::test]
async fn volumes_are_summed_up_by_labels() {
    let cluster = cluster();
    let stats =
        get(&cluster, &format!("/api/v1/index/stats?start=0&end=5&query={}", escaped("{app=\"shop\"}")))
            .await;
    let bytes = "city=oslo at=0 took=0ms size=0kB".len() * 5 + 4;
    assert_eq!(stats, json!({"streams": 2, "chunks": 2, "entries": 10, "bytes": 2 * bytes}));
    let shown = |found: Value| -> Vec<(String, String)> {
        let text =
            |series: &Value| (series["metric"].to_string(), series["value"][1].as_str().unwrap().to_owned());
        found.as_array().unwrap().iter().map(text).collect()
    };
    let pair = |labels: &str, bytes: usize| (labels.to_owned(), bytes.to_string());
    let any = "{app=~\".+\"}";
    let found = shown(result(&cluster, "index/volume", any, "&start=0&end=5").await);
    assert_eq!(found, [pair(r#"{"app":"shop"}"#, 2 * bytes)]);
    let found =
        shown(result(&cluster, "index/volume", any, "&start=0&end=5&targetLabels=city,app&limit=1").await);
    assert_eq!(found, [pair(r#"{"app":"shop","city":"oslo"}"#, bytes)]);
    let found = shown(result(&cluster, "index/volume", any, "&start=0&end=5&aggregateBy=labels").await);
    assert_eq!(found, ["app", "city", "code"].map(|name| pair(&format!(r#"{{"{name}":""}}"#), 2 * bytes)));
    for (parameters, metric) in
        [("&targetLabels=city", json!({"city": "oslo"})), ("&aggregateBy=labels", json!({"app": ""}))]
    {
        let parameters = format!("&start=0&end=10&step=5{parameters}");
        let found = result(&cluster, "index/volume_range", any, &parameters).await;
        let (series, first) = (&found[0], if metric.get("app").is_some() { 2 * bytes } else { bytes });
        assert_eq!((&series["metric"], &series["values"][0]), (&metric, &json!([4.999, first.to_string()])));
        assert_eq!(series["values"].as_array().map(Vec::len), Some(2), "{found}");
    }
}

#[tokio::test]
async fn an_empty_selector_selects_all_streams() {
    let cluster = cluster();
    let all = get(&cluster, "/api/v1/series?start=0&end=200").await;
    assert_eq!(all["data"].as_array().map(Vec::len), Some(3));
    for selector in ["{}", "{ }"] {
        let path = format!("/api/v1/series?start=0&end=200&match[]={}", escaped(selector));
        assert_eq!(get(&cluster, &path).await, all);
    }
    let shop = |city: &str| json!({"app": "shop", "city": city, "code": "200"});
    for (parameters, expected) in [
        ("", vec![json!({"app": "gate", "pod": "123"}), shop("oslo"), shop("rome")]),
        ("&targetLabels=city", vec![json!({"city": "oslo"}), json!({"city": "rome"})]),
        ("&aggregateBy=labels", Vec::from(["app", "city", "code", "pod"].map(|name| json!({name: ""})))),
    ] {
        for route in ["index/volume", "index/volume_range"] {
            let found = result(&cluster, route, "{}", &format!("&start=0&end=200{parameters}")).await;
            let mut groups: Vec<Value> =
                found.as_array().unwrap().iter().map(|series| series["metric"].clone()).collect();
            groups.sort_by_key(Value::to_string);
            assert_eq!(groups, expected, "{route} {parameters}");
        }
    }
}

#[tokio::test]
async fn clients_find_what_they_look_for_at_the_start() {
    let cluster = cluster();
    let (status, _, text) = ask(&cluster, "/ready").await;
    assert_eq!((status, text.as_str()), (StatusCode::OK, "ready"));
    let version = get(&cluster, "/api/v1/status/buildinfo").await["version"].as_str().unwrap().to_owned();
    let numbers: Vec<u32> = version.split('.').map(|part| part.parse().unwrap()).collect();
    assert!(numbers >= vec![3, 2, 0], "{version} is too old for Logs Drilldown");
    let limits = get(&cluster, "/api/v1/drilldown-limits").await;
    assert_eq!(
        (&limits["limits"]["volume_enabled"], &limits["pattern_ingester_enabled"]),
        (&json!(true), &json!(true))
    );
    assert_eq!(limits["limits"]["retention_period"], "0s", "the test keeps everything");
    assert_eq!(get(&cluster, "/prometheus/api/v1/rules").await["data"]["groups"], json!([]));
    assert_eq!(get(&cluster, "/prometheus/api/v1/alerts").await["data"]["alerts"], json!([]));
    assert_eq!(get(&cluster, "/api/v1/index/shards").await["shards"], json!([]));
    let query = escaped("{a=\"b\"}|=\"x\"|json|status>=500");
    let text = get(&cluster, &format!("/api/v1/format_query?query={query}")).await;
    assert_eq!(text, json!({"status": "success", "data": "{a=\"b\"} |= \"x\" | json | status>=500"}));
    let (status, _, text) = ask(&cluster, "/api/v1/format_query?query=%7Ba").await;
    let error: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((status, &error["status"]), (StatusCode::BAD_REQUEST, &json!("invalid-query")));
}
