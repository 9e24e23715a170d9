//! Tests queries that filter and group by tags, across a change of owner.
//!
//! Each query is compared with one that uses no tags. Log lines and spans carry their true team as `owner`,
//! and PromQL computes that label with a hand-written join.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{
    ClusterTopology, LocalCluster, RemoteSeries, START_TIMEOUT, SingleProcess, SpanKind, TestClient,
    TestSpan, TestStream, eventually, now_ns, resource_spans,
};

use crate::BINARY;

const SECOND_NS: u64 = 1_000_000_000;
const DURATION_S: u64 = 300;
/// The offset at which `cart` moves from `shop` to `pay`. It is between two steps, and data has exactly this
/// timestamp.
const CHANGE_S: u64 = 150;
/// The service and instance of each target. `db` has no row.
const TARGETS: [(&str, &str); 4] = [("cart", "cart-1"), ("cart", "cart-2"), ("web", "web-1"), ("db", "db-1")];
const NO_OWNER: &str = "none";
const PROMQL: &str = "/api/v1/query_range";
const LOGQL: &str = "/loki/api/v1/query_range";
const TRACEQL: &str = "/tempo/api/metrics/query_range";

/// The points of each team.
type TeamPoints = BTreeMap<String, Value>;

fn owner(service: &str, offset_s: u64) -> &'static str {
    match service {
        "cart" if offset_s >= CHANGE_S => "pay",
        "cart" | "web" => "shop",
        _ => NO_OWNER,
    }
}

fn recent_start_s() -> u64 {
    (now_ns() / SECOND_NS / 60 - 6) * 60
}

struct Fixture {
    client: TestClient,
    start_s: u64,
}

impl Fixture {
    /// Writes the data, and then the table.
    async fn load(writer: &TestClient, client: TestClient, start_s: u64) -> Result<Self> {
        let (mut series, mut streams, mut resources) = (Vec::new(), Vec::new(), Vec::new());
        for (target, (service, instance)) in (1..).zip(TARGETS) {
            let mut counter =
                RemoteSeries::new("requests_total", &[("job", service), ("instance", instance)]);
            let (mut lines, mut spans) = (Vec::new(), Vec::new());
            for offset_s in (10..DURATION_S).step_by(10) {
                let (time_ns, team) = ((start_s + offset_s) * SECOND_NS, owner(service, offset_s));
                let (value, id): (u64, u64) = (target * offset_s, target * 1000 + offset_s);
                counter = counter.with_sample((time_ns / 1_000_000) as i64, value as f64);
                lines.push((time_ns, format!("owner={team} value={value}")));
                let span = TestSpan::new(id, id, "serve", time_ns, time_ns + value * 1_000_000);
                spans.push(span.with_kind(SpanKind::Server).with_attributes(&[("owner", team)]));
            }
            series.push(counter);
            streams.push(
                TestStream::new(&[("service_name", service), ("instance", instance)]).with_lines(lines),
            );
            resources.push(resource_spans(
                &[("service.name", service), ("service.instance.id", instance)],
                &spans,
            ));
        }
        let recorded = RemoteSeries::new("team:requests", &[("tag_team", "stored")]);
        series.push(recorded.with_sample((start_s * 1000) as i64, 7.0));
        writer.remote_write(&series).await?;
        writer.export_traces(&resources).await?;
        writer.push_logs(&streams).await?;

        let change = jiff::Timestamp::from_second((start_s + CHANGE_S) as i64)?;
        let table = format!(
            "service,team,valid_from,valid_to\ncart,shop,,{change}\ncart,pay,{change},\nweb,shop,,\n"
        );
        eventually(START_TIMEOUT, || async {
            client.request("PUT", "/api/v1/tags/owners", table.as_str()).await?.success()
        })
        .await?;
        Ok(Self { client, start_s })
    }

    async fn get(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Value> {
        let (start, end) = (self.start_s.to_string(), (self.start_s + DURATION_S).to_string());
        let mut parameters = parameters.to_vec();
        parameters.extend([("start", start.as_str()), ("end", end.as_str())]);
        self.client.get_json(path, &parameters).await
    }

    /// Runs a range query whose series differ only in the team.
    async fn query(&self, path: &str, query: &str) -> Result<TeamPoints> {
        let name = if path == TRACEQL { "q" } else { "query" };
        let response = self.get(path, &[(name, query), ("step", "60s"), ("limit", "1000")]).await?;
        let all_series = if path == TRACEQL { &response["series"] } else { &response["data"]["result"] };
        let mut points = TeamPoints::new();
        for series in all_series.as_array().with_context(|| format!("{query}: {response}"))? {
            let span_labels = series["labels"].as_array().into_iter().flatten();
            let span_values = span_labels.map(|label| &label["value"]["stringValue"]);
            let candidates = [&series["metric"]["tag_team"], &series["metric"]["owner"]];
            let team = candidates
                .into_iter()
                .chain(span_values)
                .filter_map(Value::as_str)
                .find(|team| !team.is_empty());
            let values = series[if path == TRACEQL { "samples" } else { "values" }].clone();
            ensure!(
                points.insert(team.unwrap_or(NO_OWNER).to_owned(), values).is_none(),
                "{query}: {response}"
            );
        }
        Ok(points)
    }

    /// Returns the pairs of a query with tags and its equivalent without tags.
    fn cases(&self) -> Vec<(&'static str, String, String)> {
        let change_s = self.start_s + CHANGE_S;
        let rate = |job: &str| format!("rate(requests_total{{job=\"{job}\"}}[1m])");
        let cart = |op: &str| format!("({} and on () (vector(time()) {op} {change_s}))", rate("cart"));
        let label =
            |input: String, team: &str| format!(r#"label_replace({input}, "owner", "{team}", "", "")"#);
        let (shop, pay) =
            (label(format!("{} or {}", rate("web"), cart("<")), "shop"), label(cart(">="), "pay"));
        let (db, tagged) = (rate("db"), "rate(requests_total[1m])");
        let mut cases = Vec::new();
        let mut add = |path: &'static str, query: &str, expected: &str| {
            cases.push((path, query.to_owned(), expected.to_owned()));
        };
        for (op, param) in [("sum", ""), ("avg", ""), ("quantile", "0.7, ")] {
            let expected = format!("{op} by (owner) ({param}{shop} or {pay} or {db})");
            add(PROMQL, &format!("{op} by (tag_team) ({param}{tagged})"), &expected);
        }
        add(PROMQL, r#"sum(rate(requests_total{tag_team="shop"}[1m]))"#, &format!("sum({shop})"));
        add(PROMQL, r#"sum(rate(requests_total{tag_team!="shop"}[1m]))"#, &format!("sum({pay} or {db})"));
        let absent = r#"sum(absent_over_time(requests_total{tag_team="pay"}[1m]))"#;
        add(PROMQL, absent, &format!("sum(absent({pay}))"));
        let owned = format!("sum by (owner) ({shop} or {pay})");
        let join = format!("{tagged} * on (job, instance) group_left (tag_team) tag_owners_info");
        add(PROMQL, &format!("sum by (tag_team) ({join})"), &owned);
        let info = format!(r#"info({tagged}, {{__name__="tag_owners_info", tag_team=~".+"}})"#);
        add(PROMQL, &format!("sum by (tag_team) ({info})"), &owned);
        for query in [
            r#"sum by (tag_team) (count_over_time({service_name=~".+"} | logfmt [1m]))"#,
            r#"avg_over_time({service_name=~".+"} | logfmt | unwrap value [1m]) by (tag_team)"#,
            r#"quantile_over_time(0.7, {service_name=~".+"} | logfmt | unwrap value [2m]) by (tag_team)"#,
            r#"sum(count_over_time({service_name=~".+"} | logfmt | tag_team="pay" [1m]))"#,
        ] {
            add(LOGQL, query, &query.replace("tag_team", "owner"));
        }
        add(
            LOGQL,
            r#"sum(count_over_time({service_name=~".+", tag_team!="shop"}[1m]))"#,
            r#"sum(count_over_time({service_name=~".+"} != "owner=shop" [1m]))"#,
        );
        for query in [
            "{} | count_over_time() by(resource.tag_team)",
            "{} | avg_over_time(duration) by(resource.tag_team)",
            "{} | quantile_over_time(duration, 0.7) by(resource.tag_team)",
            r#"{ resource.tag_team = "shop" } | count_over_time()"#,
            r#"{ resource.tag_team != "shop" } | count_over_time()"#,
        ] {
            add(TRACEQL, query, &query.replace("resource.tag_team", "span.owner"));
        }
        cases
    }

    /// Checks every case, and returns the results.
    async fn check_metric_queries(&self) -> Result<Vec<TeamPoints>> {
        let mut results = Vec::new();
        for (path, query, equivalent) in self.cases() {
            let (actual, expected) = (self.query(path, &query).await?, self.query(path, &equivalent).await?);
            ensure!(
                !expected.is_empty() && actual == expected,
                "{query}: {actual:?} instead of {expected:?}"
            );
            results.push(actual);
        }
        Ok(results)
    }

    async fn check_searches(&self) -> Result<()> {
        // Both instances of `cart` have data every 10 seconds after the change.
        let expected = (2 * (DURATION_S - CHANGE_S) / 10) as usize;
        let logs = self.get(LOGQL, &[("query", r#"{tag_team="pay"}"#), ("limit", "1000")]).await?;
        let streams = logs["data"]["result"].as_array().context("no streams")?;
        let lines: Vec<&Value> =
            streams.iter().filter_map(|stream| stream["values"].as_array()).flatten().collect();
        let is_pay = |line: &&Value| line[1].as_str().is_some_and(|text| text.starts_with("owner=pay"));
        ensure!(lines.len() == expected && lines.iter().all(is_pay), "{logs}");
        for (query, count) in [
            (r#"{ resource.tag_team = "pay" }"#, expected),
            (r#"{ resource.tag_team = "pay" && span.owner != "pay" }"#, 0),
        ] {
            let found = self.get("/tempo/api/search", &[("q", query), ("limit", "1000")]).await?;
            ensure!(found["traces"].as_array().map_or(0, Vec::len) == count, "{query}: {found}");
        }
        Ok(())
    }

    async fn check_completion(&self) -> Result<()> {
        for (path, expected) in [
            ("/api/v1/labels", "tag_team"),
            ("/api/v1/label/__name__/values", "tag_owners_info"),
            ("/api/v1/label/tag_team/values", r#"["pay","shop","stored"]"#),
            ("/loki/api/v1/labels", "tag_team"),
            ("/loki/api/v1/label/tag_team/values", r#"["pay","shop"]"#),
            ("/tempo/api/v2/search/tags", "tag_team"),
            ("/tempo/api/v2/search/tag/resource.tag_team/values", "pay"),
        ] {
            let response = self.get(path, &[]).await?.to_string();
            ensure!(response.contains(expected), "{path}: {response}");
        }
        let jobs = self
            .get("/api/v1/label/job/values", &[("match[]", r#"requests_total{tag_team="shop"}"#)])
            .await?;
        ensure!(jobs["data"] == json!(["cart", "web"]), "{jobs}");
        Ok(())
    }
}

/// Checks the tags of a deployment, and of targets whose `target_info` has ended minutes, hours or days ago.
async fn check_outage(fixture: &Fixture) -> Result<()> {
    let start_ms = fixture.start_s as i64 * 1000;
    for (instance, minutes) in [("a", 20i64), ("b", 180), ("c", 3000)] {
        let target = [("job", "apps"), ("instance", instance)];
        let query = format!(r#"up{{instance="{instance}", tag_team=~".+"}} == 0"#);
        fixture.client.remote_write(&[RemoteSeries::new("up", &target).with_sample(start_ms, 0.0)]).await?;
        ensure!(fixture.query(PROMQL, &query).await?.is_empty(), "{query}");

        // The query above has cached the periods that this write changes.
        let mut failing = RemoteSeries::new("up", &target);
        for age in (10..=minutes).rev().step_by(10) {
            failing = failing.with_sample(start_ms - age * 60_000, 0.0);
        }
        let info = RemoteSeries::new("target_info", &[target[0], target[1], ("service_name", "web")]);
        fixture.client.remote_write(&[failing, info.with_sample(start_ms - minutes * 60_000, 1.0)]).await?;
        let teams = fixture.query(PROMQL, &query).await?;
        ensure!(teams.keys().eq(["shop"]), "{query}: {teams:?}");
    }

    let labels = [("job", "kube-state-metrics"), ("namespace", "live"), ("deployment", "web")];
    let unavailable = RemoteSeries::new("kube_deployment_status_replicas_unavailable", &labels);
    fixture.client.remote_write(&[unavailable.with_sample(start_ms, 1.0)]).await?;
    let teams = fixture.query(PROMQL, r#"{deployment="web", tag_team="shop"}"#).await?;
    ensure!(teams.keys().eq(["shop"]), "{teams:?}");
    Ok(())
}

/// Checks the warning about a target that returns without `target_info` after days.
async fn check_pause(fixture: &Fixture) -> Result<()> {
    let start_ms = fixture.start_s as i64 * 1000;
    let target = [("job", "apps"), ("instance", "paused"), ("service_name", "web")];
    let info = RemoteSeries::new("target_info", &target).with_sample(start_ms - 4 * 86_400_000, 1.0);
    let up = RemoteSeries::new("up", &target[..2]).with_sample(start_ms, 0.0);

    // This target has tags without its earlier service.
    let tagged = [("job", "web"), ("instance", "reused"), ("service_name", "cart")];
    let tagged_info = RemoteSeries::new("target_info", &tagged).with_sample(start_ms - 4 * 86_400_000, 1.0);
    let tagged_up = RemoteSeries::new("up", &tagged[..2]).with_sample(start_ms, 0.0);

    for (series, has_warning) in [(info, false), (tagged_info, false), (tagged_up, false), (up, true)] {
        fixture.client.remote_write(&[series]).await?;
        let response = fixture.get(PROMQL, &[("query", "sum by (tag_team) (up)"), ("step", "60s")]).await?;
        ensure!(response["warnings"].to_string().contains("pause of days") == has_warning, "{response}");
    }
    Ok(())
}

/// Checks the warning about a target that has no environment, while its service runs in none, one or two.
async fn check_ambiguous_key(fixture: &Fixture) -> Result<()> {
    let table = "service,env,zone\nmail,live,a\n";
    fixture.client.request("PUT", "/api/v1/tags/zones", table).await?.success()?;

    for (environment, has_warning) in [("", false), ("live", false), ("test", true)] {
        let labels = [("job", "mail"), ("env", environment)];
        let up = RemoteSeries::new("up", &labels[..if environment.is_empty() { 1 } else { 2 }]);
        fixture.client.remote_write(&[up.with_sample(fixture.start_s as i64 * 1000, 1.0)]).await?;
        let response = fixture.get(PROMQL, &[("query", "sum by (tag_zone) (up)"), ("step", "60s")]).await?;
        ensure!(response["warnings"].to_string().contains("is ambiguous") == has_warning, "{response}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_equal_the_hand_written_join_on_one_process_and_a_cluster() -> Result<()> {
    let topology = ClusterTopology { metadata: 1, ..ClusterTopology::default() };
    let (single, cluster) =
        (SingleProcess::start(BINARY).await?, LocalCluster::start(BINARY, &topology).await?);
    let (start_s, mut results) = (recent_start_s(), Vec::new());
    for (writer, reader) in [(single.client(), single.client()), (cluster.ingester()?, cluster.proxy()?)] {
        let fixture = Fixture::load(&writer, reader, start_s).await?;
        results.push(fixture.check_metric_queries().await?);
        fixture.check_searches().await?;
        fixture.check_completion().await?;
    }
    ensure!(results[0] == results[1], "{results:?}");
    ensure!(results[0][0].keys().eq([NO_OWNER, "pay", "shop"]), "{:?}", results[0][0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn data_keeps_its_tags_for_months_after_its_target_info_stops() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).flags(["--retention=400d"]).start().await?;
    let fixture = Fixture::load(&tricord.client(), tricord.client(), recent_start_s()).await?;
    let days_ago = |days: i64| fixture.start_s as i64 * 1000 - days * 86_400_000;

    let target = [("job", "apps"), ("instance", "a"), ("service_name", "web")];
    for days in (0..=70).rev() {
        let up = RemoteSeries::new("up", &target[..2]).with_sample(days_ago(days), 0.0);
        fixture.client.remote_write(&[up]).await?;
    }
    let query = "sum by (tag_team) (up)";
    let teams = fixture.query(PROMQL, query).await?;
    ensure!(teams.keys().eq([NO_OWNER]), "{teams:?}");

    // The query above has cached that the target never had a service.
    let info = RemoteSeries::new("target_info", &target).with_sample(days_ago(70), 1.0);
    fixture.client.remote_write(&[info]).await?;
    eventually(START_TIMEOUT, || async {
        let teams = fixture.query(PROMQL, query).await?;
        ensure!(teams.keys().eq(["shop"]), "{teams:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_labels_and_other_tenants_are_unaffected() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let fixture = Fixture::load(&tricord.client(), tricord.client(), recent_start_s()).await?;
    let stored = fixture.query(PROMQL, r#"team:requests{tag_team="stored"}"#).await?;
    ensure!(stored.keys().eq(["stored"]), "{stored:?}");

    let upload = fixture.client.request("PUT", "/api/v1/tags/tiers", "service,tier\nCart,1\nweb,2\n").await?;
    let warnings = upload.success()?.json()?["warnings"].to_string();
    ensure!(warnings.contains("matches 1 of 2 keys") && warnings.contains("Cart"), "{warnings}");

    check_outage(&fixture).await?;
    check_pause(&fixture).await?;
    check_ambiguous_key(&fixture).await?;

    let other = Fixture { client: tricord.client().with_tenant("other"), start_s: fixture.start_s };
    let series = RemoteSeries::new("requests_total", &[("job", "cart"), ("instance", "cart-1")]);
    other.client.remote_write(&[series.with_sample((other.start_s * 1000) as i64, 1.0)]).await?;
    let teams = other.query(PROMQL, "sum by (tag_team) (requests_total)").await?;
    ensure!(teams.keys().eq([NO_OWNER]), "{teams:?}");
    ensure!(!other.get("/api/v1/labels", &[]).await?.to_string().contains("tag_team"));

    let both = tricord.client().with_tenant("default|other");
    for (client, path, parameter) in [
        (&both, "/api/v1/query", ("query", r#"requests_total{tag_team!="shop"}"#)),
        (&fixture.client, "/tempo/api/search", ("q", "{} | select(resource.tag_team)")),
    ] {
        let response = client.get(path, &[parameter]).await?;
        ensure!(response.status == 400 && response.text().contains("tag_team"), "{}", response.text());
    }
    Ok(())
}
