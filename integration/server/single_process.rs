//! Tests of a single process: acknowledged writes are immediately queryable, and survive both a graceful stop
//! and a kill.

use anyhow::Result;
use tricord_testkit::{RemoteSeries, SingleProcess};

use crate::BINARY;
use crate::faults::oracle::now_ms;
use crate::faults::run_tricord;

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_stop_and_kill() -> Result<()> {
    let mut tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();

    client.import("# TYPE greetings counter\ngreetings_total{from=\"me\"} 41\ntemperature 21.5\n").await?;
    assert_eq!(client.value("greetings_total + 1", None).await?, 42.0);
    assert_eq!(client.query("temperature", None).await?, [("temperature{}".to_owned(), "21.5".to_owned())]);

    let status = tricord.terminate().await?;
    assert!(status.success(), "a graceful stop should exit successfully: {status}");
    tricord.restart().await?;
    assert_eq!(client.value("greetings_total", None).await?, 41.0, "after SIGTERM and a restart");

    // Use distinct timestamps, because only the first sample for a millisecond is stored.
    let start = now_ms() - 1_000;
    let series = |n: i64| RemoteSeries::new("serial", &[("writer", "a")]).with_sample(start + n, n as f64);
    for n in 0..20 {
        client.remote_write(&[series(n)]).await?;
    }
    tricord.kill().await?;
    tricord.restart().await?;
    assert_eq!(client.value("max_over_time(serial[5m])", None).await?, 19.0, "after kill -9 and a restart");
    assert_eq!(client.value("count_over_time(serial[5m])", None).await?, 20.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_are_isolated() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let (first_tenant, second_tenant) =
        (tricord.client().with_tenant("one"), tricord.client().with_tenant("two"));
    first_tenant.import("secret 1\n").await?;
    assert_eq!(first_tenant.value("secret", None).await?, 1.0);
    assert!(second_tenant.query("secret", None).await?.is_empty());
    assert!(tricord.client().query("secret", None).await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn finalize_command_reports_that_a_new_installation_is_finalized() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;

    let output = run_tricord(&["cluster", "finalize", "--metadata", server.rpc()]).await?;
    assert!(output.contains("already finalized"), "{output}");
    Ok(())
}
