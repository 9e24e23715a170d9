//! A bucket that fails, hangs or has lost an object affects only the queries that need it, and they report it.

use anyhow::{Context, Result, ensure};
use tricord_model::format_timestamp;
use tricord_testkit::{SingleProcess, TestClient, eventually};

use super::batch::{DAY_MS, TestBatch};
use super::bucket::{ColdFiles, FIRST_BUCKET, TestObjectStorage, is_file_of_day};
use super::comparison::ServerComparison;
use super::s3_proxy::{FaultEffect, S3Fault, S3Operation};
use super::{SHORT_DELETE_DELAY_FLAG, TIMEOUT, move_to_cold};

/// Two shards and three days.
const OBJECTS: usize = 6;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn object_storage_outage_affects_only_queries_of_old_data() -> Result<()> {
    let storage = TestObjectStorage::start().await?;
    let mut single = storage.start_single(FIRST_BUCKET, &["--shards=2", "--querier-cold-timeout=1s"]).await?;
    let servers = ServerComparison::start(&storage.flags, single.client(), single.client()).await?;
    let (client, nodes) = (single.client(), [single.client()]);
    let old = [12, 11, 10].map(TestBatch::days_ago);
    servers.write(&old).await?;
    move_to_cold(&client, &nodes, OBJECTS).await?;

    single.kill().await?;
    storage.proxy.clear_requests();
    single.restart().await?;
    eventually(TIMEOUT, || async {
        ensure!(
            !storage.proxy.requests(S3Operation::Delete).is_empty(),
            "the node has not deleted its probe"
        );
        Ok(())
    })
    .await?;
    ensure!(storage.proxy.requests(S3Operation::List).is_empty(), "the node listed the bucket at startup");

    for (number, effect) in [(1_u32, FaultEffect::HoldRequest), (2, FaultEffect::Fail)] {
        storage.proxy.set_fault(Some(S3Fault { effect, applies_to: |_| true }));
        let recent = TestBatch::recent(number.into());
        servers.write(&[recent, old[number as usize].late_data()]).await?;
        servers.delete(&recent, number).await?;
        servers.delete(&old[0], number).await?;
        servers.check(&[recent]).await.with_context(|| format!("{effect:?}"))?;
        single.kill().await?;
        single.restart().await?;
        servers.check(&[recent]).await.with_context(|| format!("{effect:?}, after a restart"))?;

        let gap = describe_gap("shards 0-1", &old[0], &old[2]);
        check_gap_is_reported(&client, &old[2], &gap).await.with_context(|| format!("{effect:?}"))?;
        let (start, end) = ((old[0].day_ms() / 1_000).to_string(), (old[0].end_ms() / 1_000).to_string());
        let parameters =
            [("q", "{}"), ("start", start.as_str()), ("end", end.as_str()), ("partial_response", "allow")];
        let search = client.get("/tempo/api/search", &parameters).await?.success()?;
        let warning =
            search.headers.get("x-tricord-warning").context("the search has no warning")?.to_str()?;
        ensure!(warning.contains("cold storage is unavailable"), "{warning}");
        let lookup = client
            .get(&format!("/tempo/api/traces/{}", old[0].trace_id(1)), &[("partial_response", "allow")])
            .await?;
        ensure!(lookup.status >= 500 && lookup.text().contains("cold storage"), "{}", lookup.text());
    }

    storage.proxy.set_fault(None);
    eventually(TIMEOUT, || servers.check(&old)).await.context("after the outage")?;
    move_to_cold(&client, &nodes, OBJECTS).await?;
    check_lost_object(&mut single, &servers, &storage.bucket(FIRST_BUCKET)?, &old).await
}

/// Deletes an object of the middle day, and then puts it back.
async fn check_lost_object(
    single: &mut SingleProcess,
    servers: &ServerComparison,
    bucket: &ColdFiles,
    old: &[TestBatch; 3],
) -> Result<()> {
    single.kill().await?;
    std::fs::remove_dir_all(single.data_dir().join("store/cold-cache"))?;
    single.restart_with(&[SHORT_DELETE_DELAY_FLAG, "--querier-cold-timeout=30s"]).await?;
    let client = single.client();
    let files = bucket.wait_until_no_orphans(std::slice::from_ref(&client)).await?;
    let is_lost = |name: &&String| name.contains("/shard-00001/") && is_file_of_day(name, old[1].day_ms());
    let name = files.keys().find(is_lost).with_context(|| format!("{files:#?}"))?;
    let content = bucket.location.read_all(name, files[name]).await?.context("no content")?;
    bucket.location.remove(name).await?;

    check_gap_is_reported(&client, &old[2], &describe_gap("shard 1", &old[1], &old[1])).await?;
    eventually(TIMEOUT, || check_missing_objects(&client, 1.0)).await?;
    bucket.location.write(name, content.into()).await?;
    eventually(TIMEOUT, || check_missing_objects(&client, 0.0)).await?;
    servers.check(old).await.context("after the object was restored")
}

async fn check_missing_objects(client: &TestClient, expected: f64) -> Result<()> {
    let missing = client.sum_metric("tricord_cold_missing_objects").await?;
    ensure!(missing == expected, "{missing} objects are missing, expected {expected}");
    Ok(())
}

fn describe_gap(shards: &str, first: &TestBatch, last: &TestBatch) -> String {
    let (from, until) = (format_timestamp(first.day_ms()), format_timestamp(last.day_ms() + DAY_MS));
    format!("cold storage is unavailable for {shards} between {from} and {until}")
}

/// Checks that a query over the three days up to `last` fails with `gap`, or warns if it allows partial responses.
async fn check_gap_is_reported(client: &TestClient, last: &TestBatch, gap: &str) -> Result<()> {
    let time = (last.end_ms() / 1_000).to_string();
    let mut parameters = vec![("query", "sum(sum_over_time(requests_total[69h]))"), ("time", time.as_str())];
    let denied = client.get("/api/v1/query", &parameters).await?;
    ensure!(denied.status == 503 && denied.text().contains(gap), "{}: {}", denied.status, denied.text());

    parameters.push(("partial_response", "allow"));
    let response = client.get_json("/api/v1/query", &parameters).await?;
    ensure!(response["warnings"].to_string().contains(gap), "expected {gap:?}: {response}");
    Ok(())
}
