//! Agent policies with real OpAMP clients and Jaeger's remote sampler.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use futures::{SinkExt, StreamExt};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tokio_tungstenite::tungstenite::Message;
use tricord_model::protobuf::{self, put};
use tricord_testkit::{
    ClusterTopology, LocalCluster, SingleProcess, SpanKind, TestClient, TestSpan, eventually, gzip, now_ns,
};

use super::fixture::{BINARY, TIMEOUT, call_grpc};
use crate::client_scripts::{node_script, python_script};
use crate::faults::run_tricord;
use crate::traces::span_metrics::SHORT_INTERVAL_FLAG;

const AGENTS: &str = "/api/v1/agents";
const POLICY: &str = "/api/v1/agents/policies/checkout";
const PROTOBUF: (&str, &str) = ("Content-Type", "application/x-protobuf");

/// A script that prints its state as a line of JSON for each line of input.
struct RunningClient(Mutex<Child>);

impl RunningClient {
    fn start(script: std::process::Command, args: &[&str]) -> Result<Self> {
        let mut command = Command::from(script);
        command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        Ok(Self(Mutex::new(command.spawn()?)))
    }

    async fn wait_until<T: DeserializeOwned>(&self, condition: impl Fn(&T) -> bool) -> Result<T> {
        eventually(TIMEOUT, || async {
            let (mut child, mut line) = (self.0.lock().await, String::new());
            child.stdin.as_mut().context("no stdin")?.write_all(b"\n").await?;
            BufReader::new(child.stdout.as_mut().context("no stdout")?).read_line(&mut line).await?;
            let state: T = serde_json::from_str(&line)?;
            ensure!(condition(&state), "unexpected state: {line}");
            Ok(state)
        })
        .await
    }
}

async fn put_policy(client: &TestClient, path: &str, policy: &Value) -> Result<()> {
    client.request("PUT", path, policy.to_string()).await?.success().map(drop)
}

/// Waits until a field of the policy has a value, and returns the policy.
async fn wait_for_policy(client: &TestClient, pointer: &str, expected: Value) -> Result<Value> {
    eventually(TIMEOUT, || async {
        let policy = client.get_json(POLICY, &[]).await?["data"].take();
        ensure!(policy.pointer(pointer) == Some(&expected), "{pointer} is not {expected}: {policy}");
        Ok(policy)
    })
    .await
}

fn level_policy(level: &str, percent: u32) -> Value {
    json!({
        "selector": {"service": "checkout", "environment": "prod", "min_version": "1.4"},
        "config": {"content_type": "application/json", "body": json!({"level": level}).to_string()},
        "rollout": {"percent": percent},
    })
}

/// The levels that each instance has been offered, in order.
type OfferHistory = BTreeMap<String, Vec<String>>;

fn instances_at(history: &OfferHistory, level: &str) -> BTreeSet<String> {
    let matching = history.iter().filter(|(_, levels)| levels.last().is_some_and(|last| last == level));
    matching.map(|(instance, _)| instance.clone()).collect()
}

/// Returns the instances for which a proxy serves the sampling rate 0.5.
async fn sampled_instances(proxy: &TestClient) -> Result<BTreeSet<String>> {
    let mut instances = BTreeSet::new();
    for instance in (0..100).map(|number| format!("pod-{number}")) {
        let path = format!("/sampling?service=checkout&environment=prod&version=1.30&instance={instance}");
        if proxy.get_json(&path, &[]).await?["probabilisticSampling"]["samplingRate"] == 0.5 {
            instances.insert(instance);
        }
    }
    Ok(instances)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python clients"]
async fn rollout_reaches_the_same_agents_through_any_proxy_and_halts_on_failure() -> Result<()> {
    let topology = ClusterTopology { metadata: 1, proxies: 2, shards: 4, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (first, second) = (cluster.proxy()?, TestClient::new(&cluster.member("proxy-2")?.http));
    let stable = level_policy("info", 100);
    eventually(TIMEOUT, || put_policy(&first, POLICY, &stable)).await?;
    let urls = [first.url("/v1/opamp"), second.url("/v1/opamp")];
    let agents =
        RunningClient::start(python_script("venv", "opamp_agents.py")?, &["100", &urls[0], &urls[1]])?;
    wait_for_policy(&second, "/agents/applied", json!(100)).await?;

    let mut canary = level_policy("debug", 10);
    canary["sampling"] = json!({"rate": 0.5});
    put_policy(&second, POLICY, &canary).await?;
    let members = sampled_instances(&second).await?;
    assert!((4..=17).contains(&members.len()), "{members:?}");
    agents.wait_until(|history: &OfferHistory| instances_at(history, "debug") == members).await?;
    wait_for_policy(&first, "/agents/applied", json!(members.len())).await?;
    assert_eq!(sampled_instances(&first).await?, members);

    put_policy(&first, POLICY, &level_policy("invalid", 10)).await?;
    let halted = wait_for_policy(&second, "/state", json!("halted")).await?;
    assert!(halted["halt"]["reason"].to_string().contains("unknown level"), "{halted}");
    let history =
        agents.wait_until(|history: &OfferHistory| instances_at(history, "info").len() == 100).await?;
    for (instance, levels) in &history {
        // The halt may come before a member's next poll.
        let allowed = ["info debug invalid info", "info debug info"];
        let allowed = if members.contains(instance) { &allowed[..] } else { &["info"][..] };
        assert!(allowed.contains(&levels.join(" ").as_str()), "{instance}: {levels:?}");
    }
    assert_eq!(first.post_form(&format!("{POLICY}/rollout"), &[("percent", "50")]).await?.status, 400);

    // After a restart, the halt remains, and the agents report again without getting a new configuration.
    cluster.kill_all().await?;
    cluster.restart_all().await?;
    assert_eq!(wait_for_policy(&first, "/agents/matched", json!(100)).await?["state"], "halted");
    agents.wait_until(|current: &OfferHistory| *current == history).await?;
    assert_eq!(eventually(TIMEOUT, || second.get_json(AGENTS, &[])).await?["data"]["total"], 100);
    let other_tenant = second.with_tenant("other");
    assert_eq!(eventually(TIMEOUT, || other_tenant.get_json(AGENTS, &[])).await?["data"]["total"], 0);
    Ok(())
}

/// Only the root span records the rate. Entities apply it to the whole trace, and the other counts have a warning.
#[tokio::test(flavor = "multi_thread")]
async fn requests_under_a_sampling_policy_are_weighted_or_marked() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--shards=1", SHORT_INTERVAL_FLAG]).start().await?;
    let client = server.client();

    // Past causes affect only the queries that read their time.
    let past_s = now_ns() / 1_000_000_000 - 3 * 86_400;
    for cause in ["root_sampled", "outage_intervals"] {
        client.import(&format!("traces_spanmetrics_{cause}_total{{slot=\"0\"}} 1 {past_s}000\n")).await?;
    }
    client.import(&format!("pinpoint_transactions_total{{type=\"sampled_new\"}} 1 {past_s}000\n")).await?;
    for (query, has_warnings) in [
        ("rate(traces_spanmetrics_calls_total[4d])", true),
        ("traces_spanmetrics_calls_total", false),
        (r#"rate({__name__=~"traces_.*calls_total"}[4d])"#, true),
        (r#"rate({service="web"}[4d])"#, true),
        (r#"{service="web"}"#, false),
        (r#"rate(up{metric="traces_spanmetrics_calls_total"}[4d])"#, false),
    ] {
        eventually(TIMEOUT, || async {
            let text = client.get("/api/v1/query", &[("query", query)]).await?.success()?.text();
            let found = ["only in root spans", "shard was unavailable"].map(|warning| text.contains(warning));
            ensure!(found == [has_warnings; 2] && !text.contains("Pinpoint"), "{query}: {text}");
            Ok(())
        })
        .await?;
    }

    if cfg!(feature = "sql") {
        for (query, has_warnings) in [
            ("SELECT count(*) FROM samples WHERE name = $name", true),
            ("SELECT count(*) FROM samples WHERE name = $name AND time > now() - INTERVAL '1 hour'", false),
            ("SELECT count(*) AS spans FROM samples WHERE name = 'up' AND job <> $name", false),
        ] {
            let parameters = [("query", query), ("param_name", "traces_service_graph_request_total")];
            eventually(TIMEOUT, || async {
                let text = client.get("/api/v1/sql", &parameters).await?.success()?.text();
                let found =
                    ["only in root spans", "shard was unavailable"].map(|warning| text.contains(warning));
                ensure!(found == [has_warnings; 2], "{query}: {text}");
                Ok(())
            })
            .await?;
        }
    }

    let start_ns = now_ns() - 5_000_000_000;
    let span = |trace: u64, id: u64| {
        TestSpan::new(trace, id, "GET /", start_ns, start_ns + 1_000_000).with_kind(SpanKind::Server)
    };
    for (trace, prefix) in [(1, "sampler"), (2, "jaeger.sampler")] {
        let sampler = json!([
            {"key": format!("{prefix}.type"), "value": {"stringValue": "probabilistic"}},
            {"key": format!("{prefix}.param"), "value": {"doubleValue": 0.25}},
        ]);
        client
            .export_spans(&[("service.name", "web")], &[span(trace, 1).with_field("attributes", sampler)])
            .await?;
        client.export_spans(&[("service.name", "pay")], &[span(trace, 2).with_parent(1_u64)]).await?;
    }

    let list = client.get_json("/api/v1/entities", &[("kind", "service")]).await?;
    let entities = list["data"]["entities"].as_array().context("no entities")?;
    ensure!(entities.len() == 2 && entities.iter().all(|entity| entity["requests"] == 8.0), "{list}");

    eventually(TIMEOUT, || ensure_counts_warn(&client, "only in root spans")).await?;
    put_policy(&client, POLICY, &json!({"sampling": {"rate": 0.25}})).await?;
    eventually(TIMEOUT, || ensure_counts_warn(&client, "agent policy samples traces")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_over_span_metrics_fires_with_a_warning() -> Result<()> {
    const GROUP: &str = "
name: spans
interval: 1s
rules:
  - {alert: NoCalls, expr: absent(traces_spanmetrics_calls_total)}
  - {alert: NoJobs, expr: absent(jobs_total)}
";
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    client.import("traces_spanmetrics_root_sampled_total 1\n").await?;
    let yaml = ("Content-Type", "application/yaml");
    client.post("/prometheus/config/v1/rules/team", &[yaml], GROUP).await?.success()?;

    eventually(TIMEOUT, || async {
        let listing = client.get_json("/api/v1/rules", &[("rule_group[]", "spans")]).await?;
        for (index, has_warning) in [true, false].into_iter().enumerate() {
            let rule = &listing["data"]["groups"][0]["rules"][index];
            ensure!(rule["health"] == "ok" && rule["state"] == "firing", "{listing}");
            ensure!(rule["warnings"].to_string().contains("only in root spans") == has_warning, "{rule}");
        }
        Ok(())
    })
    .await
}

async fn ensure_counts_warn(client: &TestClient, warning: &str) -> Result<()> {
    for (path, query) in [
        ("/api/v1/services", ("window", "15m")),
        ("/api/v1/query", ("query", "traces_spanmetrics_calls_total")),
        ("/tempo/api/metrics/query", ("q", "{} | count_over_time()")),
    ] {
        eventually(TIMEOUT, || async {
            let text = client.get(path, &[query]).await?.success()?.text();
            ensure!(text.contains(warning), "{path}: {text}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// The submessages of a gRPC sampling strategy.
#[derive(Clone, PartialEq, prost::Message)]
struct EncodedStrategy {
    #[prost(bytes = "vec", tag = "2")]
    probability: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    operations: Vec<u8>,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Node.js clients"]
async fn jaeger_client_follows_sampling_policies() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let sampler = RunningClient::start(node_script("jaeger_sampler.js")?, &[server.http()])?;
    let is_quarter = |count: &Value| count.as_u64().is_some_and(|count| (400..600).contains(&count));
    sampler.wait_until(|kept: &Value| kept["browse"] == 2000).await?;
    put_policy(&client, "/api/v1/agents/policies/all", &json!({"sampling": {"rate": 0.25}})).await?;
    sampler.wait_until(|kept: &Value| is_quarter(&kept["browse"])).await?;

    let file = server.dir().join("policy.yaml");
    // Windows PowerShell saves files in UTF-16.
    let yaml =
        "\u{feff}priority: 1\nselector: {service: checkout}\nsampling: {rate: 0.25, operations: {pay: 1}}";
    std::fs::write(&file, yaml.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>())?;
    run_tricord(&["agents", "set", "checkout", &file.to_string_lossy(), "--url", server.http()]).await?;
    sampler.wait_until(|kept: &Value| is_quarter(&kept["browse"]) && kept["pay"] == 2000).await?;

    // Each proxy polls the policies, so the next one behind a balancer may not have the change yet.
    let expected = json!({"strategyType": "PROBABILISTIC", "probabilisticSampling": {"samplingRate": 0.25}});
    let strategies = eventually(TIMEOUT, || async {
        let strategy = client.get_json("/api/sampling?service=cart", &[]).await?;
        ensure!(strategy == expected, "{strategy}");

        let method = "/jaeger.api_v2.SamplingManager/GetSamplingStrategy";
        let strategies: Vec<EncodedStrategy> =
            call_grpc(server.http(), method, &[], vec!["checkout".to_owned()]).await?;
        ensure!(!strategies[0].operations.is_empty(), "the strategy has no operations");
        Ok(strategies)
    })
    .await?;
    assert_eq!(f64::from_bits(protobuf::number(&strategies[0].probability, 1)), 0.25);
    assert_eq!(protobuf::text(protobuf::bytes(&strategies[0].operations, 3), 1), "pay");

    let output = run_tricord(&["agents", "rollback", "checkout", "--url", server.http()]).await?;
    assert!(output.contains("halted"), "{output}");
    sampler.wait_until(|kept: &Value| is_quarter(&kept["pay"])).await?;
    let changes = client.get_json("/api/v1/changes?kind=agent_policy", &[]).await?.to_string();
    assert!(changes.contains("agent policy checkout, revision 1: rolled back"), "{changes}");
    run_tricord(&["agents", "delete", "all", "--url", server.http()]).await?;
    sampler.wait_until(|kept: &Value| kept["browse"] == 2000).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn resumed_restore_keeps_policies_halts_and_tokens() -> Result<()> {
    async fn run(server: &SingleProcess, args: &[&str]) -> Result<String> {
        run_tricord(&[args, &["--metadata", server.rpc()][..]].concat()).await
    }
    let source = SingleProcess::builder(BINARY).flags(["--shards=2"]).start().await?;
    let target = SingleProcess::builder(BINARY).flags(["--shards=2"]).start().await?;
    for level in ["info", "debug"] {
        let body = json!({"config": {"body": level}});
        put_policy(&source.client(), POLICY, &body).await?;
        run_offer(&source.client(), level).await?;
    }
    run_tricord(&["agents", "rollback", "checkout", "--url", source.http()]).await?;
    for name in ["first", "second"] {
        run(&source, &["tenant", "token", name, "--tenants=shop", "--rights=write"]).await?;
    }
    let backup = source.dir().join("backup").display().to_string();
    run(&source, &["cluster", "backup", "--into", &backup]).await?;

    // A conflict with the second token interrupts the restore after the first.
    let conflict = ["tenant", "token", "second", "--tenants=shop", "--origins=http://localhost"];
    eventually(TIMEOUT, || run(&target, &conflict)).await?;
    let restore = ["cluster", "restore", "--from", backup.as_str()];
    let error = run(&target, &restore).await.unwrap_err().to_string();
    assert!(error.contains("second is a browser token"), "{error}");
    run(&target, &["tenant", "revoke", "second"]).await?;
    run(&target, &restore).await?;

    assert_eq!(wait_for_policy(&target.client(), "/state", json!("halted")).await?["previous_revision"], 1);
    let tokens = run(&target, &["tenant", "tokens"]).await?;
    assert!(tokens.contains("first") && tokens.contains("second"), "{tokens}");
    Ok(())
}

/// Encodes a message of an agent that accepts configurations. The first message has an empty description.
fn agent_message(sequence: u64) -> Vec<u8> {
    let mut message = Vec::new();
    put::bytes(1, &[7; 16], &mut message);
    put::varint(2, sequence, &mut message);
    put::varint(4, 3, &mut message);
    if sequence == 0 {
        put::bytes(3, &[], &mut message);
    }
    message
}

fn offered_body(response: &[u8]) -> &[u8] {
    [3, 1, 1, 2, 1].into_iter().fold(response, protobuf::bytes)
}

/// Sends the full state of an agent that reports its health but no status, and returns the offered body.
async fn report_health(client: &TestClient, is_healthy: bool) -> Result<Vec<u8>> {
    let mut health = Vec::new();
    put::varint(1, u64::from(is_healthy), &mut health);
    let mut message = agent_message(0);
    put::bytes(5, &health, &mut message);

    let response = client.post("/v1/opamp", &[PROTOBUF], message).await?.success()?;
    Ok(offered_body(&response.body).to_vec())
}

/// Polls until the agent is offered `body`, and then reports good health with it.
async fn run_offer(client: &TestClient, body: &str) -> Result<()> {
    eventually(TIMEOUT, || async {
        ensure!(report_health(client, true).await? == body.as_bytes(), "{body} is not offered");
        Ok(())
    })
    .await?;
    report_health(client, true).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_loop_across_a_restart_restores_the_revision_that_worked() -> Result<()> {
    let mut server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    put_policy(&client, POLICY, &json!({"config": {"body": "working"}})).await?;
    run_offer(&client, "working").await?;
    put_policy(&client, POLICY, &json!({"config": {"body": "crashing"}})).await?;
    run_offer(&client, "crashing").await?;
    for is_healthy in [false, true, false, true] {
        report_health(&client, is_healthy).await?;
    }

    server.kill().await?;
    server.restart().await?;
    let client = server.client();
    eventually(TIMEOUT, || report_health(&client, false)).await?;
    report_health(&client, true).await?;

    assert_eq!(wait_for_policy(&client, "/state", json!("halted")).await?["previous_revision"], 1);
    run_offer(&client, "working").await
}

#[tokio::test(flavor = "multi_thread")]
async fn silence_after_a_restart_halts_the_rollout_without_a_request() -> Result<()> {
    let mut server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let policy = json!({"config": {"body": "fatal"}, "rollout": {"silence_timeout": "3s"}});
    put_policy(&client, POLICY, &policy).await?;
    eventually(TIMEOUT, || async {
        ensure!(report_health(&client, true).await? == b"fatal", "the revision is not offered");
        Ok(())
    })
    .await?;

    server.kill().await?;
    server.restart().await?;
    let client = server.client();
    eventually(TIMEOUT, || async {
        ensure!(client.metric_value("tricord_proxy_agent_rollout_halts_total").await? > 0.0, "not halted");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn websocket_pushes_a_policy_and_silence_halts_it() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let stream = tokio::net::TcpStream::connect(server.http()).await?;
    let (mut socket, _) =
        tokio_tungstenite::client_async(format!("ws://{}/v1/opamp", server.http()), stream).await?;
    socket.send(Message::binary([vec![0], agent_message(0)].concat())).await?;
    for expected in ["", "pushed"] {
        let response = loop {
            if let Message::Binary(data) =
                tokio::time::timeout(TIMEOUT, socket.next()).await?.context("closed")??
            {
                break data;
            }
        };
        assert_eq!((response[0], offered_body(&response[1..])), (0, expected.as_bytes()));
        if expected.is_empty() {
            let policy = json!({"config": {"body": "pushed"}, "rollout": {"silence_timeout": "1s"}});
            put_policy(&client, POLICY, &policy).await?;
        }
    }
    drop(socket);
    let halted = wait_for_policy(&client, "/state", json!("halted")).await?;
    assert!(halted["halt"]["reason"].to_string().contains("silent"), "{halted}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn polling_requests_missing_state_and_rejects_bad_messages() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let post_gzip = async |message: Vec<u8>| {
        client.post("/v1/opamp", &[PROTOBUF, ("Content-Encoding", "gzip")], gzip(&message).unwrap()).await
    };
    for (sequence, flags) in [(9, 1), (0, 0), (1, 0), (3, 1), (4, 0)] {
        let response = post_gzip(agent_message(sequence)).await?.success()?;
        assert_eq!(protobuf::number(&response.body, 6), flags, "sequence {sequence}");
    }
    for (message, expected) in
        [(vec![], "instance_uid"), (vec![0xff], "invalid OpAMP"), (vec![0; 1 << 20], "decompresses")]
    {
        let response = post_gzip(message).await?;
        let error = protobuf::text(protobuf::bytes(&response.body, 2), 2);
        assert!(response.status == 400 && error.contains(expected), "{}: {error}", response.status);
    }
    let listed = run_tricord(&["agents", "--status", "healthy", "--url", server.http()]).await?;
    assert!(listed.contains(&"07".repeat(16)), "{listed}");
    Ok(())
}
