//! The configuration store: restore, recovery, concurrent edits and upgrades.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use prost::Message;
use serde_json::json;
use tricord_metadata_client::{ClusterHandle, Dialer, RecordChange, TcpDialer, convert, namespaces};
use tricord_model::Tenant;
use tricord_testkit::{
    ClusterTopology, LocalCluster, SingleProcess, TestClient, eventually, http_client_builder,
};
use tricord_wire::proto::datanode::ReadMirrorRequest;
use tricord_wire::proto::metadata::{InitRequest, MirroredCollection};

use crate::BINARY;
use crate::backup::{backup, restore};
use crate::faults::run_tricord;
use crate::rules::write_file;

const TIMEOUT: Duration = Duration::from_secs(60);
const RULES: &str = "/prometheus/config/v1/rules/shop";
const SILENCES: &str = "/alertmanager/api/v2/silences";
const TAGS: &str = "/api/v1/tags";
const POLICIES: &str = "/api/v1/agents/policies";
/// The number of concurrent edits.
const WRITERS: usize = 6;

fn notification_flag(dir: &Path) -> Result<String> {
    let path = write_file(dir, "alertmanager.yaml", "route: {receiver: team}\nreceivers: [{name: team}]\n")?;
    Ok(format!("--alertmanager-config={}", path.display()))
}

async fn start_cluster(binary: &str, dir: &Path) -> Result<(LocalCluster, [TestClient; 2])> {
    let mut topology = ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        proxies: 2,
        shards: 2,
        replicas: 1,
        min_insync: 1,
        ..ClusterTopology::default()
    };
    topology.flags.push(notification_flag(dir)?);

    let cluster = LocalCluster::start(binary, &topology).await?;
    let proxies = [cluster.proxy()?, TestClient::new(&cluster.member("proxy-2")?.http)];
    Ok((cluster, proxies))
}

async fn connect(metadata: &str) -> Result<ClusterHandle> {
    let store = ClusterHandle::connect(&[metadata.to_owned()])?;
    store.wait_ready(TIMEOUT).await?;
    Ok(store)
}

fn rule_group(name: &str, value: usize) -> String {
    format!("name: {name}\nrules: [{{record: constant, expr: vector({value})}}]\n")
}

fn tag_table(tag: &str, value: usize) -> String {
    format!("service,{tag}\nshop,team-{value}\n")
}

fn policy(value: usize) -> String {
    json!({"sampling": {"rate": 1.0 / (value + 1) as f64}}).to_string()
}

/// Creates a rule group, a silence, a tag table and an agent policy that contain `name`.
async fn write_objects(proxy: &TestClient, name: &str) -> Result<()> {
    let silence = json!({
        "matchers": [{"name": "alertname", "value": name, "isRegex": false}],
        "startsAt": jiff::Timestamp::now().to_string(),
        "endsAt": (jiff::Timestamp::now() + jiff::SignedDuration::from_hours(1)).to_string(),
        "createdBy": "operator", "comment": "maintenance",
    });

    proxy.request("POST", RULES, rule_group(name, 0)).await?.success()?;
    proxy.post_json(SILENCES, &silence).await?.success()?;
    proxy.request("PUT", &format!("{TAGS}/{name}"), tag_table(name, 0)).await?.success()?;
    proxy.request("PUT", &format!("{POLICIES}/{name}"), policy(0)).await?.success()?;
    Ok(())
}

async fn check_objects(proxy: &TestClient, names: &[String]) -> Result<()> {
    for path in [RULES, SILENCES, TAGS, POLICIES] {
        let listing = proxy.get(path, &[]).await?.success()?.text();
        ensure!(names.iter().all(|name| listing.contains(name)), "{path} lacks one of {names:?}: {listing}");
    }
    Ok(())
}

/// Returns the namespaces that backups contain.
fn backed_up_namespaces() -> impl Iterator<Item = &'static namespaces::Namespace> {
    namespaces::ALL.iter().copied().filter(|namespace| namespace.backup_prefixes != Some(&[]))
}

/// Returns a tenant's records in each namespace that backups contain.
async fn read_namespaces(store: &ClusterHandle, tenant: &Tenant) -> Result<Vec<Vec<RecordChange>>> {
    let mut contents = Vec::new();
    for namespace in backed_up_namespaces() {
        let records = store.read_records(&namespace.collection(tenant), 0, true).await?.records;
        ensure!(!records.is_empty(), "no {}", namespace.description);
        contents.push(records);
    }
    Ok(contents)
}

/// Waits until the data node has mirrored the store, and then replaces the metadata group with an empty one. It
/// leaves the recovery unfinished, as an interrupted command would, and then resumes it.
async fn lose_and_recover_metadata(cluster: &mut LocalCluster) -> Result<()> {
    let metadata = cluster.metadata_addresses();
    let node_address = cluster.member("querier-1")?.rpc.clone().context("no address")?;
    let node = TcpDialer.data_node(&node_address)?;
    let store = connect(&metadata).await?;

    let revisions = store.list_collections(TIMEOUT).await?.revisions;
    eventually(TIMEOUT, || async {
        let mut mirrored = BTreeMap::new();
        for id in node.read_mirror(ReadMirrorRequest { id: None }).await?.ids {
            let response = node.read_mirror(ReadMirrorRequest { id: Some(id) }).await?;
            let copy = MirroredCollection::decode(response.collection)?;
            mirrored.insert(copy.name, copy.revision);
        }
        ensure!(
            revisions.iter().all(|(name, revision)| mirrored.get(name) >= Some(revision)),
            "{mirrored:?}"
        );
        Ok(())
    })
    .await?;

    cluster.kill("metadata-1").await?;
    std::fs::remove_dir_all(cluster.data_dir().join("metadata-1"))?;
    cluster.respawn("metadata-1", &[], &[])?;

    let map = store.map();
    let request = InitRequest {
        members: vec![metadata.clone()],
        shards: map.shard_count(),
        replicas: map.replicas,
        min_insync: map.min_insync,
        recover: Some(convert::map_to_proto(&map)),
    };
    store.init(request, TIMEOUT).await?;
    let error = store.list_collections(Duration::from_secs(1)).await.unwrap_err();
    ensure!(error.retryable(), "{error}");

    run_tricord(&[
        "cluster",
        "recover",
        "--metadata",
        &metadata,
        "--data-nodes",
        &node_address,
        "--confirm",
        &map.cluster_id,
    ])
    .await?;

    // A running proxy could respond from its cache.
    cluster.kill("proxy-1").await?;
    cluster.restart("proxy-1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_namespace_survives_a_restore_and_the_loss_of_all_metadata_disks() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut cluster, [proxy, _]) = start_cluster(BINARY, dir.path()).await?;
    let metadata = cluster.metadata_addresses();
    let store = connect(&metadata).await?;

    let names = ["original".to_owned()];
    eventually(TIMEOUT, || write_objects(&proxy, &names[0])).await?;

    // No proxy reads this tenant, so its records need not be valid. An import takes several batches.
    let tenant = Tenant::new("unused")?;
    for namespace in backed_up_namespaces().filter(|namespace| **namespace != namespaces::RULE_GROUPS) {
        let prefix = namespace.backup_prefixes.map_or("", |prefixes| prefixes[0]);
        let records =
            (0..300).map(|n| RecordChange { key: format!("{prefix}{n}"), value: Some("{}".into()) });
        store.commit_records(&namespace.collection(&tenant), 0, 1, records.collect()).await?;
    }
    let expected = read_namespaces(&store, &tenant).await?;

    let location = dir.path().join("backup");
    backup(&metadata, &location, &[]).await?;
    let flags = ["--shards=2".to_owned(), notification_flag(dir.path())?];
    let target = SingleProcess::builder(BINARY).flags(flags).start().await?;
    restore(target.rpc(), &location).await?;

    let client = target.client();
    ensure!(read_namespaces(&connect(target.rpc()).await?, &tenant).await? == expected, "after the restore");
    eventually(TIMEOUT, || check_objects(&client, &names)).await?;

    lose_and_recover_metadata(&mut cluster).await?;
    ensure!(read_namespaces(&store, &tenant).await? == expected, "after the recovery");
    eventually(TIMEOUT, || check_objects(&proxy, &names)).await
}

async fn read_etag(proxy: &TestClient, path: &str) -> Result<String> {
    let response = proxy.get(path, &[]).await?.success()?;
    Ok(response.headers.get("etag").context("no ETag")?.to_str()?.to_owned())
}

/// Sends a request with `If-Match`, and returns the status.
async fn send_if_match(method: &str, url: String, etag: &str, body: String) -> Result<u16> {
    let request = http_client_builder().build()?.request(method.parse()?, url);
    Ok(request.header("if-match", etag).body(body).send().await?.status().as_u16())
}

/// Checks that only one of several edits of the same version of the object at `path` succeeds.
async fn check_one_edit_wins(proxies: &[TestClient; 2], path: &str, body: fn(usize) -> String) -> Result<()> {
    let (method, write_path) = if path.starts_with(RULES) { ("POST", RULES) } else { ("PUT", path) };
    let stale = read_etag(&proxies[0], path).await?;

    let edits = (1..=WRITERS).map(|n| send_if_match(method, proxies[n % 2].url(write_path), &stale, body(n)));
    let mut statuses = try_join_all(edits).await?;
    statuses.sort_unstable();
    ensure!(statuses[0] < 300 && statuses[1..] == [412; WRITERS - 1], "{path}: {statuses:?}");

    let url = proxies[0].url(path);
    ensure!(send_if_match("DELETE", url.clone(), &stale, String::new()).await? == 412, "{path}");
    let current = read_etag(&proxies[0], path).await?;
    ensure!(send_if_match("DELETE", url, &current, String::new()).await? < 300, "{path}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_edits_through_two_proxies_do_not_overwrite_each_other() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut cluster, proxies) = start_cluster(BINARY, dir.path()).await?;
    connect(&cluster.metadata_addresses()).await?;
    eventually(TIMEOUT, || write_objects(&proxies[0], "edited")).await?;

    let policy_path = format!("{POLICIES}/edited");
    check_one_edit_wins(&proxies, &format!("{RULES}/edited"), |n| rule_group("edited", n)).await?;
    check_one_edit_wins(&proxies, &format!("{TAGS}/edited"), |n| tag_table("edited", n)).await?;
    check_one_edit_wins(&proxies, &policy_path, policy).await?;

    for expected in [202, 412] {
        let request = http_client_builder().build()?.post(proxies[0].url(RULES)).header("if-none-match", "*");
        let status = request.body(rule_group("created", expected)).send().await?.status();
        ensure!(usize::from(status.as_u16()) == expected, "{status}");
    }

    // Without If-Match, each edit of a policy builds on the previous one.
    try_join_all((0..WRITERS).map(|n| proxies[n % 2].request("PUT", &policy_path, policy(n)))).await?;
    let stored = proxies[0].get(&policy_path, &[]).await?.json()?;
    ensure!(stored["data"]["revision"] == WRITERS, "{stored}");

    // Only one table can define a tag.
    let paths = [format!("{TAGS}/first"), format!("{TAGS}/second")];
    let uploads =
        proxies.iter().zip(&paths).map(|(proxy, path)| proxy.request("PUT", path, tag_table("team", 0)));
    let statuses: BTreeSet<u16> =
        try_join_all(uploads).await?.iter().map(|response| response.status).collect();
    ensure!(statuses == BTreeSet::from([200, 400]), "{statuses:?}");

    // Without a quorum, reads and a rollback work, but If-Match cannot be checked.
    cluster.kill("metadata-1").await?;
    proxies[0].get(TAGS, &[]).await?.success()?;
    let rollback_path = format!("{policy_path}/rollback");
    let (rollback, conditional) = tokio::try_join!(
        proxies[0].request("POST", &rollback_path, ""),
        send_if_match("DELETE", proxies[1].url(&policy_path), "*", String::new()),
    )?;
    ensure!(rollback.status == 200 && conditional == 503, "{conditional}, {}", rollback.text());
    Ok(())
}

/// `SOAK_OLD_BINARY` is the path of the previous release.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test; needs SOAK_OLD_BINARY"]
async fn old_and_new_proxies_share_configuration_during_an_upgrade() -> Result<()> {
    let old_binary = std::env::var("SOAK_OLD_BINARY").context("SOAK_OLD_BINARY is not set")?;
    let dir = tempfile::tempdir()?;
    let (mut cluster, proxies) = start_cluster(&old_binary, dir.path()).await?;
    let mut names = vec!["original".to_owned()];
    eventually(TIMEOUT, || write_objects(&proxies[0], &names[0])).await?;

    let metadata = cluster.metadata_addresses();
    let finalize = ["cluster", "finalize", "--metadata", &metadata];
    let error = run_tricord(&finalize).await.err().context("an old cluster was finalized")?;
    ensure!(error.to_string().contains("runs an older version"), "{error}");

    // The second proxy keeps running the old version.
    cluster.set_binary(BINARY);
    for process in ["proxy-1", "metadata-1", "querier-1"] {
        cluster.process(process)?.terminate(TIMEOUT).await?;
        cluster.restart(process).await?;
        if process == "querier-1" {
            connect(&cluster.metadata_addresses()).await?;
        }

        for proxy in &proxies {
            let name = format!("edit{}", names.len());
            eventually(TIMEOUT, || write_objects(proxy, &name)).await?;
            names.push(name);
        }
        for proxy in &proxies {
            eventually(TIMEOUT, || check_objects(proxy, &names)).await.context(process)?;
        }
    }

    lose_and_recover_metadata(&mut cluster).await?;
    eventually(TIMEOUT, || check_objects(&proxies[0], &names)).await
}
