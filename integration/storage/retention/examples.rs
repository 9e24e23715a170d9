//! Tests what the examples of the manual's processing and retention pages must not remove.
//!
//! `storage::expiry` covers `--retention`, `--retention-size` and `confirm-expiry`, and `cold::directory` covers
//! `--cold-storage`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};
use tricord_model::time_units::{DAY_MS, HOUR_MS, MINUTE_MS};
use tricord_runtime::now_ms;
use tricord_testkit::{
    RemoteSeries, SingleProcess, TestClient, TestProfile, TestSpan, TestStream, eventually, items,
};

use crate::BINARY;
use crate::server::manual::{code_blocks, run_script};

const TIMEOUT: Duration = Duration::from_secs(60);
const PROCESSING: &str = "docs/send/processing.md";
const RETENTION: &str = "docs/operate/retention.md";
const REFERENCE: &str = "docs/reference/retention.md";
const DELETE_LOGS: &str = "/loki/api/v1/delete";
const DELETE_SERIES: &str = "/api/v1/admin/tsdb/delete_series";
const DELETE_PROFILES: &str = "/api/v1/admin/profiles/delete";
const RELABEL_RULES: &str = "/api/v1/write_relabel_configs";

/// Failures whose `detected_level` is `debug`.
const FAILURES: [&str; 4] = [
    "Unhandled exception, enable debug logging for details",
    "Failed password for invalid user debug from 192.0.2.9",
    r#"192.0.2.9 - - "GET /search?q=debug HTTP/1.1" 500 12"#,
    r#"{"msg":"invalid settings","settings":{"level":"debug"}}"#,
];

/// Returns the first code block of a page that contains `text`.
fn example(language: &str, page: &str, text: &str) -> Result<String> {
    let block =
        code_blocks(language)?.into_iter().find(|block| block.page == page && block.text.contains(text));
    Ok(block.with_context(|| format!("{page} has no example with {text}"))?.text)
}

/// Returns the first inline code of a page that starts with `prefix`.
fn inline_example(page: &str, prefix: &str) -> Result<String> {
    let markdown = std::fs::read_to_string(std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(page))?;
    let code = markdown.split('`').find(|code| code.starts_with(prefix));
    Ok(code.with_context(|| format!("{page} has no example with {prefix}"))?.to_owned())
}

/// Starts a server with the manual's trace and log retention rules, and its ingestion rules that drop records.
async fn start_server(dir: &std::path::Path) -> Result<SingleProcess> {
    let file: Value = tricord_yaml::from_str(&example("yaml", PROCESSING, "action: drop")?)?;
    let mut rules = file["rules"].as_array().context("the example has no rules")?.clone();
    rules.retain(|rule| rule["action"] == "drop" || rule["action"]["keep"].is_number());

    let mut settings: Value = tricord_yaml::from_str(&example("yaml", RETENTION, "retention_logs")?)?;
    let exemption = inline_example(REFERENCE, "{service_name!=")?;
    let retention_rules = settings["retention_logs"].as_array_mut().context("the example has no rules")?;
    retention_rules.push(json!({"selector": exemption, "period": "3d", "tenant": "bank"}));

    let mut flags = vec!["--shards=1".to_owned(), "--proxy-enable-admin-api".to_owned()];
    let files = [
        ("log-rules", json!({"rules": rules}).to_string()),
        ("config", settings.to_string()),
        ("trace-rules", example("yaml", RETENTION, "--trace-rules")?),
    ];
    for (flag, text) in files {
        let path = dir.join(format!("{flag}.yaml"));
        std::fs::write(&path, text)?;
        flags.push(format!("--{flag}={}", path.display()));
    }
    SingleProcess::builder(BINARY).flags(flags).start().await
}

async fn push(client: &TestClient, labels: &[(&str, &str)], age_days: i64, lines: &[&str]) -> Result<()> {
    let start_ns = (now_ms() - age_days * DAY_MS - 60_000) * 1_000_000;
    client.push_logs(&[TestStream::new(labels).with_lines((start_ns..).zip(lines))]).await
}

/// Returns the lines of a query, oldest first.
async fn read(client: &TestClient, query: &str) -> Result<Vec<String>> {
    let start = ((now_ms() - 400 * DAY_MS) / 1000).to_string();
    let response =
        client.get_json("/loki/api/v1/query_range", &[("query", query), ("start", &start)]).await?;

    let streams = response["data"]["result"].as_array().into_iter().flatten();
    let mut entries: Vec<&Value> =
        streams.filter_map(|stream| stream["values"].as_array()).flatten().collect();
    entries.sort_by_key(|entry| entry[0].as_str());
    Ok(entries.iter().filter_map(|entry| entry[1].as_str()).map(str::to_owned).collect())
}

/// Sends the parameters of a page's `curl` example for a route, with its time range shifted to begin at `start_ms`.
async fn post_example(client: &TestClient, page: &str, path: &str, start_ms: i64) -> Result<()> {
    let words = shlex::split(&example("sh", page, path)?).context("the example has invalid quotes")?;
    let options = words.windows(2).filter(|pair| pair[0] == "-d" || pair[0] == "--data-urlencode");
    let parameters: Vec<(&str, &str)> = options.filter_map(|pair| pair[1].split_once('=')).collect();

    let (_, start) =
        parameters.iter().find(|(name, _)| *name == "start").context("the example has no start")?;
    let shift_ms = start_ms - start.parse::<Timestamp>()?.as_millisecond();

    let mut shifted: Vec<(&str, String)> = Vec::new();
    for (name, value) in parameters {
        let value = match value.parse::<Timestamp>() {
            Ok(time) => Timestamp::from_millisecond(time.as_millisecond() + shift_ms)?.to_string(),
            Err(_) => value.to_owned(),
        };
        shifted.push((name, value));
    }

    let form: Vec<(&str, &str)> = shifted.iter().map(|(name, value)| (*name, value.as_str())).collect();
    client.post_form(path, &form).await?.success().map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn examples_of_the_manual_remove_only_certain_matches() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let server = start_server(dir.path()).await?;
    let client = server.client();

    let shop = server.client().with_tenant("shop");

    check_log_rules(&client, &shop, &server.client().with_tenant("bank")).await?;
    check_log_deletes(&client).await?;
    check_series(&client).await?;
    check_profiles(&client).await?;
    tokio::try_join!(
        check_relabeling(&server),
        check_trace_rules(&client, &shop),
        check_classes(),
        check_downsampling()
    )?;
    Ok(())
}

async fn clean_up(client: &TestClient) -> Result<()> {
    client.flush().await?;
    client.admin("tsdb/clean_tombstones").await
}

async fn check_log_rules(client: &TestClient, shop: &TestClient, bank: &TestClient) -> Result<()> {
    let debug_lines = ["DEBUG cache hit"; 300];
    push(client, &[("service_name", "old")], 5, &[&FAILURES[..], &debug_lines].concat()).await?;
    push(client, &[("service_name", "new")], 0, &debug_lines).await?;

    let requests = ["GET /health", "GET /healthcare"];
    push(client, &[("service_name", "shop")], 0, &requests).await?;
    push(client, &[("service_name", "blog")], 0, &requests).await?;
    for tenant in [client, shop] {
        push(tenant, &[("service_name", "shop"), ("kind", "access")], 9, &["access"]).await?;
        push(tenant, &[("service_name", "shop"), ("kind", "audit")], 8, &["audit"]).await?;
    }

    for service in ["audit", "auditor"] {
        push(bank, &[("service_name", service)], 5, &[service]).await?;
    }

    // The first round reads from memory, and the second the rewritten files.
    for _ in 0..2 {
        assert_eq!(read(client, r#"{service_name="old"}"#).await?, FAILURES);
        assert_eq!(read(client, r#"{service_name="shop"}"#).await?, ["access", "audit", "GET /healthcare"]);
        assert_eq!(read(shop, r#"{service_name="shop"}"#).await?, ["audit"]);
        assert_eq!(read(client, r#"{service_name="blog"}"#).await?, requests);
        assert_eq!(read(bank, r#"{service_name=~".+"}"#).await?, ["audit"]);
        let sampled_count = read(client, r#"{service_name="new"}"#).await?.len();
        ensure!((1..90).contains(&sampled_count), "{sampled_count}");

        clean_up(client).await?;
    }
    Ok(())
}

async fn check_log_deletes(client: &TestClient) -> Result<()> {
    let start_ms = now_ms() - HOUR_MS;
    let kept = [r#"{"status":402,"msg":"card"}"#, r#"{"status":500}"#, r#"{"status":"failed"}"#];
    for (time_ms, line) in [(start_ms - 1, kept[0]), (start_ms, "card")] {
        client.push_line(&[("app", "shop")], time_ms * 1_000_000, line).await?;
    }
    push(client, &[("app", "shop")], 0, &[kept[1], kept[2], r#"{"status":200}"#, "card"]).await?;
    push(client, &[("app", "bank")], 0, &["card"]).await?;
    post_example(client, RETENTION, DELETE_LOGS, start_ms).await?;

    for (query, report) in [
        (r#"{app="shop"} | json | status < 400"#, "left 1 uncertain"),
        (r#"{service_name="old"} | detected_level="debug""#, "left 4 uncertain"),
    ] {
        let response = client.post_form(DELETE_LOGS, &[("query", query), ("start", "0")]).await?.success()?;
        let warning = format!("{:?}", response.headers.get("x-tricord-warning"));
        ensure!(warning.contains(report), "{query}: {warning}");
    }

    // No table defines the tag, so no stream seems to have it.
    let by_tag = [("query", r#"{app="shop", tag_tier!="gold"}"#), ("start", "0")];
    ensure!(client.post_form(DELETE_LOGS, &by_tag).await?.status == 400);

    assert_eq!(read(client, r#"{app="shop"}"#).await?, kept);
    assert_eq!(read(client, r#"{app="bank"}"#).await?, ["card"]);
    assert_eq!(read(client, r#"{service_name="old"}"#).await?, FAILURES);
    Ok(())
}

async fn check_series(client: &TestClient) -> Result<()> {
    let start_ms = now_ms() - HOUR_MS;
    client.import(&format!("up{{job=\"old\"}} 8 {}\n", start_ms - 1)).await?;
    let series = [r#"up{job="old"} 1"#, r#"up{job="older"} 2"#, r#"upstreams{job="old"} 4"#];
    client.import(&series.map(|sample| format!("{sample} {start_ms}\n")).concat()).await?;

    post_example(client, RETENTION, DELETE_SERIES, start_ms).await?;
    for _ in 0..2 {
        assert_eq!(client.value(r#"sum(last_over_time({job=~"old.*"}[2h]))"#, None).await?, 14.0);
        clean_up(client).await?;
    }
    Ok(())
}

async fn check_profiles(client: &TestClient) -> Result<()> {
    let time_ms = now_ms() - HOUR_MS;
    let services = ["shop", "shopping"];
    for service in services {
        let profile = TestProfile::cpu(time_ms).with_stacks(&format!("in_{service}_main 10"));
        client.push_profile(&[("service_name", service)], &profile).await?;
    }

    let parameter = inline_example(RETENTION, "match[]={")?;
    let (name, selector) = parameter.split_once('=').context("the example has no value")?;
    let lines = read(client, selector).await?;
    ensure!(!lines.is_empty(), "no logs match {selector}");
    client.post_form(DELETE_PROFILES, &[(name, selector)]).await?.success()?;

    let (query, start) = (format!("{}{{}}", TestProfile::CPU), (time_ms / 1000 - 60).to_string());
    let parameters = [("query", query.as_str()), ("start", start.as_str())];
    for _ in 0..2 {
        let graph = client.get("/api/v1/profiles/flamegraph", &parameters).await?.success()?.text();
        assert_eq!(services.map(|service| graph.contains(&format!("in_{service}_main"))), [false, true]);
        assert_eq!(read(client, selector).await?, lines);

        clean_up(client).await?;
    }
    Ok(())
}

/// Writes four series for the relabeling example. Returns the time of their samples, which is also their value.
async fn write_series(client: &TestClient) -> Result<i64> {
    let time_ms = now_ms() - 1000;
    let labels = r#"{build="1",pod="a",pod_template_hash="x"}"#;
    let names = ["go_threads", "mongo_up", "http_requests_total", "http_requests_total_bytes"];
    client.import(&names.map(|name| format!("{name}{labels} {time_ms} {time_ms}\n")).concat()).await?;
    Ok(time_ms)
}

/// Checks how many series of one [`write_series`] call have the labels `pod`, `pod_template_hash` and `build`.
async fn check_labels(client: &TestClient, time_ms: i64, expected: [f64; 3]) -> Result<()> {
    for (label, expected) in ["pod", "pod_template_hash", "build"].into_iter().zip(expected) {
        let query = format!(r#"count({{{label}!=""}} == {time_ms}) or vector(0)"#);
        let count = client.value(&query, Some(time_ms as f64 / 1000.0)).await?;
        ensure!(count == expected, "{count} series have {label}, expected {expected}");
    }
    Ok(())
}

async fn check_relabeling(server: &SingleProcess) -> Result<()> {
    const UNCHANGED: [f64; 3] = [4.0; 3];
    const RELABELED: [f64; 3] = [3.0, 0.0, 2.0];
    let (client, shop) = (server.client(), server.client().with_tenant("shop"));
    let wait_for_labels = async |expected: [f64; 3]| {
        eventually(TIMEOUT, || async {
            let time_ms = write_series(&client).await?;
            check_labels(&client, time_ms, expected).await?;
            Ok(time_ms)
        })
        .await
    };
    let script = example("sh", PROCESSING, "cat > relabel.yaml")?;
    let (dry_run, set) = script.split_once("--dry-run").context("the example has no dry run")?;

    let original_ms = write_series(&client).await?;
    let original_rules = client.get_json(RELABEL_RULES, &[]).await?;
    let report = run_script(server, &format!("{dry_run}--dry-run")).await?;
    ensure!(report.contains("1 dropped, 3 changed"), "{report}");
    assert_eq!(client.get_json(RELABEL_RULES, &[]).await?, original_rules);
    check_labels(&client, write_series(&client).await?, UNCHANGED).await?;

    run_script(server, &format!("{set}tricord relabel set relabel.yaml --tenant shop")).await?;
    let relabeled_ms = wait_for_labels(RELABELED).await?;

    let shop_rules = shop.get_json(RELABEL_RULES, &[]).await?;
    run_script(server, &example("sh", PROCESSING, "relabel delete")?).await?;
    wait_for_labels(UNCHANGED).await?;
    assert_eq!(shop.get_json(RELABEL_RULES, &[]).await?, shop_rules);

    // None of the commands changed stored series.
    check_labels(&client, original_ms, UNCHANGED).await?;
    check_labels(&client, relabeled_ms, RELABELED).await
}

async fn check_trace_rules(admin: &TestClient, shop: &TestClient) -> Result<()> {
    const SECOND_NS: u64 = 1_000_000_000;
    let to_ns = |time_ms: i64| time_ms.unsigned_abs() * 1_000_000;
    let midnight_ms = (now_ms() / DAY_MS - 4) * DAY_MS;
    let old_ms = midnight_ms - 10 * MINUTE_MS;
    let (midnight_ns, old_ns) = (to_ns(midnight_ms), to_ns(old_ms));
    let recent_ns = to_ns(now_ms() - 60_000);

    // The old traces are in the last minute of the pin.
    post_example(shop, REFERENCE, "/api/v1/traces/pin", old_ms - 89 * MINUTE_MS).await?;

    // Each trace ID has the kind of the trace, and a number.
    let id = |kind: u64, number: u64| format!("{kind:016x}{number:016x}");
    let (failed, slow, recent) = (1, 2, 3);
    let mut spans = Vec::new();
    for number in 1..=20 {
        let span = |kind: u64, span_id: u64, start_ns: u64, duration_ns: u64| {
            TestSpan::new(id(kind, number).as_str(), span_id, "find", start_ns, start_ns + duration_ns)
        };
        spans.extend([
            span(failed, 1, old_ns, 1000),
            span(failed, 2, midnight_ns + 5400 * SECOND_NS, 1000).with_parent(1).with_error(true),
            span(slow, 1, old_ns, 2 * SECOND_NS),
            span(recent, 1, recent_ns, 1000),
        ]);
    }
    shop.export_spans(&[("service.name", "search")], &spans).await?;

    // The tenant, the service, and how many of its 400 ordinary traces stay: 20% for `search`, 5% for `rest`, and all
    // that are pinned.
    let ordinary = [
        (shop, "search", 50..=110),
        (shop, "cart", 5..=40),
        (admin, "search", 5..=40),
        (shop, "checkout", 400..=400),
    ];
    for (kind, (tenant, service, _)) in (4..).zip(&ordinary) {
        let span = |number: u64| TestSpan::new(id(kind, number), 1, "list", old_ns, old_ns + 1000);
        let spans: Vec<TestSpan> = (1..=400).map(span).collect();
        tenant.export_spans(&[("service.name", *service)], &spans).await?;
    }
    admin.flush().await?;

    let (start, end) = ((old_ms / 1000 - 60).to_string(), (old_ms / 1000 + 60).to_string());
    for (tenant, service, expected) in &ordinary {
        let query = format!(r#"{{resource.service.name = "{service}" && name = "list"}}"#);
        let parameters = [("q", query.as_str()), ("start", &start), ("end", &end), ("limit", "400")];
        eventually(TIMEOUT, || async {
            let count = items(&tenant.get_json("/tempo/api/search", &parameters).await?["traces"]).len();
            ensure!(expected.contains(&count), "{count} traces of {service}, expected {expected:?}");
            Ok(())
        })
        .await?;
    }

    let count_spans = |kind: u64| async move {
        let mut count = 0;
        for number in 1..=20 {
            let response = shop.get(&format!("/jaeger/api/traces/{}", id(kind, number)), &[]).await?;
            if response.status != 404 {
                count += items(&response.success()?.json()?["data"][0]["spans"]).len();
            }
        }
        anyhow::Ok(count)
    };
    for (kind, expected) in [(failed, 40), (slow, 20), (recent, 20)] {
        assert_eq!(count_spans(kind).await?, expected, "kind {kind}");
    }
    Ok(())
}

/// Writes a settings file, and starts a server with it.
async fn start_with_settings(path: &std::path::Path, settings: &str) -> Result<SingleProcess> {
    std::fs::write(path, settings)?;
    let flags = [format!("--config={}", path.display()), "--proxy-enable-admin-api".to_owned()];
    SingleProcess::builder(BINARY).flags(flags).start().await
}

async fn check_classes() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let settings = example("yaml", RETENTION, "retention_classes")?;
    let server = start_with_settings(&dir.path().join("config.yaml"), &settings).await?;

    let ages_days = [("default", 29), ("shop", 2), ("audit", 399)];
    for (tenant, age_days) in ages_days {
        push(&server.client().with_tenant(tenant), &[("app", "shop")], age_days, &[tenant]).await?;
    }

    clean_up(&server.client()).await?;
    for (tenant, _) in ages_days {
        assert_eq!(read(&server.client().with_tenant(tenant), r#"{app="shop"}"#).await?, [tenant]);
    }
    Ok(())
}

async fn check_downsampling() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("config.yaml");
    let mut server = start_with_settings(&path, "retention: 400d").await?;

    // The samples cover ten minutes. Each interval keeps its first and last sample, and both sides of each change.
    let mut values = [1.0_f64; 40];
    (values[5], values[9]) = (9.0, 0.0);
    let all: Vec<usize> = (0..values.len()).collect();
    let (per_5m, per_10m) = (vec![0, 4, 5, 6, 8, 9, 10, 19, 20, 39], vec![0, 4, 5, 6, 8, 9, 10, 39]);

    // The tenant, a label, the age in days, and the indexes of the samples that stay.
    let cases = [
        ("shop", ("job", "node"), 29, &all),
        ("shop", ("job", "node"), 40, &per_5m),
        ("shop", ("job", "node"), 179, &per_5m),
        ("shop", ("job", "node"), 181, &per_10m),
        ("shop", ("job", "nodes"), 200, &per_5m),
        ("shop", ("app", "node"), 202, &all),
        ("blog", ("job", "node"), 200, &all),
    ];
    let today_ms = now_ms() / DAY_MS * DAY_MS;
    let time_ms = |age_days: i64, index: usize| today_ms - age_days * DAY_MS + 500 + index as i64 * 15_000;
    for (tenant, label, age_days, _) in cases {
        let mut series = RemoteSeries::new("load", &[label]);
        for (index, value) in values.into_iter().enumerate() {
            series = series.with_sample(time_ms(age_days, index), value);
        }
        server.client().with_tenant(tenant).remote_write(&[series]).await?;
    }

    std::fs::write(&path, example("yaml", RETENTION, "downsampling:")?)?;
    server.terminate().await?;
    server.restart().await?;
    clean_up(&server.client()).await?;

    for (tenant, label, age_days, kept) in cases {
        let client = server.client().with_tenant(tenant);
        let time_s = (today_ms - age_days * DAY_MS) / 1000 + 600;
        let data =
            client.api("/api/v1/query", &[("query", "load[1h]"), ("time", &time_s.to_string())]).await?;

        let sample =
            |index: &usize| json!([time_ms(age_days, *index) as f64 / 1000.0, values[*index].to_string()]);
        let expected: Vec<Value> = kept.iter().map(sample).collect();
        assert_eq!(items(&data["result"][0]["values"]), expected, "{tenant}, {label:?}, {age_days} days");

        let sum = client.value("sum_over_time(load[1h])", Some(time_s as f64)).await?;
        assert_eq!(sum, values.iter().sum::<f64>(), "{tenant}, {label:?}, {age_days} days");
    }
    Ok(())
}
