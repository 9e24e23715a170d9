//! Tests of the routes that accept JSON log documents, other than bulk requests under `/elasticsearch`.

use super::*;

const DOCUMENT: &str = r#"{"message":"paid","app":"shop"}"#;

#[tokio::test]
async fn single_documents_are_stored() {
    let setup = setup(Config::default());
    let paths = ["/logs/_doc", "/logs/_doc/7", "/logs/_create/7", "/system/events"];
    for path in paths {
        let response = post(&setup, &format!("/elasticsearch{path}"), &[], DOCUMENT).await;
        assert_eq!(response.status, StatusCode::CREATED, "{path}: {}", response.text());

        let body: serde_json::Value = serde_json::from_slice(&response.body).unwrap();
        assert_eq!(body["result"], "created");
        assert_eq!(body["_id"] == "7", path.ends_with("/7"), "{body}");
        assert!(body.get("status").is_none(), "{body}");
    }

    let lines: Vec<String> = setup.records().into_iter().map(|record| record.line).collect();
    assert_eq!(lines, ["paid"; 4]);
}

#[tokio::test]
async fn index_of_the_action_or_the_path_is_stored() {
    let setup = setup(Config::default());
    let bulk = "{\"index\":{\"_id\":7,\"_index\":\"audit\"}}\n{}\n{\"index\":{}}\n{\"log\":\"a\"}\n";
    post(&setup, "/elasticsearch/caf%C3%A9/_bulk?pipeline=_none", &[], bulk).await;
    post(&setup, "/elasticsearch/shop/_doc", &[], DOCUMENT).await;

    let records = setup.records();
    let mut indices: Vec<_> = records.iter().filter_map(|record| record.metadata.get("_index")).collect();
    indices.sort_unstable();
    assert_eq!(indices, ["audit", "café", "shop"]);
}

#[tokio::test]
async fn other_apis_and_invalid_documents_store_nothing() {
    let setup = setup(Config::default());
    for (path, body, status, reason) in [
        ("/logs/_search", DOCUMENT, 404, "unsupported request"),
        ("/logs/_doc/_search", DOCUMENT, 404, "unsupported request"),
        ("/logs/_update/7", DOCUMENT, 404, "unsupported request"),
        ("/v1/logs", DOCUMENT, 404, "unsupported request"),
        ("/_ingest/pipeline/scrub", "{}", 400, "pipelines are not supported"),
        ("/_template/a", r#"{"settings":{"index.default_pipeline": "scrub"}}"#, 400, "pipelines are not"),
        (
            "/_index_template/a",
            r#"{"template":{"settings":{"final_pipeline":"x"}}}"#,
            400,
            "pipelines are not",
        ),
        ("/_template/a", r#"{"settings":{"default_pipeline":"_none"}}"#, 200, "acknowledged"),
        ("/logs/_doc?pipeline=scrub", DOCUMENT, 400, "pipelines are not supported"),
        ("/_bulk?pipeline=scrub", "{\"index\":{}}\n{}\n", 400, "pipelines are not supported"),
        ("/_bulk", "{\"index\":{\"pipeline\":\"scrub\"}}\n{}\n", 200, "pipelines are not supported"),
        ("/logs/_doc", "{} {}", 400, "trailing characters"),
        ("/logs/_doc", r#"{"@timestamp":"soon"}"#, 400, "invalid timestamp"),
    ] {
        let response = post(&setup, &format!("/elasticsearch{path}"), &[], body).await;
        assert_eq!(response.status.as_u16(), status, "{path}");
        assert!(response.text().contains(reason), "{path}: {}", response.text());
    }
    assert!(setup.records().is_empty());
}

#[tokio::test]
async fn json_lines_are_stored_and_failures_are_reported() {
    const PATH: &str = "/insert/jsonline?_msg_field=text";
    let setup = setup(Config::default());
    let line = "{\"date\":1700000000.25,\"text\":\"paid\"}\n";

    let response = post(&setup, PATH, &[("content-encoding", "gzip")], gzip(line.as_bytes())).await;
    assert_eq!(response.status, StatusCode::NO_CONTENT, "{}", response.text());
    let record = setup.records().remove(0);
    assert_eq!((record.line.as_str(), record.time_ns), ("paid", 1_700_000_000_250_000_000));

    for (content_type, expected) in [
        ("application/x-ndjson", "1 log records were written, 1 rejected: document is not valid JSON"),
        ("application/msgpack", "set format to json_lines"),
    ] {
        let response = post(&setup, PATH, &[("content-type", content_type)], format!("oops\n{line}")).await;
        assert_eq!(response.status, StatusCode::BAD_REQUEST);
        assert!(response.text().contains(expected), "{}", response.text());
    }
    assert_eq!(setup.memory.usage(), 0);
}

#[tokio::test]
async fn writes_and_health_checks_need_no_prefix() {
    let setup = setup(Config::default());
    let bulk = format!("{{\"index\":{{}}}}\n{DOCUMENT}\n");
    for (path, status) in [
        ("/_bulk", 200),
        ("/logs/_bulk", 200),
        ("/api/_bulk", 200),
        ("/elasticsearch-logs/_doc", 201),
        ("/logs/_create/7", 201),
        ("/system/events", 201),
        ("/logs/events", 404),
        ("/api/v1/_bulk", 404),
        // The route table requires only the read permission for this path.
        ("/querier.v1.QuerierService/_bulk", 404),
    ] {
        let body = if path.ends_with("_bulk") { bulk.as_str() } else { DOCUMENT };
        let response = post(&setup, path, &[], body.to_owned()).await;
        assert_eq!(response.status.as_u16(), status, "{path}: {}", response.text());
    }
    assert_eq!(setup.records().len(), 6);

    for path in ["/_cluster/health", "/_cat/health", "/elasticsearch/_cat/health"] {
        let request = Request::get(path).body(Body::empty()).unwrap();
        let response = router(Arc::clone(&setup.ingester)).oneshot(request).await.unwrap();
        assert!(HttpResponse::from_response(response).await.text().contains("green"), "{path}");
    }
}
