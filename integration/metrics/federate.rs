//! Tests of `/federate`.

use anyhow::{Result, ensure};
use tricord_model::STALE_NAN;
use tricord_runtime::now_ms;
use tricord_testkit::{RemoteSeries, SingleProcess};

use crate::BINARY;

#[tokio::test(flavor = "multi_thread")]
async fn federate_returns_the_latest_sample_of_each_live_series_once() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--shards=3"]).start().await?;
    let client = server.client();

    let t_ms = now_ms() - 10_000;
    let series =
        |name: &str, instance: &str| RemoteSeries::new(name, &[("job", "api"), ("instance", instance)]);
    let written = [
        series("up", "a").with_sample(t_ms - 1_000, 0.0).with_sample(t_ms, 1.0),
        series("up", "b").with_sample(t_ms, 0.0),
        series("up", "stale").with_sample(t_ms - 1_000, 1.0).with_sample(t_ms, STALE_NAN),
        series("up", "old").with_sample(t_ms - 600_000, 1.0),
        series("load", "b").with_sample(t_ms, 2.5),
        series("load", "unselected").with_sample(t_ms, 1.0),
    ];
    client.remote_write(&written).await?;

    let expected = format!(
        "# TYPE load untyped\n\
         load{{instance=\"b\",job=\"api\"}} 2.5 {t_ms}\n\
         # TYPE up untyped\n\
         up{{instance=\"a\",job=\"api\"}} 1 {t_ms}\n\
         up{{instance=\"b\",job=\"api\"}} 0 {t_ms}\n"
    );
    let selectors = [("match[]", "up"), ("match[]", r#"{instance="b"}"#)];
    for path in ["/federate", "/prometheus/federate"] {
        let text = client.get(path, &selectors).await?.success()?.text();
        ensure!(text == expected, "{path}: {text}");
    }

    ensure!(client.get("/federate", &[]).await?.success()?.body.is_empty());
    ensure!(client.get("/federate", &[("match[]", "up{")]).await?.status == 400);
    Ok(())
}
