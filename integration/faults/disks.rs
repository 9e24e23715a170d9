//! Hung, slow and failed disks on one of three hosts that run all roles. The host starts as the metadata leader.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{TestClient, TestProcess, eventually, free_ports};

use super::oracle::{OracleWriter, write_probe};
use super::{
    BINARY, QUICK_RECOVERY_FLAGS, TIMEOUT, check_healthy, check_not_in_sync, check_reported, cluster_status,
    find_primary,
};

fn compile_fault_library(root: &Path) -> Result<()> {
    fs::write(root.join("disk.c"), include_str!("faulty_disk.c"))?;
    let args = ["-shared", "-fPIC", "-Wall", "-Wextra", "-Werror", "-o", "disk.so", "disk.c"];
    ensure!(Command::new("cc").args(args).current_dir(root).status()?.success(), "cc failed");
    Ok(())
}

fn start_host(root: &Path, rpc: &str, metadata: &str) -> Result<(TestProcess, TestClient)> {
    let dir = root.join(rpc);
    fs::create_dir(&dir)?;
    let [http] = free_ports()?.map(|port| format!("127.0.0.1:{port}"));

    let mut args = vec![
        format!("LD_PRELOAD={}/disk.so", root.display()),
        format!("DISK_FAULTS={}", dir.display()),
        BINARY.to_owned(),
        "all".to_owned(),
        format!("--data-dir={}/data", dir.display()),
        format!("--metadata={metadata}"),
        format!("--rpc-listen={rpc}"),
        format!("--http-listen={http}"),
    ];
    let flags = [
        "--create-cluster",
        "--shards=12",
        "--otlp-grpc-listen=127.0.0.1:0",
        "--otlp-http-listen=127.0.0.1:0",
    ];
    args.extend(flags.into_iter().chain(QUICK_RECOVERY_FLAGS).map(str::to_owned));
    Ok((TestProcess::start(rpc, Path::new("env"), &args, &dir.join("log"))?, TestClient::new(&http)))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs LD_PRELOAD"]
async fn host_with_a_faulty_disk_is_demoted_until_it_recovers() -> Result<()> {
    let root = tempfile::tempdir()?;
    compile_fault_library(root.path())?;
    let addresses = free_ports::<3>()?.map(|port| format!("127.0.0.1:{port}"));
    let metadata = addresses.join(",");
    let hosts: Vec<_> =
        addresses.iter().map(|rpc| start_host(root.path(), rpc, &metadata)).collect::<Result<_>>()?;
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;

    let status = cluster_status(&metadata).await?;
    let members = status["members"].as_array().context("no members")?;
    let leader =
        members.iter().find(|member| member["leader"] == true).and_then(|member| member["rpc"].as_str());
    let victim = leader.context("no leader")?;
    let (_, client) = &hosts[usize::from(addresses[0] == victim)];
    let writer = OracleWriter::with_rate(client.clone(), 2_000.0).await?;

    for (fault, reason) in [("hung", "does not respond"), ("slow", "to sync"), ("failed", "cannot write")] {
        eventually(TIMEOUT, || check_healthy(&metadata)).await.context(fault)?;
        let node = eventually(TIMEOUT, || find_primary(&metadata, victim)).await?;
        let trigger = root.path().join(victim).join(fault);
        fs::write(&trigger, "")?;

        eventually(TIMEOUT, async || check_reported(&metadata, &[victim, reason]).await).await?;
        eventually(TIMEOUT, || check_not_in_sync(&metadata, node)).await.context(fault)?;
        eventually(TIMEOUT, || write_probe(client)).await.context(fault)?;
        fs::remove_file(trigger)?;
    }
    writer.finish().await?.check_stored_when_leased(client).await
}
