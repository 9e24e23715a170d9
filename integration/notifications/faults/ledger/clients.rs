//! Sends requests to the ingesters and proxies in turn, and retries them as a client behind a load balancer does.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, ensure};
use tokio::sync::Semaphore;
use tricord_testkit::{LocalCluster, TestClient, eventually, items};

use super::source::COMPLETING_GROUPS;
use crate::notifications::TIMEOUT;

/// Limits the connections that pile up during a failover.
const MAX_CONCURRENT_REQUESTS: usize = 32;

/// The clients for the processes of one role. Their timeout outlasts a pause, so a process never handles a request
/// after its retry.
pub(super) struct ClientPool {
    pub(super) members: Vec<(&'static str, TestClient)>,
    next: AtomicUsize,
    permits: Semaphore,
}

impl ClientPool {
    fn new(cluster: &LocalCluster, names: [&'static str; 2]) -> Result<Self> {
        let mut members = Vec::new();
        for name in names {
            members.push((name, TestClient::new(&cluster.member(name)?.http)));
        }
        Ok(Self { members, next: AtomicUsize::new(0), permits: Semaphore::new(MAX_CONCURRENT_REQUESTS) })
    }

    /// Repeats `request` until it succeeds.
    pub(super) async fn retry<T, F>(&self, request: impl Fn(TestClient) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let _permit = self.permits.acquire().await?;
        let mut index = self.next.fetch_add(1, Ordering::Relaxed);
        eventually(TIMEOUT, || {
            index += 1;
            request(self.members[index % self.members.len()].1.clone())
        })
        .await
    }
}

pub(super) struct ClusterClients {
    pub(super) ingesters: ClientPool,
    pub(super) proxies: ClientPool,
}

impl ClusterClients {
    pub(super) fn new(cluster: &LocalCluster) -> Result<Self> {
        Ok(Self {
            ingesters: ClientPool::new(cluster, ["ingester-1", "ingester-2"])?,
            proxies: ClientPool::new(cluster, ["proxy-1", "proxy-2"])?,
        })
    }

    /// Waits until every rule has run once.
    pub(super) async fn wait_for_rules(&self) -> Result<()> {
        self.wait_for_evaluations(0).await?;

        let check = |proxy: TestClient| async move {
            let response = proxy.get_json("/api/v1/rules", &[]).await?;
            let groups = items(&response["data"]["groups"]);
            let is_healthy =
                groups.iter().flat_map(|group| items(&group["rules"])).all(|rule| rule["health"] == "ok");
            ensure!(is_healthy, "not all rules are healthy: {response}");
            anyhow::Ok(())
        };
        self.proxies.retry(check).await
    }

    /// Waits until every group with alerts has completed an evaluation after `after_ms`.
    pub(super) async fn wait_for_evaluations(&self, after_ms: i64) -> Result<()> {
        let query = &format!("count(tricord_rule_group_completed * 1000 > {after_ms})");
        let check = |proxy: TestClient| async move {
            let groups = proxy.value(query, None).await?;
            ensure!(groups == COMPLETING_GROUPS, "{query} is {groups}");
            anyhow::Ok(())
        };
        self.proxies.retry(check).await
    }

    /// Runs a query whose results have the label `seed`.
    pub(super) async fn values_by_seed(&self, query: &str) -> Result<BTreeMap<u64, f64>> {
        let request =
            |proxy: TestClient| async move { proxy.api("/api/v1/query", &[("query", query)]).await };
        let data = self.proxies.retry(request).await?;

        let mut values: BTreeMap<u64, f64> = BTreeMap::new();
        for series in items(&data["result"]) {
            let seed = series["metric"]["seed"].as_str().with_context(|| format!("no seed in {series}"))?;
            values.insert(seed.parse()?, series["value"][1].as_str().context("no value")?.parse()?);
        }
        Ok(values)
    }
}
