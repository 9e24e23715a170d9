//! Buffered and streamed responses have the same content with and without gzip.

use std::time::SystemTime;

use anyhow::{Result, ensure};
use serde_json::json;
use tricord_testkit::SingleProcess;

use crate::BINARY;

#[tokio::test(flavor = "multi_thread")]
async fn responses_are_compressed_only_on_request() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let (gzip, plain) = (tricord.client(), tricord.client().without_compression());
    let time_ns = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_nanos() - 60_000_000_000;
    let push =
        json!({"streams": [{"stream": {"app": "shop"}, "values": [[time_ns.to_string(), "order placed"]]}]});
    plain
        .post("/loki/api/v1/push", &[("Content-Type", "application/json")], push.to_string())
        .await?
        .success()?;
    plain.import("open_orders{app=\"shop\"} 3\n").await?;

    for (path, query, expected) in [
        ("/api/v1/query", "open_orders", "open_orders"),
        ("/loki/api/v1/query_range", "{app=\"shop\"}", "order placed"),
        ("/api/v1/logs/export", "{app=\"shop\"}", "order placed"),
    ] {
        for (client, expected_encoding) in [(&gzip, Some("gzip")), (&plain, None)] {
            let response = client.get(path, &[("query", query)]).await?.success()?;
            let encoding = response.headers.get("content-encoding").and_then(|value| value.to_str().ok());
            ensure!(encoding == expected_encoding, "{path}: {:?}", response.headers);
            ensure!(response.text().contains(expected), "{path}: {}", response.text());
        }
    }
    Ok(())
}
