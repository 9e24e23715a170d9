//! Stops and restarts one process at a time, and records the periods of planned and unplanned failovers.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use parking_lot::Mutex;
use tricord_runtime::now_ms;
use tricord_testkit::{LocalCluster, TestClient};

use super::clients::ClusterClients;
use super::schedule::{Fault, StopMethod, StopTarget};
use crate::notifications::TIMEOUT;
use crate::notifications::api_clients::AlertmanagerApi;
use crate::notifications::faults::failover::find_lease_holder;

/// A notification that arrives this long before a failover may not have been committed yet.
const MARGIN_BEFORE_MS: i64 = 1_000;
/// Time for the leases to be rebalanced, and for their new holders to send.
const MARGIN_AFTER_MS: i64 = 3_000;
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// If two responses of a proxy are further apart, it may have lost its leases.
const MAX_PROBE_GAP_MS: i64 = 1_500;
/// At two intervals, a group has to catch up as it does after a failover.
const MAX_RULE_LAG_S: f64 = 3.4;

/// The faults of a batch. Times are Unix milliseconds.
#[derive(Default)]
pub(super) struct FaultLog {
    stops: Mutex<Vec<String>>,
    failovers: Mutex<Vec<RangeInclusive<i64>>>,
}

impl FaultLog {
    pub(super) fn failovers(&self) -> Vec<RangeInclusive<i64>> {
        self.failovers.lock().clone()
    }

    fn add_failover(&self, start_ms: i64) {
        self.failovers.lock().push(start_ms - MARGIN_BEFORE_MS..=now_ms() + MARGIN_AFTER_MS);
    }

    /// Applies each fault, and waits until rules and notifications have recovered from it.
    pub(super) async fn apply(
        &self,
        faults: &[Fault],
        cluster: &mut LocalCluster,
        clients: &ClusterClients,
    ) -> Result<()> {
        for fault in faults {
            tokio::time::sleep(fault.delay).await;
            let name = match fault.target {
                StopTarget::NotifyingProxy => find_lease_holder(&clients.proxies.members).await?,
                StopTarget::Process(name) => name,
            };

            let start_ms = now_ms();
            self.stops.lock().push(format!("{:?} {name} at {start_ms}", fault.method));
            interrupt(cluster, name, fault).await?;

            clients.wait_for_evaluations(now_ms()).await.context("the rules did not recover")?;
            find_lease_holder(&clients.proxies.members).await?;
            if !name.starts_with("ingester") {
                self.add_failover(start_ms);
            }
        }
        Ok(())
    }

    /// Records the unplanned failovers of an overloaded machine: the periods in which a proxy was slow or the rules
    /// were behind. Never returns.
    pub(super) async fn detect_stalls(&self, clients: &ClusterClients) {
        join_all(clients.proxies.members.iter().map(|(_, proxy)| self.watch_proxy(proxy))).await;
    }

    async fn watch_proxy(&self, proxy: &TestClient) {
        let (mut healthy_ms, mut has_failed) = (now_ms(), false);
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            if probe(proxy).await.is_err() {
                has_failed = true;
                continue;
            }

            if has_failed || now_ms() - healthy_ms > MAX_PROBE_GAP_MS {
                self.add_failover(healthy_ms);
            }
            (healthy_ms, has_failed) = (now_ms(), false);
        }
    }
}

impl fmt::Display for FaultLog {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stops = self.stops.lock().join(", ");
        write!(out, "the faults [{stops}] and the failovers {:?}", self.failovers())
    }
}

/// Checks that a proxy reaches the metadata quorum, and that the rules run on time.
async fn probe(proxy: &TestClient) -> Result<()> {
    AlertmanagerApi::for_tricord(proxy.clone()).get("silences?filter=alertname%3Dnone").await?;

    let lag_s = proxy.value("time() - min(tricord_rule_group_completed)", None).await?;
    ensure!(lag_s <= MAX_RULE_LAG_S, "the rules are {lag_s} seconds behind");
    Ok(())
}

/// Stops a process and brings it back.
async fn interrupt(cluster: &mut LocalCluster, name: &str, fault: &Fault) -> Result<()> {
    match fault.method {
        StopMethod::Kill => {
            cluster.kill(name).await?;
            tokio::time::sleep(fault.downtime).await;
            cluster.restart(name).await
        }
        StopMethod::Pause => {
            cluster.process(name)?.pause()?;
            tokio::time::sleep(fault.downtime).await;
            cluster.process(name)?.resume()
        }
        StopMethod::Terminate => {
            cluster.process(name)?.terminate(TIMEOUT).await?;
            cluster.restart(name).await
        }
    }
}
