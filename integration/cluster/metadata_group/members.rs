//! Metadata members that start with an empty disk, either at bootstrap or after losing their volume.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, eventually};

use super::{BINARY, TIMEOUT, expect_failure, expect_success, kill_and_wipe};
use crate::faults::oracle::OracleWriter;

async fn status(metadata: &str) -> Result<Value> {
    let printed = expect_success(&["status", "--json", "--metadata", metadata]).await?;
    Ok(serde_json::from_str(&printed)?)
}

/// Returns the IDs of the voting members.
async fn voters(metadata: &str) -> Result<Vec<u64>> {
    let status = status(metadata).await?;
    let members = status["members"].as_array().context("no members")?;
    let voters = members.iter().filter(|member| member["voter"] == true);
    Ok(voters.filter_map(|member| member["id"].as_u64()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn replaces_wiped_members_without_creating_a_second_cluster() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let metadata = cluster.metadata_addresses();
    let id = status(&metadata).await?["cluster_id"].as_str().context("no id")?.to_owned();
    let writer = OracleWriter::with_rate(cluster.ingester()?, 1_000.0).await?;

    for (member, name) in [(1, "metadata-1"), (2, "metadata-2"), (3, "metadata-3")] {
        let address = cluster.member(name)?.rpc.clone().context("no address")?;
        let self_replace_error =
            expect_failure(&["replace", &member.to_string(), &address, "--metadata", &metadata]).await?;
        ensure!(self_replace_error.contains("nothing to replace"), "{self_replace_error}");

        kill_and_wipe(&mut cluster, name).await?;
        cluster.respawn(name, &[], &[])?;
        let http = TestClient::new(&cluster.member(name)?.http);
        // The wiped member discovers the existing cluster, and its readiness endpoint suggests the `replace`
        // command.
        eventually(TIMEOUT, || async {
            let ready = http.get("/health/ready", &[]).await?.text();
            let suggested_command = format!("tricord cluster replace {member} {address}");
            ensure!(ready.contains(&suggested_command), "{ready}");
            ensure!(!ready.contains(&id), "the unauthenticated probe reveals the cluster ID: {ready}");
            Ok(())
        })
        .await?;
        ensure!(
            cluster.process(name)?.log().contains("expects member"),
            "the log does not report that the cluster expects a member at this address"
        );

        // `init` through the wiped member finds the existing cluster, with or without the addresses of the
        // other members.
        let others = metadata.split(',').filter(|other| *other != address);
        let wiped_member_first =
            std::iter::once(address.as_str()).chain(others).collect::<Vec<_>>().join(",");
        eventually(TIMEOUT, || async {
            let printed = expect_success(&["init", "--if-absent", "--metadata", &wiped_member_first]).await?;
            ensure!(printed.contains(&format!("cluster {id} already exists")), "{printed}");
            // Retry, because the lost member still counts as reachable shortly after its last heartbeat.
            ensure!(printed.contains("is unreachable"), "the lost member is not reported: {printed}");
            Ok(())
        })
        .await?;
        for addresses in [&wiped_member_first, &address] {
            let error = expect_failure(&["init", "--metadata", addresses]).await?;
            ensure!(error.contains("already exists") && error.contains(&id), "{error}");
        }
        let error = expect_failure(&["join", &address, "--metadata", &metadata]).await?;
        ensure!(error.contains(&format!("tricord cluster replace {member} {address}")), "{error}");

        // The replacement gets a new ID and restores three voters. Running the command again changes nothing.
        for _ in 0..2 {
            let printed =
                expect_success(&["replace", &member.to_string(), &address, "--metadata", &metadata]).await?;
            ensure!(printed.contains("3 voting members; the group can tolerate the loss of 1"), "{printed}");
        }
        let voters = voters(&metadata).await?;
        ensure!(
            voters.len() == 3 && !voters.contains(&member) && voters.contains(&(member + 3)),
            "{voters:?}"
        );
        eventually(TIMEOUT, || http.ready()).await?;
    }
    ensure!(status(&metadata).await?["cluster_id"] == id.as_str(), "the cluster ID changed");

    // Removing a member is rejected if the remaining members would have no quorum.
    cluster.kill("metadata-1").await?;
    let error = expect_failure(&["remove", "5", "--metadata", &metadata]).await?;
    ensure!(error.contains("these members are unreachable: 4"), "{error}");
    ensure!(voters(&metadata).await?.len() == 3, "a member was removed");
    cluster.restart("metadata-1").await?;

    let ack_log = writer.finish().await?;
    let proxy = cluster.proxy()?;
    eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await
}

/// Members with `--create-cluster` create exactly one cluster, regardless of when each of them starts.
#[tokio::test(flavor = "multi_thread")]
async fn members_create_the_cluster_exactly_once() -> Result<()> {
    let (dir, port) = (tempfile::tempdir()?, tricord_testkit::free_base_port(6)?);
    let address = |index: u16| format!("127.0.0.1:{}", port + index);
    let metadata = (0..3).map(address).collect::<Vec<_>>().join(",");
    let start = |index: u16| {
        let args = [
            "metadata".to_owned(),
            "--create-cluster".to_owned(),
            format!("--metadata={metadata}"),
            format!("--rpc-listen={}", address(index)),
            format!("--http-listen={}", address(index + 3)),
            format!("--data-dir={}", dir.path().join(index.to_string()).display()),
        ];
        let log = dir.path().join(format!("{index}.log"));
        tricord_testkit::TestProcess::start(&index.to_string(), std::path::Path::new(BINARY), &args, &log)
    };
    let status = async || -> Result<serde_json::Value> {
        Ok(serde_json::from_str(&expect_success(&["status", "--json", "--metadata", &metadata]).await?)?)
    };
    let mut members = vec![start(0)?, start(1)?];
    let check_waiting = async || {
        let client = tricord_testkit::TestClient::new(&address(3));
        let text = client.get("/health/ready", &[]).await?.text();
        ensure!(text.contains("as soon as all members"), "{text}");
        Ok(())
    };
    eventually(TIMEOUT, check_waiting).await?;
    members.push(start(2)?);
    let cluster_id = eventually(TIMEOUT, status).await?["cluster_id"].clone();
    ensure!(cluster_id.as_str().is_some_and(|id| !id.is_empty()), "{cluster_id}");
    // The member that created the cluster restarts with an empty disk. It must not create a second cluster.
    members[0].kill().await?;
    std::fs::remove_dir_all(dir.path().join("0"))?;
    members[0] = start(0)?;
    let check_cluster_detected = async || {
        let log = members[0].log();
        ensure!(log.contains("not creating a cluster"), "{log}");
        Ok(())
    };
    eventually(TIMEOUT, check_cluster_detected).await?;
    ensure!(eventually(TIMEOUT, status).await?["cluster_id"] == cluster_id, "a second cluster was created");
    Ok(())
}
