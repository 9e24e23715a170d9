//! Tests of the profile query APIs: Tricord's own, and Pyroscope's with the requests that Grafana and
//! Profiles Drilldown send.

use std::io::Read;
use std::time::Duration;

use anyhow::{Result, ensure};
use flate2::read::GzDecoder;
use serde_json::{Value, json};
use tricord_model::protobuf::{self, put};
use tricord_testkit::{
    ClusterTopology, HttpResponse, LocalCluster, SingleProcess, TestClient, TestProfile, TestSpan,
    eventually, gzip, resource_spans,
};

use crate::BINARY;

const CPU: &str = TestProfile::CPU;
const HEAP: &str = TestProfile::HEAP;
const CART: &str = r#"process_cpu:cpu:nanoseconds:cpu:nanoseconds{service_name="cart"}"#;
const CART_SELECTOR: &str = r#"{service_name="cart"}"#;
const UPLOAD_ID: &str = "0a1b2c3d-0000-4000-8000-000000000001";
const SPAN_ID: &str = "00000000000000a1";
const TRACE_ID: &str = "000000000000000000000000000000b2";
const JSON: (&str, &str) = ("Content-Type", "application/json");
const PROTO: (&str, &str) = ("Content-Type", "application/proto");

/// A server's client, and the time of its first profile.
struct ApiFixture {
    client: TestClient,
    start_ms: i64,
}

impl ApiFixture {
    /// Writes CPU profiles of `cart` with totals 30, 5 and (a minute later) 70, and heap profiles of `web`.
    async fn write(client: TestClient) -> Result<Self> {
        let start_ms = (tricord_runtime::now_ms() / 1000 - 600) * 1000;
        let first =
            TestProfile::cpu(start_ms).with_id(UPLOAD_ID).with_stacks("main;work@app.py:7 20\nmain;idle 10");
        let second = TestProfile::cpu(start_ms + 60_000)
            .with_stacks("main;work@app.py:7 30")
            .with_labeled_stacks("main;work@app.py:9 40", &[("span_id", SPAN_ID), ("trace_id", TRACE_ID)]);
        let other_pod = TestProfile::cpu(start_ms + 1000).with_stacks("main;idle 5");
        for (pod, profile) in [("a", &first), ("a", &second), ("b", &other_pod)] {
            client.push_profile(&[("service_name", "cart"), ("pod", pod)], profile).await?;
        }
        for (offset_ms, stacks) in [(2000, "main;cache 100"), (3000, "main;cache 300")] {
            let heap = TestProfile::heap(start_ms + offset_ms).with_stacks(stacks);
            client.push_profile(&[("service_name", "web")], &heap).await?;
        }
        Ok(Self { client, start_ms })
    }

    /// Returns the Unix time in seconds, `offset_s` after the first profile.
    fn time(&self, offset_s: i64) -> String {
        (self.start_ms / 1000 + offset_s).to_string()
    }

    async fn native(&self, route: &str, parameters: &[(&str, &str)]) -> Result<Value> {
        self.client.api(&format!("/api/v1/profiles/{route}"), parameters).await
    }

    async fn call(&self, method: &str, headers: &[(&str, &str)], body: Vec<u8>) -> Result<HttpResponse> {
        self.client.post(&format!("/querier.v1.QuerierService/{method}"), headers, body).await
    }

    async fn call_json(&self, method: &str, request: Value) -> Result<Value> {
        let response = self.call(method, &[JSON], request.to_string().into_bytes()).await?.success()?;
        ensure!(response.headers["content-type"] == JSON.1);
        response.json()
    }

    async fn call_proto(&self, method: &str, request: Vec<u8>) -> Result<Vec<u8>> {
        let response = self.call(method, &[PROTO], request).await?.success()?;
        ensure!(response.headers["content-type"] == PROTO.1);
        Ok(response.body)
    }

    /// Returns a JSON request for the CPU profiles of `cart`, with additional or replaced `fields`.
    fn json_request(&self, fields: Value) -> Value {
        let (start, end) = (self.start_ms, (self.start_ms + 120_000).to_string());
        let mut request =
            json!({ "profileTypeID": CPU, "labelSelector": CART_SELECTOR, "start": start, "end": end });
        request.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        request
    }

    /// Like [`ApiFixture::json_request`], in protobuf. The end follows the field `start_field`.
    fn proto_request(&self, start_field: u32) -> Vec<u8> {
        let mut request = Vec::new();
        put::bytes(1, CPU.as_bytes(), &mut request);
        put::bytes(2, CART_SELECTOR.as_bytes(), &mut request);
        put::varint(start_field, self.start_ms as u64, &mut request);
        put::varint(start_field + 1, self.start_ms as u64 + 120_000, &mut request);
        request
    }
}

/// Returns the values of a pprof message's samples, which must be less than 128.
fn sample_values(profile: &[u8]) -> Vec<u8> {
    protobuf::messages(profile, 2).flat_map(|sample| protobuf::bytes(sample, 2).to_vec()).collect()
}

async fn check_native_lists(fixture: &ApiFixture) -> Result<()> {
    let types = json!([
        { "id": HEAP, "name": "memory", "sample_type": "inuse_space", "unit": "bytes",
          "is_level": true, "services": ["web"] },
        { "id": CPU, "name": "process_cpu", "sample_type": "cpu", "unit": "nanoseconds",
          "is_level": false, "services": ["cart"] },
    ]);
    assert_eq!(fixture.native("types", &[]).await?, types);
    let names = fixture.native("labels", &[("query", CART)]).await?;
    assert_eq!(names, json!(["__name__", "__profile_type__", "pod", "service_name"]));
    assert_eq!(fixture.native("label/pod/values", &[]).await?, json!(["a", "b"]));
    let newest = fixture.native("list", &[("query", CART), ("limit", "1")]).await?;
    ensure!(newest[0]["total"] == 70 && newest[0]["labels"]["pod"] == "a" && newest[1].is_null(), "{newest}");
    let upload = fixture.native("list", &[("profile_id", UPLOAD_ID)]).await?;
    ensure!(upload[0]["id"] == UPLOAD_ID && upload[0]["time_ms"] == fixture.start_ms, "{upload}");

    let start = fixture.time(0);
    let parameters = [("query", CART), ("start", start.as_str()), ("step", "1m"), ("group_by", "pod")];
    let (first_ms, second_ms) = (fixture.start_ms, fixture.start_ms + 60_000);
    let series = json!([
        { "labels": { "pod": "a" }, "points": [[first_ms, 30], [second_ms, 70]] },
        { "labels": { "pod": "b" }, "points": [[first_ms, 5]] },
    ]);
    let totals = json!({ "type": CPU, "unit": "nanoseconds", "step_ms": 60_000, "series": series });
    assert_eq!(fixture.native("totals", &parameters).await?, totals);
    Ok(())
}

async fn check_native_stacks(fixture: &ApiFixture) -> Result<()> {
    let graph = fixture.native("flamegraph", &[("query", CART), ("max_nodes", "2")]).await?;
    let expected = json!({
        "type": CPU, "unit": "nanoseconds", "is_level": false, "total": 105, "profiles": 3,
        "functions": [
            { "name": "work", "file": "app.py", "line": 7, "self": 90, "total": 90 },
            { "name": "idle", "file": "", "line": 0, "self": 15, "total": 15 },
            { "name": "main", "file": "", "line": 0, "self": 0, "total": 105 },
        ],
        "nodes": [
            { "parent": -1, "function": -1, "self": 0, "total": 105 },
            { "parent": 0, "function": 2, "self": 0, "total": 105 },
            { "parent": 1, "function": 0, "self": 90, "total": 90 },
            { "parent": 1, "function": -2, "self": 15, "total": 15 },
        ],
    });
    assert_eq!(graph, expected);
    for (name, id, total) in
        [("span_id", SPAN_ID, 40), ("trace_id", TRACE_ID, 40), ("profile_id", UPLOAD_ID, 30)]
    {
        assert_eq!(fixture.native("flamegraph", &[("query", CART), (name, id)]).await?["total"], total);
    }
    assert_eq!(fixture.native("flamegraph", &[("query", HEAP)]).await?["total"], 200);
    let empty = fixture.native("flamegraph", &[("query", CART), ("span_id", "ff")]).await?;
    assert_eq!(empty["nodes"], json!([{ "parent": -1, "function": -1, "self": 0, "total": 0 }]));

    let (start, middle) = (fixture.time(0), fixture.time(30));
    let (start, middle) = (start.as_str(), middle.as_str());
    let parameters =
        [("query", CART), ("start", middle), ("baseline_start", start), ("baseline_end", middle)];
    let diff = fixture.native("flamegraph", &parameters).await?;
    ensure!(diff["total"] == 70 && diff["baseline_total"] == 35 && diff["baseline_profiles"] == 2, "{diff}");
    let idle = json!({
        "parent": 1, "function": 1, "self": 0, "total": 0, "baseline_self": 15, "baseline_total": 15,
    });
    assert_eq!(diff["nodes"][2], idle);

    let download =
        fixture.client.get("/api/v1/profiles/pprof", &[("query", CART), ("seconds", "30")]).await?;
    let mut profile = Vec::new();
    GzDecoder::new(download.success()?.body.as_slice()).read_to_end(&mut profile)?;
    assert_eq!(sample_values(&profile), [15, 50, 40]);
    assert_eq!(protobuf::number(&profile, 9), fixture.start_ms as u64 * 1_000_000);
    assert_eq!(protobuf::number(&profile, 10), 70_000_000_000);
    Ok(())
}

/// Grafana's data source uses protobuf, as does Profiles Drilldown's export.
async fn check_protobuf(fixture: &ApiFixture) -> Result<()> {
    let types = fixture.call_proto("ProfileTypes", Vec::new()).await?;
    let ids: Vec<&str> = protobuf::messages(&types, 1).map(|id| protobuf::text(id, 1)).collect();
    assert_eq!(ids, [HEAP, CPU]);

    let response = fixture.call_proto("SelectMergeStacktraces", fixture.proto_request(3)).await?;
    let graph = protobuf::bytes(&response, 1);
    let levels: Vec<Vec<u8>> =
        protobuf::messages(graph, 2).map(|level| protobuf::bytes(level, 1).to_vec()).collect();
    assert_eq!(levels, [vec![0u8, 105, 0, 0], vec![0, 105, 0, 1], vec![0, 15, 15, 2, 0, 90, 90, 3]]);
    assert_eq!((protobuf::number(graph, 3), protobuf::number(graph, 4)), (105, 90));

    let mut request = fixture.proto_request(4);
    put::bytes(3, SPAN_ID.as_bytes(), &mut request);
    let response = fixture.call_proto("SelectMergeSpanProfile", request).await?;
    assert_eq!(protobuf::number(protobuf::bytes(&response, 1), 3), 40);

    let mut request = fixture.proto_request(3);
    put::fixed64(6, 120f64.to_bits(), &mut request);
    let response = fixture.call_proto("SelectSeries", request).await?;
    let point = protobuf::bytes(protobuf::bytes(&response, 1), 2);
    assert_eq!(protobuf::number(point, 1), 105f64.to_bits());
    assert_eq!(protobuf::number(point, 2), fixture.start_ms as u64);

    let mut request = fixture.proto_request(3);
    put::varint(6, 4, &mut request);
    put::bytes(11, SPAN_ID.as_bytes(), &mut request);
    let response = fixture.call_proto("SelectMergeStacktraces", request).await?;
    assert_eq!(sample_values(protobuf::bytes(protobuf::bytes(&response, 5), 1)), [40]);

    let mut request = fixture.proto_request(3);
    put::bytes(8, TRACE_ID.as_bytes(), &mut request);
    assert_eq!(sample_values(&fixture.call_proto("SelectMergeProfile", request).await?), [40]);

    let headers = [PROTO, ("Content-Encoding", "gzip")];
    let response = fixture.call("SelectMergeProfile", &headers, gzip(&fixture.proto_request(3))?).await?;
    assert_eq!(sample_values(&response.success()?.body), [15, 50, 40]);
    Ok(())
}

async fn check_json(fixture: &ApiFixture) -> Result<()> {
    assert_eq!(fixture.call_json("GetProfileStats", json!({})).await?, json!({ "dataIngested": true }));
    let settings = fixture.client.post("/settings.v1.SettingsService/Get", &[JSON], "{}").await?;
    assert_eq!(settings.success()?.json()?, json!({ "settings": [] }));
    assert_eq!(fixture.call_json("ProfileTypes", json!({})).await?["profileTypes"][1]["ID"], CPU);
    let request = json!({ "matchers": [], "labelNames": ["service_name", "__profile_type__"] });
    let series = fixture.call_json("Series", request).await?;
    assert_eq!(series["labelsSet"][1]["labels"][1], json!({ "name": "service_name", "value": "cart" }));
    // Profiles Drilldown leaves a trailing comma if there are no other matchers.
    let matchers = [format!("{{__profile_type__=\"{CPU}\", }}")];
    assert_eq!(fixture.call_json("LabelNames", json!({ "matchers": matchers })).await?["names"][2], "pod");
    let request = json!({ "name": "service_name", "matchers": matchers });
    assert_eq!(fixture.call_json("LabelValues", request).await?, json!({ "names": ["cart"] }));

    for (fields, expected) in [
        (json!({ "step": 120, "aggregation": "TIME_SERIES_AGGREGATION_TYPE_AVERAGE" }), 35.0),
        (json!({ "step": 120, "groupBy": ["pod"], "limit": "1" }), 100.0),
        (json!({ "step": 120, "profileTypeID": HEAP, "labelSelector": "{}" }), 200.0),
    ] {
        let response = fixture.call_json("SelectSeries", fixture.json_request(fields)).await?;
        let points = json!([{ "value": expected, "timestamp": fixture.start_ms.to_string() }]);
        ensure!(response["series"][0]["points"] == points && response["series"][1].is_null(), "{response}");
    }

    // An exemplar is the largest profile of its point, and its ID selects that profile.
    let request = fixture.json_request(json!({ "step": 120, "exemplarType": "EXEMPLAR_TYPE_INDIVIDUAL" }));
    let response = fixture.call_json("SelectSeries", request).await?;
    let exemplar = &response["series"][0]["points"][0]["exemplars"][0];
    let request = fixture.json_request(json!({ "profileIdSelector": [exemplar["profileId"]] }));
    let graph = fixture.call_json("SelectMergeStacktraces", request).await?;
    ensure!(exemplar["value"] == "70" && graph["flamegraph"]["total"] == "70", "{response} {graph}");

    let call_site = json!({ "call_site": [{ "name": "main" }, { "name": "idle" }] });
    let request = json!({ "profile_typeID": CPU, "label_selector": "{}", "stackTraceSelector": call_site });
    let profile = fixture.call_json("SelectMergeProfile", request).await?;
    assert_eq!(profile["sample"], json!([{ "locationId": ["2", "1"], "value": ["15"] }]));

    let left = fixture.json_request(json!({ "profileIdSelector": [UPLOAD_ID] }));
    let right = fixture.json_request(json!({ "traceIdSelector": [TRACE_ID] }));
    let diff = fixture.call_json("Diff", json!({ "left": left, "right": right })).await?;
    assert_eq!(diff["flamegraph"]["levels"][0]["values"], json!(["0", "30", "0", "0", "40", "0", "0"]));
    ensure!(diff["flamegraph"]["leftTicks"] == "30" && diff["flamegraph"]["rightTicks"] == "40", "{diff}");
    Ok(())
}

async fn check_render(fixture: &ApiFixture) -> Result<()> {
    let parameters = [("query", CART), ("from", "now-1h"), ("max-nodes", "2"), ("format", "json")];
    let single = fixture.client.get_json("/pyroscope/render", &parameters).await?;
    let expected = json!({
        "names": ["total", "main", "work", "other"], "numTicks": 105, "maxSelf": 90,
        "levels": [[0, 105, 0, 0], [0, 105, 0, 1], [0, 90, 90, 2, 0, 15, 15, 3]],
    });
    assert_eq!(single["flamebearer"], expected);
    let samples = single["timeline"]["samples"].as_array().into_iter().flatten();
    let total: u64 = samples.filter_map(serde_json::Value::as_u64).sum();
    ensure!(total == 105 && single["timeline"]["durationDelta"] == 30, "{single}");
    let middle = (fixture.start_ms + 30_000).to_string();
    let middle = middle.as_str();
    let parameters =
        [("leftQuery", CART), ("leftUntil", middle), ("rightQuery", CART), ("rightFrom", middle)];
    let diff = fixture.client.get_json("/pyroscope/render-diff", &parameters).await?;
    ensure!(diff["leftTicks"] == 35 && diff["rightTicks"] == 70, "{diff}");
    assert_eq!(diff["metadata"]["format"], "double");
    Ok(())
}

async fn check_errors(fixture: &ApiFixture) -> Result<()> {
    for (route, parameter, expected) in [
        ("flamegraph", ("max_nodes", "65537"), "at most 65536"),
        ("flamegraph", ("baseline_query", HEAP), "same type"),
        ("flamegraph", ("profile_id", "x"), "UUID"),
        ("totals", ("step", "0"), "step"),
        ("list", ("start", "99999999999"), "before start"),
        ("pprof", ("query", CART_SELECTOR), "no profile type"),
    ] {
        let path = format!("/api/v1/profiles/{route}");
        let response = fixture.client.get(&path, &[parameter, ("query", CART)]).await?;
        ensure!(response.status == 400 && response.text().contains(expected), "{route}: {}", response.text());
    }

    let request = |fields: Value| fixture.json_request(fields).to_string().into_bytes();
    for (method, content_type, body, status) in [
        ("SelectHeatmap", JSON, request(json!({})), 501),
        ("Series", ("Content-Type", "text/plain"), Vec::new(), 415),
        ("Series", PROTO, vec![0xff], 400),
        ("Series", JSON, request(json!({ "labelNames": vec!["a"; 1001] })), 400),
        ("Diff", JSON, request(json!({})), 400),
        ("SelectSeries", JSON, request(json!({ "profileTypeID": "cpu" })), 400),
        ("SelectMergeSpanProfile", JSON, request(json!({})), 400),
        ("SelectMergeStacktraces", JSON, request(json!({ "labelSelector": "{a=" })), 400),
        ("SelectMergeStacktraces", JSON, request(json!({ "format": 2 })), 400),
    ] {
        let response = fixture.call(method, &[content_type], body).await?;
        let code = if status == 501 { "unimplemented" } else { "invalid_argument" };
        assert_eq!(response.status, status, "{method}: {}", response.text());
        assert_eq!(response.json()?["code"], code, "{method}");
    }
    Ok(())
}

/// Uploads the heaps of three pods that replace each other.
async fn check_replaced_pods(fixture: &ApiFixture) -> Result<()> {
    for round in 0..6 {
        let from = fixture.time(60 * round);
        let path = format!("/ingest?name=shop.inuse_space%7Bpod={}%7D&from={from}", round / 2);
        fixture.client.post(&path, &[], "main;cache 1000").await?.success()?;
    }

    let start = fixture.time(0);
    // The second ID is the one that Pyroscope gives to these uploads.
    for type_id in [HEAP, "memory:inuse_space:bytes::"] {
        let query = format!(r#"{type_id}{{service_name="shop"}}"#);
        let parameters = [("query", query.as_str()), ("start", start.as_str()), ("step", "1h")];
        assert_eq!(fixture.native("flamegraph", &parameters[..2]).await?["total"], 1000);
        assert_eq!(fixture.native("totals", &parameters).await?["series"][0]["points"][0][1], 1000);
    }
    Ok(())
}

/// Uploads the heaps of two pods that differ only in their session, and whose sample labels alternate.
async fn check_untagged_pods(fixture: &ApiFixture) -> Result<()> {
    for (round, queue) in (0i64..).zip(["even", "odd", "even", "odd"]) {
        for session in ["1", "2"] {
            let heap = TestProfile::heap(fixture.start_ms + 15_000 * round)
                .with_labeled_stacks("main;cache 100", &[("queue", queue)]);
            fixture
                .client
                .push_profile(&[("service_name", "jobs"), ("__session_id__", session)], &heap)
                .await?;
        }
    }

    for (matcher, expected) in [(r#"service_name="jobs""#, 200), (r#"queue="odd""#, 100)] {
        let query = format!("{HEAP}{{{matcher}}}");
        assert_eq!(fixture.native("flamegraph", &[("query", query.as_str())]).await?["total"], expected);
    }
    let names = fixture.native("labels", &[("query", HEAP)]).await?.to_string();
    ensure!(names.contains("queue") && !names.contains("__sample_labels__"), "{names}");
    Ok(())
}

/// Uploads the allocations since the start of a process, and deltas.
async fn check_cumulative_uploads(fixture: &ApiFixture) -> Result<()> {
    for (service, totals) in [("cumulative", [1, 2, 3, 4, 5, 6]), ("deltas", [1, 2, 3, 1, 2, 3])] {
        for (round, total) in (0i64..).zip(totals) {
            let path = format!("/ingest?name={service}.alloc_space&from={}", fixture.time(15 * round));
            fixture.client.post(&path, &[], format!("main {total}")).await?.success()?;
        }

        let query = format!(r#"memory:alloc_space:bytes:space:bytes{{service_name="{service}"}}"#);
        for path in ["/api/v1/profiles/flamegraph", "/api/v1/profiles/totals"] {
            let response = fixture.client.get_json(path, &[("query", query.as_str())]).await?;
            let has_warning = response["warnings"].to_string().contains("keep growing");
            assert_eq!(has_warning, service == "cumulative", "{response}");
        }
    }
    Ok(())
}

/// Selects samples that have only a span ID by their trace, before and after the trace is stored.
async fn check_trace_of_span_samples(fixture: &ApiFixture) -> Result<()> {
    let profile = TestProfile::cpu(fixture.start_ms)
        .with_stacks("main;idle 70")
        .with_labeled_stacks("main;work 30", &[("span_id", "c3")]);
    fixture.client.push_profile(&[("service_name", "java")], &profile).await?;

    let parameters = [("query", CPU), ("trace_id", "d4")];
    let unknown = fixture.client.get_json("/api/v1/profiles/flamegraph", &parameters).await?;
    ensure!(unknown["warnings"].to_string().contains("is not stored"), "{unknown}");

    let start_ns = fixture.start_ms as u64 * 1_000_000;
    let span = TestSpan::new(0xd4u64, 0xc3u64, "work", start_ns, start_ns + 1000);
    fixture.client.export_traces(&[resource_spans(&[("service.name", "java")], &[span])]).await?;
    assert_eq!(fixture.native("flamegraph", &parameters).await?["total"], 30);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn query_apis_return_the_uploaded_profiles() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let fixture = ApiFixture::write(tricord.client()).await?;
    check_native_lists(&fixture).await?;
    check_native_stacks(&fixture).await?;
    check_protobuf(&fixture).await?;
    check_json(&fixture).await?;
    check_render(&fixture).await?;
    check_errors(&fixture).await?;
    check_replaced_pods(&fixture).await?;
    check_untagged_pods(&fixture).await?;
    check_cumulative_uploads(&fixture).await?;
    check_trace_of_span_samples(&fixture).await?;

    let other = ApiFixture { client: tricord.client().with_tenant("other"), ..fixture };
    assert_eq!(other.call_json("GetProfileStats", json!({})).await?, json!({ "dataIngested": false }));
    let unknown = other.call("Series", &[JSON, ("X-Tricord-Snapshot", "unknown")], b"{}".to_vec()).await?;
    assert_eq!(unknown.json()?["code"], "not_found");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_shard_is_an_error_unless_the_native_api_may_warn() -> Result<()> {
    let mut topology = ClusterTopology {
        metadata: 1,
        data_nodes: 2,
        shards: 4,
        replicas: 1,
        min_insync: 1,
        ..ClusterTopology::default()
    };
    topology.flags.push("--proxy-missing-shard-wait=200ms".to_owned());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let written = ApiFixture::write(cluster.ingester()?).await?;
    let fixture = &ApiFixture { client: cluster.proxy()?, ..written };
    cluster.kill("querier-2").await?;

    let path = "/api/v1/profiles/flamegraph";
    eventually(Duration::from_secs(30), || async move {
        let partial =
            fixture.client.get(path, &[("query", CART), ("partial_response", "allow")]).await?.success()?;
        ensure!(partial.json()?["warnings"][0].is_string(), "{}", partial.text());
        Ok(())
    })
    .await?;
    assert_eq!(fixture.client.get(path, &[("query", CART)]).await?.status, 503);
    assert_eq!(fixture.client.get("/pyroscope/render", &[("query", CART)]).await?.status, 503);
    let response = fixture.call("SelectMergeStacktraces", &[PROTO], fixture.proto_request(3)).await?;
    ensure!(response.status == 503 && response.json()?["code"] == "unavailable", "{}", response.text());
    Ok(())
}
