//! Tests of the write path that the gRPC streams of all agents share.

use anyhow::{Result, ensure};
use futures::channel::mpsc::{UnboundedSender, unbounded};
use tokio::task::JoinHandle;
use tonic::{Code, Status};
use tricord_runtime::now_ms;
use tricord_testkit::skywalking::{TRACE_ID, segment};
use tricord_testkit::{ClusterTopology, LocalCluster, RawMessage, TestClient, eventually};

use super::fixture::{BINARY, TIMEOUT, fetch_trace, free_address, start_server, stream_grpc, wait_for_trace};

const COLLECT: &str = "/skywalking.v3.TraceSegmentReportService/collect";

/// An open stream of SkyWalking segments.
struct SegmentStream {
    sender: UnboundedSender<RawMessage>,
    call: JoinHandle<Result<Vec<()>>>,
}

impl SegmentStream {
    fn open(address: &str, tenant: &'static str) -> Self {
        let ((sender, receiver), address) = (unbounded(), address.to_owned());
        let call =
            async move { stream_grpc(&address, COLLECT, &[("x-scope-orgid", tenant)], receiver).await };
        Self { sender, call: tokio::spawn(call) }
    }

    /// Sends a segment with one span.
    fn send(&self, trace_id: &str, name: &str) -> Result<()> {
        let span = RawMessage::default().int(2, -1).int(3, now_ms()).int(4, now_ms()).text(6, name);
        Ok(self.sender.unbounded_send(segment("shop", vec![span]).text(1, trace_id))?)
    }

    /// Waits until the server ends the call with an error, and returns its code.
    async fn error_code(self) -> Result<Option<Code>> {
        let result = tokio::time::timeout(TIMEOUT, self.call).await??;
        Ok(result.err().and_then(|error| error.downcast_ref().map(Status::code)))
    }
}

async fn wait_for_trace_count(client: &TestClient, expected: usize) -> Result<()> {
    eventually(TIMEOUT, || async {
        let found = client.get_json("/tempo/api/search", &[("q", "{}"), ("limit", "1000")]).await?;
        let count = found["traces"].as_array().map_or(0, Vec::len);
        ensure!(count == expected, "found {count} traces, expected {expected}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn open_streams_of_two_tenants_lose_nothing_in_a_failover() -> Result<()> {
    let topology = ClusterTopology { metadata: 1, ..ClusterTopology::default() };
    let (mut cluster, address) = (LocalCluster::start(BINARY, &topology).await?, free_address()?);
    // The request timeout is shorter than a failover, so the stream has to retry its writes.
    let flags = [&format!("--skywalking-listen={address}"), "--ingester-request-timeout=1s"];
    cluster.kill("ingester-1").await?;
    cluster.restart_with("ingester-1", &[], &flags).await?;
    let streams = [("a", 100), ("b", 150)]
        .map(|(tenant, count)| (tenant, count, SegmentStream::open(&address, tenant)));
    for round in 1..=2 {
        if round == 2 {
            cluster.kill("querier-2").await?;
        }
        for (tenant, count, stream) in &streams {
            (0..*count).try_for_each(|index| stream.send(&format!("{tenant}-{round}-{index}"), "GET"))?;
        }
        for (tenant, count, _) in &streams {
            wait_for_trace_count(&cluster.proxy()?.with_tenant(tenant), round * count).await?;
        }
    }
    for (_, _, SegmentStream { sender, call }) in streams {
        drop(sender);
        call.await??;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_message_ends_the_stream_and_keeps_earlier_messages() -> Result<()> {
    let address = free_address()?;
    let server =
        start_server(&[&format!("--skywalking-listen={address}"), "--ingester-max-body-bytes=1MiB"]).await?;
    let stream = SegmentStream::open(&address, "default");
    stream.send(TRACE_ID, "kept")?;
    stream.send("large", &"x".repeat(1 << 20))?;
    assert_eq!(stream.error_code().await?, Some(Code::ResourceExhausted));
    assert_eq!(fetch_trace(&server.client(), TRACE_ID, &[]).await?.len(), 1);
    assert_eq!(server.client().sum_metric("tricord_ingester_dropped_messages_total").await?, 1.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_ends_an_idle_stream_with_a_retryable_code() -> Result<()> {
    let address = free_address()?;
    let mut server = start_server(&[&format!("--skywalking-listen={address}")]).await?;
    let stream = SegmentStream::open(&address, "default");
    stream.send(TRACE_ID, "GET")?;
    wait_for_trace(&server.client(), TRACE_ID, 1).await?;
    assert!(server.terminate().await?.success());
    assert_eq!(stream.error_code().await?, Some(Code::Unavailable));
    Ok(())
}
