//! Tests of live tail over a WebSocket and over HTTP.

use std::future::IntoFuture;
use std::time::Duration;

use futures::StreamExt;
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};
use tower::ServiceExt;
use tricord_wire::{Error as WireError, ErrorKind};

use super::*;

type TailSocket = WebSocketStream<MaybeTlsStream<TcpStream>>;

/// Starts an HTTP server for `cluster` and connects a tail client.
async fn connect_tail(cluster: &FakeCluster, query_string: &str) -> TailSocket {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("ws://{}/loki/api/v1/tail?{query_string}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, cluster.router()).into_future());
    let mut request = url.into_client_request().unwrap();
    request.headers_mut().insert("X-Loki-Response-Encoding-Flags", "categorize-labels".parse().unwrap());
    connect_async(request).await.unwrap().0
}

/// Returns the next message that is not a ping.
async fn next_message(socket: &mut TailSocket) -> Message {
    let next = async {
        loop {
            match socket.next().await.unwrap().unwrap() {
                Message::Ping(_) => {}
                message => return message,
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), next).await.unwrap()
}

fn lines(message: &Message) -> Vec<String> {
    let body: Value = serde_json::from_str(message.to_text().unwrap()).unwrap();
    assert_eq!(body["encodingFlags"], json!(["categorize-labels"]));
    let streams = body["streams"].as_array().unwrap();
    let lines = streams.iter().flat_map(|stream| stream["values"].as_array().unwrap());
    lines.map(|line| line[1].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn sends_each_new_line_once() {
    let now = tricord_runtime::now_ms() / 1000;
    let mut streams =
        vec![stream(&[("app", "x")], (1..=5).map(|index| (now - 10 + index, format!("line {index}"))))];
    let cluster = cluster_with_streams(&streams, (1, 1, 1), Config::default());
    let mut socket = connect_tail(&cluster, &format!("limit=2&query={}", url_encode("{app=\"x\"}"))).await;
    assert_eq!(lines(&next_message(&mut socket).await), ["line 4", "line 5"]);
    // The second line arrives late and is identical to a line that was already sent.
    for (seconds, text) in [(now - 2, "line 6"), (now - 5, "line 5")] {
        streams[0].lines.push(TestLine {
            time_ns: seconds * NANOS_PER_SECOND,
            text: text.to_owned(),
            metadata: vec![],
        });
    }
    cluster.nodes[0].logs.lock().streams = streams;
    assert_eq!(lines(&next_message(&mut socket).await), ["line 5", "line 6"]);
}

#[tokio::test]
async fn sends_all_lines_of_a_timestamp_with_more_lines_than_the_window_tracks() {
    let now = tricord_runtime::now_ms() / 1000;
    let mut streams = vec![stream(&[("app", "x")], [(now - 5, "first".to_owned())])];
    let cluster = cluster_with_streams(&streams, (1, 1, 1), Config::default());
    let mut socket = connect_tail(&cluster, &format!("query={}", url_encode("{app=\"x\"}"))).await;
    assert_eq!(lines(&next_message(&mut socket).await), ["first"]);
    let line = |seconds: i64, text: &str| TestLine {
        time_ns: seconds * NANOS_PER_SECOND,
        text: text.to_owned(),
        metadata: vec![],
    };
    streams[0].lines.extend((0..26_000).map(|_| line(now - 2, "equal")));
    streams[0].lines.push(line(now - 1, "last"));
    cluster.nodes[0].logs.lock().streams = streams;
    let mut received: Vec<String> = Vec::new();
    while received.last().is_none_or(|text| text != "last") {
        received.extend(lines(&next_message(&mut socket).await));
    }
    assert_eq!(received.iter().filter(|text| *text == "equal").count(), 26_000);
}

#[tokio::test]
async fn reports_missing_shard_until_it_recovers() {
    let cluster = cluster_with_streams(&example_streams(), (2, 2, 1), Config::default());
    *cluster.nodes[1].injected_errors.lock() =
        vec![WireError::new(ErrorKind::Unavailable, "it is gone"); 10_000];
    let mut socket = connect_tail(&cluster, &format!("query={}", url_encode("{app=\"x\"}"))).await;
    for warnings in [json!(["partial result: shard 1 has no live replica"]), json!([])] {
        let body: Value = serde_json::from_str(next_message(&mut socket).await.to_text().unwrap()).unwrap();
        assert_eq!(body, json!({"streams": [], "warnings": warnings}));
        cluster.nodes[1].injected_errors.lock().clear();
    }
}

#[tokio::test]
async fn failed_query_closes_socket_with_reason() {
    let config = Config { max_partial_bytes: tricord_model::ByteSize::new(10), ..Config::default() };
    let now = tricord_runtime::now_ms() / 1000;
    let streams = [stream(&[("app", "x")], [(now - 5, "a line".to_owned())])];
    let cluster = cluster_with_streams(&streams, (1, 1, 1), config);
    let mut socket = connect_tail(&cluster, &format!("query={}", url_encode("{app=\"x\"}"))).await;
    let Message::Close(Some(frame)) = next_message(&mut socket).await else {
        panic!("expected a close frame")
    };
    assert_eq!(u16::from(frame.code), 1011);
    assert!(frame.reason.contains("more than 10 bytes"), "{}", frame.reason);
    let (status, _, text) = loki_get(&cluster, "/api/v1/tail?query=%7Bapp%3D%22x%22%7D").await;
    assert!(status.is_client_error(), "a request without a WebSocket upgrade must fail: {text}");
}

#[tokio::test]
async fn http_tail_reports_missing_shard_until_it_recovers() {
    let cluster = cluster_with_streams(&example_streams(), (2, 2, 1), Config::default());
    *cluster.nodes[1].injected_errors.lock() =
        vec![WireError::new(ErrorKind::Unavailable, "it is gone"); 10_000];
    let request =
        Request::get(format!("/api/v1/logs/tail?query={}&partial_response=allow", url_encode("{app=\"x\"}")));
    let response = cluster.router().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    let mut chunks = response.into_body().into_data_stream();
    for warning in [json!("partial result: shard 1 has no live replica"), Value::Null] {
        let checkpoint = loop {
            let status: Value = serde_json::from_slice(&chunks.next().await.unwrap().unwrap()).unwrap();
            if status["resume"].is_string() {
                break status;
            }
        };
        assert_eq!(checkpoint["warning"], warning);
        cluster.nodes[1].injected_errors.lock().clear();
    }
}
