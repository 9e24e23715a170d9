//! Metadata members that start with an empty disk, either at bootstrap or after losing their volume.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{Client, LocalCluster, Shape, eventually};

use super::{BINARY, LIMIT, fails, lose, succeeds};
use crate::faults::oracle::Writer;

async fn status(metadata: &str) -> Result<Value> {
    let said = succeeds(&["status", "--json", "--metadata", metadata]).await?;
    Ok(serde_json::from_str(&said)?)
}

/// Returns the IDs of the voting members.
async fn voters(metadata: &str) -> Result<Vec<u64>> {
    let status = status(metadata).await?;
    let members = status["members"].as_array().context("no members")?;
    let voters = members.iter().filter(|member| member["voter"] == true);
    Ok(voters.filter_map(|member| member["id"].as_u64()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_disks_are_replaced_at_their_addresses_and_never_make_a_second_cluster() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let metadata = cluster.metadata_addresses();
    let id = status(&metadata).await?["cluster_id"].as_str().context("no id")?.to_owned();
    let writer = Writer::start(cluster.ingester()?);

    for (member, name) in [(1, "metadata-1"), (2, "metadata-2"), (3, "metadata-3")] {
        let address = cluster.member(name)?.rpc.clone().context("no address")?;
        let itself = fails(&["replace", &member.to_string(), &address, "--metadata", &metadata]).await?;
        ensure!(itself.contains("nothing is to be replaced"), "{itself}");

        lose(&mut cluster, name).await?;
        cluster.start_again(name, &[], &[])?;
        let http = Client::new(&cluster.member(name)?.http);
        // The wiped member discovers the existing cluster, and its readiness endpoint suggests the `replace`
        // command.
        eventually(LIMIT, || async {
            let ready = http.get("/health/ready", &[]).await?.text();
            let wanted = format!("tricord cluster replace {member} {address}");
            ensure!(ready.contains(&wanted), "{ready}");
            Ok(())
        })
        .await?;
        ensure!(cluster.process(name)?.log().contains("has member"), "the log does not say so");

        // `init` through the wiped member finds the existing cluster, with or without the addresses of the
        // other members.
        let others = metadata.split(',').filter(|other| *other != address);
        let first = std::iter::once(address.as_str()).chain(others).collect::<Vec<_>>().join(",");
        eventually(LIMIT, || async {
            let there = succeeds(&["init", "--if-absent", "--metadata", &first]).await?;
            ensure!(there.contains(&format!("cluster {id} exists already")), "{there}");
            // Retry, because the lost member still counts as reachable shortly after its last heartbeat.
            ensure!(there.contains("does not answer"), "the lost member is not told: {there}");
            Ok(())
        })
        .await?;
        for named in [&first, &address] {
            let refused = fails(&["init", "--metadata", named]).await?;
            ensure!(refused.contains("exists already") && refused.contains(&id), "{refused}");
        }
        let refused = fails(&["join", &address, "--metadata", &metadata]).await?;
        ensure!(refused.contains(&format!("tricord cluster replace {member} {address}")), "{refused}");

        // The replacement gets a new ID and restores three voters. Running the command again changes nothing.
        for _ in 0..2 {
            let said = succeeds(&["replace", &member.to_string(), &address, "--metadata", &metadata]).await?;
            ensure!(said.contains("3 members vote, and 1 may be lost"), "{said}");
        }
        let voters = voters(&metadata).await?;
        ensure!(
            voters.len() == 3 && !voters.contains(&member) && voters.contains(&(member + 3)),
            "{voters:?}"
        );
        eventually(LIMIT, || http.ready()).await?;
    }
    ensure!(status(&metadata).await?["cluster_id"] == id.as_str(), "another cluster");

    // Removing a member is rejected if the remaining members would have no quorum.
    cluster.kill("metadata-1").await?;
    let refused = fails(&["remove", "5", "--metadata", &metadata]).await?;
    ensure!(refused.contains("4 would not answer"), "{refused}");
    ensure!(voters(&metadata).await?.len() == 3, "a member is gone");
    cluster.restart("metadata-1").await?;

    let written = writer.finish().await?;
    let proxy = cluster.proxy()?;
    eventually(LIMIT, || written.check_kept(&proxy)).await
}

/// Members with `--create-cluster` create exactly one cluster, regardless of when each of them starts.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_created_by_its_members() -> Result<()> {
    let (dir, port) = (tempfile::tempdir()?, tricord_testkit::free_base_port(6)?);
    let address = |at: u16| format!("127.0.0.1:{}", port + at);
    let metadata = (0..3).map(address).collect::<Vec<_>>().join(",");
    let start = |at: u16| {
        let args = [
            "metadata".to_owned(),
            "--create-cluster".to_owned(),
            format!("--metadata={metadata}"),
            format!("--rpc-listen={}", address(at)),
            format!("--http-listen={}", address(at + 3)),
            format!("--data-dir={}", dir.path().join(at.to_string()).display()),
        ];
        let log = dir.path().join(format!("{at}.log"));
        tricord_testkit::Process::start(&at.to_string(), std::path::Path::new(BINARY), &args, &log)
    };
    let status = async || -> Result<serde_json::Value> {
        Ok(serde_json::from_str(&succeeds(&["status", "--json", "--metadata", &metadata]).await?)?)
    };
    let mut members = vec![start(0)?, start(1)?];
    let waits = async || {
        let client = tricord_testkit::Client::new(&address(3));
        let text = client.get("/health/ready", &[]).await?.text();
        ensure!(text.contains("once all members"), "{text}");
        Ok(())
    };
    eventually(LIMIT, waits).await?;
    members.push(start(2)?);
    let created = eventually(LIMIT, status).await?["cluster_id"].clone();
    ensure!(created.as_str().is_some_and(|id| !id.is_empty()), "{created}");
    // The member that created the cluster restarts with an empty disk. It must not create a second cluster.
    members[0].kill().await?;
    std::fs::remove_dir_all(dir.path().join("0"))?;
    members[0] = start(0)?;
    let is_known = async || {
        let log = members[0].log();
        ensure!(log.contains("no cluster is created"), "{log}");
        Ok(())
    };
    eventually(LIMIT, is_known).await?;
    ensure!(eventually(LIMIT, status).await?["cluster_id"] == created, "there is another one");
    Ok(())
}
