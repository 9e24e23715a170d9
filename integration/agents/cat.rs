//! Tests of the CAT listener with the Python SDK, and with malformed streams.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Stdio};

use anyhow::{Context, Result, bail, ensure};
use tricord_model::codec::Writer;
use tricord_runtime::now_ms;
use tricord_testkit::{TestClient, eventually};

use super::fixture::{
    TIMEOUT, fetch_trace, free_address, span_named, start_server, tree_lines, wait_for_service_edge,
    wait_for_trace, wait_for_trace_id, wait_for_value,
};
use super::jaeger::wait_for_dropped_message;
use crate::client_scripts::python_script;

/// Starts the services, and returns the message ID of their first request. They exit when their standard input
/// is closed.
fn start_services(address: &str, dir: &Path) -> Result<(Child, String)> {
    let mut command = python_script("legacy-venv", "cat_services.py")?;
    let mut services =
        command.arg(address).current_dir(dir).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let first_line = BufReader::new(services.stdout.as_mut().context("no output")?).lines().next();
    match first_line {
        Some(id) => Ok((services, id?)),
        None => bail!("the services failed to start: {}", services.wait()?),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python clients"]
async fn python_sdk_sends_nested_transactions_across_services() -> Result<()> {
    let (dir, address) = (tempfile::tempdir()?, free_address()?);
    let server = start_server(&[&format!("--cat-listen=shop@{address}")]).await?;
    // The SDK disables itself if the router request takes more than a second.
    let (mut services, id) = eventually(TIMEOUT, || async { start_services(&address, dir.path()) }).await?;
    let result = check_services(&server.client().with_tenant("shop"), &id).await;
    services.wait()?;
    assert!(fetch_trace(&server.client(), &id, &[]).await.unwrap_or_default().is_empty());
    result?;
    server.client().ensure_no_slow_paths().await
}

async fn check_services(client: &TestClient, id: &str) -> Result<()> {
    let spans = wait_for_trace(client, id, 5).await?;
    assert_eq!(
        tree_lines(&spans),
        [
            "shop: /checkout",
            "  shop: place order",
            "    shop: call stock",
            "      stock: reserve",
            "        stock: items.update"
        ]
    );
    for (name, duration_ms) in
        [("/checkout", 300), ("place order", 200), ("call stock", 100), ("items.update", 20)]
    {
        let span = span_named(&spans, name)?;
        assert_eq!(span.end_ns - span.start_ns, duration_ms * 1_000_000, "{name}");
    }
    for query in [
        r#"{ status = error && event.exception.type = "TimeoutError" && span.db.query.text =~ "UPDATE.*" }"#,
        r#"{ status = unset && kind = server && event:name = "Fallback" && event.cat.data = "size=3" }"#,
    ] {
        wait_for_trace_id(client, query).await?;
    }
    wait_for_service_edge(client, "shop", "stock").await?;
    let failures = r#"sum(traces_service_graph_request_failed_total{connection_type="database"}) > bool 0"#;
    wait_for_value(client, failures, 1.0).await?;
    let query = r#"{service_name="shop"} | detected_level="error""#;
    eventually(TIMEOUT, || async {
        let logs = client.api("/loki/api/v1/query_range", &[("query", query)]).await?;
        ensure!(logs["result"][0]["values"][0][1] == "ConfigError: no currency", "{logs}");
        Ok(())
    })
    .await
}

/// Returns a tree with a length prefix, and with `depth` nested transactions.
fn nested_tree(id: &str, depth: usize) -> Vec<u8> {
    let mut tree = b"NT1".to_vec();
    let mut writer = Writer::new(&mut tree);
    ["shop", "", "", "", "", "", id, "", "", ""].into_iter().for_each(|text| writer.str(text));
    for _ in 0..depth {
        writer.u8(b't');
        writer.u64(now_ms() as u64);
        writer.raw(b"\x06Method\x04step");
    }
    writer.raw(&b"T\x010\0\x01".repeat(depth));
    [(tree.len() as u32).to_be_bytes().to_vec(), tree].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_messages_are_counted_and_valid_trees_are_kept() -> Result<()> {
    let address = free_address()?;
    let server = start_server(&["--cat-listen", &address]).await?;
    // The first tree is larger than the read buffer.
    let (large, small) = ("shop-7f000001-499444-1", "shop-7f000001-499444-2");
    let (text_tree, oversized) = (b"\0\0\0\x04PT1\t".to_vec(), vec![0xff; 4]);
    let mut stream = TcpStream::connect(&address)?;
    stream.write_all(&[nested_tree(large, 1500), text_tree, nested_tree(small, 1), oversized].concat())?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    assert_eq!(stream.read(&mut [0])?, 0, "the oversized tree must close the connection");
    TcpStream::connect(&address)?.write_all(&nested_tree(small, 1)[..10])?;

    let client = server.client();
    wait_for_trace(&client, large, 1500).await?;
    wait_for_trace(&client, small, 1).await?;
    for reason in ["unsupported", "too_large", "invalid"] {
        wait_for_dropped_message(&client, "cat", reason).await?;
    }
    let router = TestClient::new(&address).get_json("/cat/s/router", &[("op", "json")]).await?;
    assert_eq!(router["kvs"]["routers"], format!("{address};"));
    Ok(())
}
