//! Buffered and streamed responses have the same content with and without gzip.

use anyhow::{Result, ensure};
use tricord_testkit::{SingleProcess, now_ns};

use crate::BINARY;

#[tokio::test(flavor = "multi_thread")]
async fn responses_are_compressed_only_on_request() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let (gzip, plain) = (tricord.client(), tricord.client().without_compression());
    plain.push_line(&[("app", "shop")], now_ns() - 60_000_000_000, "order placed").await?;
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
