//! Overload by too many series, connections or expensive queries. Excessive requests are rejected, no process
//! crashes, and other clients are still served.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tricord_testkit::{ClusterTopology, LocalCluster, RemoteSeries, TestClient, eventually};

use super::oracle::{OracleWriter, check_readable, now_ms, write_probe};
use super::{BINARY, TIMEOUT, check_reported, ingester_and_proxy, run_tricord};
use crate::process_memory::memory_mib;

/// The `--memory-limit` of each process.
const MEMORY_LIMIT_MIB: u64 = 128;
/// Allowance for untracked memory: code, thread stacks, RocksDB's tables and memory that the allocator
/// retains.
const MAX_OVERHEAD_MIB: u64 = 200;
const NEW_SERIES_PER_REQUEST: u64 = 2_000;
/// The part of the error that identifies a new series without memory.
const NO_MEMORY_ERROR: &str = "no memory for more series of tenant flood";
/// The parts of the cluster status during a flood.
const FLOOD_STATUS: [&str; 2] = ["short of memory", "new series of tenant flood;"];

/// Writes new series until `stop` is set. Returns the numbers of accepted series and rejected requests.
async fn flood_new_series(
    client: TestClient,
    next_series_id: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
) -> Result<(u64, u64)> {
    let (mut accepted, mut rejected) = (0, 0);
    while !stop.load(Ordering::Relaxed) {
        let first = next_series_id.fetch_add(NEW_SERIES_PER_REQUEST, Ordering::Relaxed);
        let series_for = |n: u64| {
            let id = format!("a-value-as-long-as-those-of-pods-in-a-cluster-{n}");
            RemoteSeries::new("bomb", &[("id", &id)]).with_sample(now_ms(), 1.0)
        };
        let series: Vec<RemoteSeries> = (first..first + NEW_SERIES_PER_REQUEST).map(series_for).collect();
        match client.remote_write(&series).await {
            Ok(()) => accepted += NEW_SERIES_PER_REQUEST,
            Err(error) => {
                let text = format!("{error:#}");
                ensure!(["429", "503", NO_MEMORY_ERROR].iter().any(|part| text.contains(part)), "{text}");
                rejected += 1;
            }
        }
    }
    Ok((accepted, rejected))
}

/// Counts the series of [`flood_new_series`], a tenth at a time. Rejected requests are stored in part, so a query
/// of all series can exceed the query memory budget.
async fn count_flood_series(proxy: &TestClient) -> Result<f64> {
    let mut count = 0.0;
    for last_digit in 0..10 {
        count += proxy.value(&format!(r#"count(bomb{{id=~".*{last_digit}"}})"#), None).await?;
    }
    Ok(count)
}

/// Tasks that run [`flood_new_series`] for the tenant `flood`.
struct SeriesFlood {
    tasks: JoinSet<Result<(u64, u64)>>,
    stop: Arc<AtomicBool>,
}

impl SeriesFlood {
    /// Starts the flood, and returns when new series are rejected with status 400 and the cluster status reports it.
    async fn start(cluster: &LocalCluster) -> Result<Self> {
        let client = cluster.ingester()?.with_tenant("flood");
        let (stop, next_series_id) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let mut tasks = JoinSet::new();
        for _ in 0..4 {
            tasks.spawn(flood_new_series(client.clone(), next_series_id.clone(), stop.clone()));
        }

        let metadata = cluster.metadata_addresses();
        eventually(TIMEOUT * 2, || check_reported(&metadata, &FLOOD_STATUS)).await?;
        eventually(TIMEOUT, async || {
            let line = format!("extra{{n=\"{}\"}} 1\n", next_series_id.fetch_add(1, Ordering::Relaxed));
            let error = client.import(&line).await.err().context("a new series was accepted")?.to_string();
            ensure!(error.contains("status 400") && error.contains(NO_MEMORY_ERROR), "{error}");
            Ok(())
        })
        .await?;
        Ok(Self { tasks, stop })
    }

    /// Stops the flood, and returns the number of series in its acknowledged requests.
    async fn finish(mut self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        let mut accepted = 0;
        while let Some(result) = self.tasks.join_next().await {
            let (task_accepted, _) = result??;
            accepted += task_accepted;
        }
        ensure!(accepted > 0, "no series of the flood was accepted");
        Ok(accepted)
    }
}

fn check_resident_memory(name: &str, pid: u32, limit_mib: u64) -> Result<()> {
    let mib = memory_mib(pid, "VmRSS").with_context(|| format!("{name} has exited"))?;
    ensure!(
        mib <= limit_mib + MAX_OVERHEAD_MIB,
        "{name} uses {mib} MiB with a memory limit of {limit_mib} MiB"
    );
    Ok(())
}

/// New series that exceed the memory limit are rejected, but neither the existing series of their tenant nor the new
/// series of another. No process crashes, and acknowledged writes survive.
#[tokio::test(flavor = "multi_thread")]
async fn rejects_series_flood_but_no_other_writes() -> Result<()> {
    let flags = ["--own-telemetry=false".to_owned(), format!("--memory-limit={MEMORY_LIMIT_MIB}MiB")];
    let topology = ClusterTopology { flags: flags.to_vec(), ..ClusterTopology::default() };
    let cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let writer = OracleWriter::with_rate(ingester.clone(), 2_000.0).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let flooding_tenant = ingester.clone().with_tenant("flood");
    eventually(TIMEOUT, || write_probe(&flooding_tenant)).await?;

    // The timeouts end before idle series are evicted.
    let flood = SeriesFlood::start(&cluster).await?;
    eventually(TIMEOUT, || write_probe(&flooding_tenant))
        .await
        .context("existing series of the flooding tenant")?;
    eventually(TIMEOUT, || write_probe(&ingester)).await.context("new series of another tenant")?;
    for member in cluster.members() {
        check_resident_memory(&member.name, member.pid, MEMORY_LIMIT_MIB)?;
    }

    let accepted = flood.finish().await?;
    let readable = count_flood_series(&proxy.clone().with_tenant("flood")).await?;
    ensure!(readable >= accepted as f64, "{readable} of {accepted} series can be read");
    let ack_log = writer.finish().await?;
    eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await
}

/// A flood fails no write of a steady tenant with pod churn, and no write to the flooding tenant's existing series. Only
/// one data node is short of memory, so the other primaries must reject the flood for it. The flood outlasts the first
/// eviction, and afterwards the cluster recovers without a restart.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test"]
async fn steady_tenant_loses_no_write_beside_a_series_flood() -> Result<()> {
    const LIMIT_MIB: u64 = 384;
    const FLOOD_DURATION: Duration = Duration::from_secs(200);
    const POD_INTERVAL: Duration = Duration::from_millis(200);

    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let small_node =
        cluster.members().find(|member| member.role == "querier").context("no data node")?.name.clone();
    cluster.kill(&small_node).await?;
    cluster.restart_with(&small_node, &[], &[format!("--memory-limit={LIMIT_MIB}MiB").as_str()]).await?;
    let pid = cluster.process(&small_node)?.pid();
    let metadata = cluster.metadata_addresses();
    eventually(TIMEOUT, || check_reported(&metadata, &["everything is in sync"])).await?;

    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let (flood_ingester, flood_proxy) =
        (ingester.clone().with_tenant("flood"), proxy.clone().with_tenant("flood"));
    let steady_writer = OracleWriter::with_rate(ingester.clone(), 2_000.0).await?;
    let existing_writer = OracleWriter::with_rate(flood_ingester.clone(), 2_000.0).await?;

    let flood = SeriesFlood::start(&cluster).await?;
    let started = Instant::now();
    let mut pods = 0_u32;
    while started.elapsed() < FLOOD_DURATION {
        let line = format!("pod_up{{pod=\"shop-{pods}\"}} 1\n");
        ingester.import(&line).await.context("a new series of the steady tenant")?;
        pods += 1;
        check_resident_memory(&small_node, pid, LIMIT_MIB)?;
        tokio::time::sleep(POD_INTERVAL).await;
    }
    flood.finish().await?;

    for (writer, reader) in [(steady_writer, &proxy), (existing_writer, &flood_proxy)] {
        let ack_log = writer.finish().await?;
        ensure!(ack_log.errors.is_empty(), "writes were rejected: {:?}", ack_log.errors.first());
        eventually(TIMEOUT, || ack_log.check_stored(reader)).await?;
    }
    let stored = proxy.value("count(count_over_time(pod_up[1h]))", None).await?;
    ensure!(stored == f64::from(pods), "{stored} of {pods} new series are stored");

    eventually(TIMEOUT * 4, || check_reported(&metadata, &["everything is in sync"])).await?;
    eventually(TIMEOUT, || write_probe(&flood_ingester)).await.context("new series after the flood")
}

/// Writes above a tenant's rate limit get a retryable error, and other tenants are unaffected.
#[tokio::test(flavor = "multi_thread")]
async fn tenant_rate_limit_does_not_affect_other_tenants() -> Result<()> {
    let cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let writer = OracleWriter::with_rate(ingester.clone(), 2_000.0).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let limited_tenant = ingester.clone().with_tenant("greedy");
    let metadata = cluster.metadata_addresses();
    run_tricord(&["cluster", "limits", "greedy", "--rate=1000", "--burst=10000", "--metadata", &metadata])
        .await?;
    let (stop, next_series_id) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let floods = tokio::spawn(flood_new_series(limited_tenant.clone(), next_series_id, stop.clone()));
    let check_rate_limited = async || {
        let body: String = (0..5_000).map(|n| format!("more{{n=\"{n}\"}} 1\n")).collect();
        let error = limited_tenant.import(&body).await.err().map(|error| format!("{error:#}"));
        let expected_error = "tenant greedy exceeded its rate limit of 1000 samples";
        ensure!(
            error.is_some_and(|error| error.contains(expected_error)),
            "the tenant has not reached its rate limit"
        );
        Ok(())
    };
    eventually(TIMEOUT, check_rate_limited).await?;
    for _ in 0..20 {
        write_probe(&ingester).await.context("writing as another tenant")?;
    }
    stop.store(true, Ordering::Relaxed);
    let (accepted, rejected) = floods.await??;
    ensure!(accepted > 0 && rejected > 0, "{accepted} series accepted, {rejected} requests rejected");
    let ack_log = writer.finish().await?;
    ensure!(ack_log.errors.is_empty(), "writes of another tenant were rejected: {:?}", ack_log.errors);
    eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await
}

/// The number of concurrent clients in each round.
const CLIENTS: usize = 500;
const ROUNDS: usize = 3;

/// Returns the number of open file descriptors of a process, including sockets.
fn open_files(pid: u32) -> Result<usize> {
    Ok(std::fs::read_dir(format!("/proc/{pid}/fd"))?.count())
}

/// Checks that the server has accepted each of these connections and keeps it open.
fn check_accepted(connections: &[TcpStream]) -> Result<()> {
    let table = std::fs::read_to_string("/proc/net/tcp")?;
    // The state 01 is ESTABLISHED. A socket has no inode until it is accepted.
    let accepted: Vec<(&str, &str)> = table
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>())
        .filter(|fields| fields[3] == "01" && fields[9] != "0")
        .map(|fields| (fields[1], fields[2]))
        .collect();
    for connection in connections {
        let server = format!(":{:04X}", connection.peer_addr()?.port());
        let client = format!(":{:04X}", connection.local_addr()?.port());
        let is_open =
            accepted.iter().any(|(local, remote)| local.ends_with(&server) && remote.ends_with(&client));
        ensure!(is_open, "the server has no open connection from {}", connection.local_addr()?);
    }
    Ok(())
}

/// Writes one sample over a raw connection and returns the open connection. Clients with an even `n` stall in
/// the middle of the body.
async fn connect_and_write(address: String, n: usize) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    let body = format!("visited{{client=\"{n}\"}} 1\n");
    let length = body.len();
    let head = format!(
        "POST /api/v1/import/prometheus HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n"
    );
    let request = head + &body;
    if n.is_multiple_of(2) {
        stream.write_all(&request.as_bytes()[..request.len() - 5]).await?;
        return Ok(stream);
    }
    stream.write_all(request.as_bytes()).await?;
    let mut response = vec![0; 1024];
    let read = stream.read(&mut response).await?;
    let response = String::from_utf8_lossy(&response[..read]).into_owned();
    ensure!(response.starts_with("HTTP/1.1 2"), "client {n}: {response}");
    Ok(stream)
}

/// Hundreds of clients connect at the same time, half of them stall mid-request, and all disconnect abruptly.
/// Other clients are still served, and no connection leaks.
#[tokio::test(flavor = "multi_thread")]
async fn connection_bursts_do_not_block_writes_or_leak_sockets() -> Result<()> {
    let cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let writer = OracleWriter::with_rate(ingester.clone(), 2_000.0).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let member = cluster.members().find(|member| member.role == "ingester").context("no ingester")?;
    let files_before = open_files(member.pid)?;
    for round in 0..ROUNDS {
        let mut clients = JoinSet::new();
        for n in 0..CLIENTS {
            clients.spawn(connect_and_write(member.http.clone(), n));
        }
        let mut connections = Vec::new();
        while let Some(result) = clients.join_next().await {
            connections.push(result?.with_context(|| format!("round {round}"))?);
        }
        eventually(TIMEOUT, || write_probe(&ingester)).await.context("while all clients are connected")?;
        eventually(TIMEOUT, async || check_accepted(&connections)).await?;
    }
    eventually(TIMEOUT, async || {
        let remaining = open_files(member.pid)?;
        ensure!(
            remaining < files_before + CLIENTS / 10,
            "{remaining} files are open, compared with {files_before} at the start"
        );
        Ok(())
    })
    .await?;
    let mib = memory_mib(member.pid, "VmRSS")?;
    ensure!(mib <= MAX_OVERHEAD_MIB, "the ingester uses {mib} MiB");
    ensure!(
        proxy.value("count(visited)", None).await? == (CLIENTS / 2) as f64,
        "only the complete requests must be stored"
    );
    let ack_log = writer.finish().await?;
    ensure!(ack_log.errors.is_empty(), "writes were rejected: {:?}", ack_log.errors.first());
    eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await
}

/// Sends more queries than the concurrency limit allows, each too expensive to finish.
#[tokio::test(flavor = "multi_thread")]
async fn rejects_excessive_queries_and_keeps_serving() -> Result<()> {
    let cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let writer = OracleWriter::with_rate(ingester.clone(), 2_000.0).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let expensive_queries = [
        "max_over_time(sum(rate(serial[5m]))[10d:1ms])",
        "count_over_time((serial * on() group_left() vector(1))[30d:1ms])",
        "label_replace(avg_over_time({__name__=~\".+\"}[365d:10ms]), \"a\", \"b\", \"\", \"\")",
    ];
    let mut queries = JoinSet::new();
    for n in 0..60 {
        let (proxy, query) = (proxy.clone(), expensive_queries[n % expensive_queries.len()]);
        queries.spawn(async move {
            Ok::<_, anyhow::Error>((query, proxy.post_form("/api/v1/query", &[("query", query)]).await?))
        });
    }
    while let Some(response) = queries.join_next().await {
        let (query, response) = response??;
        ensure!(
            [400, 422, 503].contains(&response.status),
            "{query}: {} {}",
            response.status,
            response.text()
        );
        ensure!(
            response.json()?["error"].as_str().is_some_and(|message| !message.is_empty()),
            "{query}: no error message"
        );
    }
    ensure!(proxy.value("count(serial)", None).await? > 0.0, "an ordinary query must still succeed");
    let ack_log = writer.finish().await?;
    ensure!(ack_log.errors.is_empty(), "writes were rejected: {:?}", ack_log.errors.first());
    eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await
}
