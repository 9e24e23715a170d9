//! Tests of the Pinpoint protocol with constructed messages. `node_agent` runs a real agent.

mod expiry;
mod node_agent;

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use tricord_model::{agent_ids, protobuf};
use tricord_runtime::now_ms;
use tricord_testkit::pinpoint::{self, HEADERS, TRANSACTION};
use tricord_testkit::{RawMessage, SingleProcess, eventually};

use super::fixture::{
    TIMEOUT, TraceSpan, call_grpc, fetch_trace, free_address, span_named, start_server, tree_lines,
    wait_for_value,
};

const SEND_SPAN: &str = "/v1.Span/SendSpan";
const SEND_BATCH: &str = "/v1.Span/SendSpanBatch";
const PING: &str = "/v1.Agent/PingSession";

async fn start_collector() -> Result<(SingleProcess, String)> {
    let address = free_address()?;
    Ok((start_server(&["--shards=1", &format!("--pinpoint-listen={address}")]).await?, address))
}

/// Sends a stream and returns the number of response messages.
async fn send_stream(address: &str, path: &str, messages: Vec<RawMessage>) -> Result<usize> {
    Ok(call_grpc::<_, ()>(address, path, &HEADERS, messages).await?.len())
}

/// Makes a call that returns a `PResult`, and retries as agents do.
async fn send_request(address: &str, path: &str, message: RawMessage) -> Result<()> {
    let results =
        eventually(TIMEOUT, || call_grpc::<_, bool>(address, path, &HEADERS, vec![message.clone()])).await?;
    ensure!(results == [true], "{path} did not report success");
    Ok(())
}

async fn send_metadata(address: &str) -> Result<()> {
    for (path, message) in pinpoint::metadata() {
        send_request(address, path, message).await?;
    }
    Ok(())
}

fn check_span(span: &TraceSpan, kind: SpanKind, attributes: &[(&str, &str)]) {
    assert_eq!(span.json["kind"], kind.as_str_name(), "{span:#?}");
    for (key, value) in attributes {
        assert_eq!(span.attributes.get(*key).map(String::as_str), Some(*value), "{key} in {span:#?}");
    }
}

fn check_exception(span: &TraceSpan, class: &str) {
    assert_eq!(span.json["status"]["code"], StatusCode::Error.as_str_name(), "{span:#?}");
    assert_eq!(span.json["events"][0]["attributes"][0]["value"]["stringValue"], class, "{span:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_form_one_tree_with_names_from_before_a_restart() -> Result<()> {
    let (mut server, address) = start_collector().await?;
    send_metadata(&address).await?;
    server.client().flush().await?;
    server.kill().await?;
    server.restart().await?;

    let start_ms = now_ms() - 1000;
    let mut messages = pinpoint::span_messages(start_ms);
    messages.insert(1, RawMessage(vec![0xff]));
    let batch = vec![pinpoint::span_batch(messages)];
    let partial_success = call_grpc::<_, Vec<u8>>(&address, SEND_BATCH, &HEADERS, batch).await?;
    assert_eq!(protobuf::number(&partial_success[0], 1), 1, "rejected spans");

    let spans = fetch_trace(&server.client(), TRANSACTION, &[]).await?;
    let expected = [
        "shop: /orders/{id}",
        "  shop: Orders.place",
        "    shop: Repository.save",
        "      shop: Statement.execute",
        "      shop: Statement.execute",
        "    shop: Producer.send",
        "      shop: async",
        "        shop: Callback.run",
        "        shop: Callback.run",
        "      shop: kafka://topic=orders",
    ];
    assert_eq!(tree_lines(&spans), expected);
    let offset_ms = |time_ns: u64| (time_ns / 1_000_000) as i64 - start_ms;
    let times: Vec<_> = spans.iter().map(|span| offset_ms(span.start_ns)..offset_ms(span.end_ns)).collect();
    assert_eq!(times, [0..90, 5..85, 10..50, 20..30, 35..40, 60..62, 60..60, 70..74, 100..103, 200..203]);
    check_span(
        &spans[0],
        SpanKind::Server,
        &[("url.path", "/orders/42"), ("host.name", "host-a"), ("cart.items", "3")],
    );
    let select =
        [("db.query.text", "SELECT *\nFROM orders WHERE id = ?"), ("pinpoint.sql.bind_values", "42")];
    check_span(&spans[3], SpanKind::Client, &select);
    check_span(
        &spans[4],
        SpanKind::Client,
        &[("db.query.text", "DELETE FROM carts"), ("db.system.name", "mysql")],
    );
    check_exception(&spans[4], "java.sql.SQLException");
    check_span(&spans[5], SpanKind::Producer, &[("messaging.destination.name", "orders")]);
    check_span(&spans[7], SpanKind::Consumer, &[("messaging.system", "kafka")]);
    let edge = r#"sum(traces_service_graph_request_total{client="shop", server="db"})"#;
    wait_for_value(&server.client(), edge, 2.0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn span_batch_is_retried_and_its_loss_is_counted() -> Result<()> {
    let address = free_address()?;
    let listen = format!("--pinpoint-listen={address}");
    let flags =
        ["--shards=1", &listen, "--ingester-limits-unnamed-rate=10", "--ingester-limits-unnamed-burst=10"];
    let server = start_server(&flags).await?;
    send_metadata(&address).await?;

    // A batch has 10 spans, so the second one exceeds the rate limit at first.
    for _ in 0..2 {
        send_stream(&address, SEND_BATCH, vec![pinpoint::span_batch(pinpoint::span_messages(now_ms()))])
            .await?;
    }

    let malformed = send_stream(&address, SEND_BATCH, vec![RawMessage(vec![0xff])]).await;
    ensure!(malformed.is_err(), "a malformed batch was acknowledged");
    assert_eq!(server.client().sum_metric("tricord_ingester_dropped_messages_total").await?, 1.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn names_of_other_tenants_and_runs_do_not_resolve() -> Result<()> {
    let (address, other_address) = (free_address()?, free_address()?);
    let server =
        start_server(&["--shards=1", &format!("--pinpoint-listen={address},other@{other_address}")]).await?;
    send_metadata(&address).await?;
    let check = async |address: &str, tenant: &str, start_time: &str| {
        // The address selects the tenant, and the header has no effect.
        let headers = [HEADERS[0], HEADERS[1], ("starttime", start_time), ("x-scope-orgid", "default")];
        call_grpc::<_, ()>(address, SEND_SPAN, &headers, pinpoint::span_messages(now_ms())).await?;
        let spans = fetch_trace(&server.client().with_tenant(tenant), TRANSACTION, &[]).await?;
        let numbers = [("pinpoint.unresolved.api", "2"), ("pinpoint.unresolved.sql", "1")];
        check_span(span_named(&spans, "mysql")?, SpanKind::Client, &numbers);
        anyhow::Ok(())
    };
    let started_ms = now_ms();
    tokio::try_join!(check(&other_address, "other", "1000"), check(&address, "default", "2000"))?;
    ensure!(now_ms() - started_ms >= 1000, "the spans did not wait for late metadata");
    let metrics = server.client().metrics_text().await?;
    let count = metrics
        .lines()
        .find_map(|line| line.strip_prefix("tricord_ingester_pinpoint_unresolved_names_total "));
    ensure!(count.context("missing counter")?.parse::<usize>()? >= 2 * pinpoint::metadata().len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_statistics_stack_traces_and_sessions() -> Result<()> {
    let (server, address) = start_collector().await?;
    let client = server.client();
    send_metadata(&address).await?;
    send_stream(&address, "/v1.Stat/SendAgentStat", vec![pinpoint::stat_batch(now_ms())]).await?;
    for (query, expected) in [
        (r#"sum(pinpoint_memory_limit_bytes{job="shop", instance="shop-1"})"#, 4096.0),
        (r#"pinpoint_gc_time_seconds_total{type="young"}"#, 1.5),
        (r#"pinpoint_cpu_utilization_ratio{type="process"}"#, 0.25),
        ("sum(pinpoint_transactions_total)", 400.0),
        (r#"count(pinpoint_transactions_total{type!~"sampled_.*"})"#, 1.0),
        ("pinpoint_active_requests", 7.0),
        (r#"target_info{host_name="host-a", process_pid="4242"}"#, 1.0),
    ] {
        wait_for_value(&client, query, expected).await?;
    }

    eventually(TIMEOUT, || async {
        let response =
            client.get_json("/api/v1/query", &[("query", "traces_spanmetrics_calls_total")]).await?;
        ensure!(response["warnings"].to_string().contains("Pinpoint agent"), "{response}");
        Ok(())
    })
    .await?;

    let report = pinpoint::exception_report(now_ms() - 1000);
    send_request(&address, "/v1.Metadata/RequestExceptionMetaData", report).await?;
    let query = format!(r#"{{service_name="shop"}} | trace_id="{}""#, agent_ids::trace_id(TRANSACTION));
    let logs = client.api("/loki/api/v1/query_range", &[("query", query.as_str())]).await?;
    let stack_trace = "java.sql.SQLException: deadlock\n\tat Repository.save(Repository.java:12)";
    assert_eq!(logs["result"][0]["values"][0][1], stack_trace, "{logs}");

    for (path, responses) in [(PING, 3), ("/v1.ProfilerCommandService/HandleCommandV2", 0)] {
        assert_eq!(send_stream(&address, path, vec![RawMessage::default(); 3]).await?, responses, "{path}");
    }
    let error = call_grpc::<(), ()>(&address, SEND_SPAN, &HEADERS[1..], Vec::new()).await.err();
    assert!(format!("{error:?}").contains("gRPC header agentid"), "{error:?}");
    Ok(())
}
