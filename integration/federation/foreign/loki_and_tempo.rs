//! Tricord serves the Loki and Tempo APIs, so the same server can be a member of each kind. The results must
//! not depend on the kind.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, SpanKind, TestClient, TestSpan, TestStream};

use super::{base_time_s, member};
use crate::federation::{BINARY, EntryPoint, header, local_member};

const SECOND: i64 = 1_000_000_000;
/// This trace has spans in both clusters.
const SHARED_TRACE: &str = "000000000000000000000000000000ff";

/// Writes ten minutes of logs and traces. Each cluster has its own `seed`.
async fn write_data(client: &TestClient, base_s: i64, seed: i64) -> Result<()> {
    let time_ns = |index: i64| (base_s + index * 7) * SECOND + seed;
    let stream = |app: &str| {
        let mut stream = TestStream::new(&[("app", app)]);
        for index in 0..85_i64 {
            let line = format!("path=\"/a&b+{}\" n={}", index % 3, index * seed);
            stream.add_line(time_ns(index), &line, &[("user", &format!("u{}", index % 2))]);
        }
        stream
    };
    client.push_logs(&[stream("web"), stream("db")]).await?;

    let span = |index: i64| {
        let id = seed * 1000 + index;
        let trace_id = if index == 0 { SHARED_TRACE.to_owned() } else { format!("{id:032x}") };
        let name = format!("op {seed} {}", index % 2);
        let attributes = json!([{ "key": "code", "value": { "intValue": (200 + index % 3).to_string() } }]);
        TestSpan::new(trace_id, id, &name, time_ns(index), time_ns(index) + 5_000_000)
            .with_kind(SpanKind::Server)
            .with_error(index % 5 == 0)
            .with_field("attributes", attributes)
    };
    let spans: Vec<TestSpan> = (0..85).map(span).collect();
    client.export_spans(&[("service.name", "shop")], &spans).await
}

/// Two entry points with the same local data and the same member, which has a different kind in each.
struct KindComparison {
    native: EntryPoint,
    foreign: EntryPoint,
    _member: SingleProcess,
    base_s: i64,
}

impl KindComparison {
    async fn start(kind: &str, url_prefix: &str) -> Result<Self> {
        let (remote, base_s) = (SingleProcess::start(BINARY).await?, base_time_s());
        write_data(&remote.client(), base_s, 2).await?;
        let local = local_member("hq");
        let url = remote.client().url("");
        let native = EntryPoint::start(&[local.clone(), member("eu", "tricord", &url)], &[]).await?;
        let foreign =
            EntryPoint::start(&[local, member("eu", kind, &format!("{url}{url_prefix}"))], &[]).await?;
        write_data(&native.client(), base_s, 1).await?;
        write_data(&foreign.client(), base_s, 1).await?;
        Ok(Self { native, foreign, _member: remote, base_s })
    }

    async fn get(&self, server: &EntryPoint, path: &str, params: &[(&str, &str)]) -> Result<(u16, String)> {
        let (start, end) = (self.base_s.to_string(), (self.base_s + 600).to_string());
        let mut all_params = vec![("start", start.as_str()), ("end", end.as_str())];
        all_params.extend_from_slice(params);
        let response = server.client().get(path, &all_params).await?;
        ensure!(!response.headers.contains_key("x-tricord-missing-clusters"), "{path}: {}", response.text());
        Ok((response.status, response.text()))
    }

    /// Checks that both entry points have equal responses, and that the response contains `marker`.
    async fn check(&self, path: &str, params: &[(&str, &str)], marker: &str) -> Result<()> {
        let (status, expected) = self.get(&self.native, path, params).await?;
        ensure!(status == 200 && expected.contains(marker), "{path} {params:?}: {status} {expected}");
        let (_, actual) = self.get(&self.foreign, path, params).await?;
        // Volumes by step are computed from the lines, so they are exact.
        let is_estimate = matches!(path, "/loki/api/v1/index/stats" | "/loki/api/v1/index/volume");
        let parse = |text: &str| {
            let mut body = serde_json::from_str::<Value>(text).ok()?;
            if is_estimate {
                body.as_object_mut()?.remove("warnings");
            }
            Some(body)
        };
        ensure!(actual.contains("Loki estimates") == is_estimate, "{path}: {actual}");
        ensure!(
            actual == expected || parse(&actual).is_some_and(|actual| Some(actual) == parse(&expected)),
            "{path} {params:?}:\n{actual}\n{expected}"
        );
        Ok(())
    }

    async fn check_rejected(&self, path: &str, params: &[(&str, &str)], reason: &str) -> Result<()> {
        let (status, body) = self.get(&self.foreign, path, params).await?;
        ensure!(status == 400 && body.contains(reason), "{path} {params:?}: {status} {body}");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loki_member_gives_the_results_of_a_tricord_member() -> Result<()> {
    const QUERY_RANGE: &str = "/loki/api/v1/query_range";
    let servers = KindComparison::start("loki", "").await?;
    for query in [r#"{app=~".+"}"#, r#"{app="web"} |= "/a&b+1" | logfmt | n > 10 | user = "u1""#] {
        for direction in ["forward", "backward"] {
            let params = [("query", query), ("direction", direction), ("limit", "7")];
            servers.check(QUERY_RANGE, &params, r#""eu""#).await?;
        }
    }
    for query in [
        r#"count_over_time({app="web"}[20s])"#,
        r#"sum(rate({app=~".+"}[3m]))"#,
        r#"sum by (app, __cluster__) (bytes_over_time({app=~".+"}[100s] offset 13s))"#,
        r#"sum(count_over_time({app="db"}[15m]))"#,
        r#"sum by (user) (sum_over_time({app="db"} | logfmt | unwrap n [90s]))"#,
        r#"max(max_over_time({app="db"} | logfmt | unwrap n [2m]))"#,
        r#"min_over_time({app="db"} | logfmt | unwrap n [2m]) by (path)"#,
        r#"absent_over_time({app="web"} |= "n=100" [2m])"#,
    ] {
        servers.check(QUERY_RANGE, &[("query", query), ("step", "60")], "values").await?;
    }
    let selector = r#"{app=~".+"}"#;
    servers.check("/loki/api/v1/labels", &[], "__cluster__").await?;
    servers.check("/loki/api/v1/label/app/values", &[("clusters", "eu")], "web").await?;
    servers.check("/loki/api/v1/series", &[("match[]", selector)], r#""eu""#).await?;
    servers.check("/loki/api/v1/index/stats", &[("query", selector)], "340").await?;
    servers.check("/loki/api/v1/index/volume", &[("query", selector)], "web").await?;
    servers.check("/loki/api/v1/index/volume_range", &[("query", selector), ("step", "70")], "web").await?;
    let quantile = r#"quantile_over_time(0.5, {app="db"} | logfmt | unwrap n [2m])"#;
    servers.check_rejected(QUERY_RANGE, &[("query", quantile)], "quantile_over_time").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tempo_member_gives_the_results_of_a_tricord_member() -> Result<()> {
    const QUERY_RANGE: &str = "/tempo/api/metrics/query_range";
    let servers = KindComparison::start("tempo", "/tempo").await?;
    servers.check(&format!("/tempo/api/v2/traces/{SHARED_TRACE}"), &[], "op 2 0").await?;
    for query in
        [r#"{ span.code = 201 && name =~ "op.*" }"#, "{ status = error } | select(name) | count() > 0"]
    {
        servers.check("/tempo/api/search", &[("q", query), ("limit", "9")], "op 2").await?;
    }
    let params = [("tags", "code=201 name=OP"), ("minDuration", "1ms"), ("limit", "3")];
    servers.check("/tempo/api/search", &params, "op 2").await?;
    servers.check("/tempo/api/v2/search/tags", &[("clusters", "eu")], "code").await?;
    servers.check("/tempo/api/v2/search/tag/name/values", &[("q", "{ span.code = 200 }")], "op 2 1").await?;
    servers.check("/jaeger/api/services/shop/operations", &[], "op 2 1").await?;

    let client = servers.foreign.client();
    let names = client.get("/jaeger/api/services", &[]).await?.success()?;
    ensure!(header(&names, "x-tricord-warning").contains("only recent spans"), "{:?}", names.headers);
    let services = client.get("/api/v1/services", &[]).await?.success()?.text();
    ensure!(services.contains("members that are not Tricord clusters: eu"), "{services}");
    if cfg!(feature = "sql") {
        let parameters = [("query", "SELECT count(*) FROM spans")];
        let rows = client.get("/api/v1/sql", &parameters).await?.success()?.text();
        ensure!(rows.contains("does not include cluster eu"), "{rows}");
    }
    for query in [
        "{} | rate()",
        "{ span.code > 200 } | count_over_time() by (status, kind, span.code, span.missing)",
        "{} | rate() by (resource.__cluster__)",
        "{} | histogram_over_time(duration) by (status)",
        "{} | quantile_over_time(duration, 0.9)",
    ] {
        let query = format!("{query} with(exemplars=false)");
        servers.check(QUERY_RANGE, &[("q", query.as_str()), ("step", "60")], "samples").await?;
        servers.check("/tempo/api/metrics/query", &[("q", query.as_str())], "value").await?;
    }
    servers.check_rejected(QUERY_RANGE, &[("q", "{} | avg_over_time(duration)")], "avg_over_time").await?;

    // Only Tempo 3 omits the newest spans, and this member reports another version.
    let [start, end] = [servers.base_s, servers.base_s + 3600].map(|time_s| time_s.to_string());
    let params = [("q", "{} | rate()"), ("start", start.as_str()), ("end", end.as_str()), ("step", "60")];
    let recent = servers.foreign.client().get(QUERY_RANGE, &params).await?;
    ensure!(
        recent.status == 200 && !recent.headers.contains_key("x-tricord-missing-clusters"),
        "{}",
        recent.text()
    );
    Ok(())
}
