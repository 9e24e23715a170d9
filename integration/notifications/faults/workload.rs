//! Continuous alerts, silences and acknowledgements through all proxies, and the checks that none was lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt};
use serde_json::{Value, json};
use tokio::time::MissedTickBehavior;
use tricord_testkit::{TestClient, eventually, items};

use crate::notifications::TIMEOUT;
use crate::notifications::api_clients::{AlertmanagerApi, OnCallApi, id_of};
use crate::notifications::fixture::{api_clients, paging_labels, sent_to};
use crate::webhook_receiver::{ReceivedRequest, WebhookReceiver};

/// The chains of the workload. It acknowledges the pages of `first-pager`, and ignores those of
/// `second-pager`.
pub(super) const CHAINS: &str = "
escalation_chains:
  acknowledged:
    receivers: [first-pager]
    steps: [{schedules: [primary], wait: 1h}]
    fallback_receiver: fallback
  ignored:
    receivers: [second-pager]
    steps: [{schedules: [primary], wait: 1s}, {people: [substitute], wait: 1s}]
    fallback_receiver: fallback
";
const BATCH_INTERVAL: Duration = Duration::from_millis(400);
const MAX_CONCURRENT_BATCHES: usize = 8;
/// Time after which a request to a paused proxy goes to the next one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends requests to the proxies in turn, and retries them as a client behind a load balancer does.
pub(super) struct ProxyPool {
    clients: Vec<TestClient>,
    next: AtomicUsize,
}

impl ProxyPool {
    pub(super) fn new(clients: impl Iterator<Item = TestClient>) -> Self {
        let clients = clients.map(|client| client.with_timeout(REQUEST_TIMEOUT));
        Self { clients: clients.collect(), next: AtomicUsize::new(0) }
    }

    fn next_client(&self) -> TestClient {
        self.clients[self.next.fetch_add(1, Ordering::Relaxed) % self.clients.len()].clone()
    }

    /// Posts an alert, and returns whether a request timed out. A paused proxy can still process that
    /// request.
    async fn fire(&self, labels: &Value) -> Result<bool> {
        let has_timed_out = AtomicBool::new(false);
        eventually(TIMEOUT, || async {
            let started = Instant::now();
            let result = AlertmanagerApi::for_tricord(self.next_client()).fire(labels).await;
            has_timed_out.fetch_or(started.elapsed() >= REQUEST_TIMEOUT, Ordering::Relaxed);
            result
        })
        .await?;
        Ok(has_timed_out.into_inner())
    }

    async fn resolve(&self, labels: &Value) -> Result<()> {
        eventually(TIMEOUT, || async {
            AlertmanagerApi::for_tricord(self.next_client()).resolve(labels).await
        })
        .await
    }

    async fn silence(&self, alertname: &str) -> Result<String> {
        eventually(TIMEOUT, || async {
            AlertmanagerApi::for_tricord(self.next_client()).silence(alertname).await
        })
        .await
    }

    async fn acknowledge(&self, page_id: &str) -> Result<Value> {
        eventually(TIMEOUT, || async { OnCallApi::new(self.next_client()).acknowledge(page_id).await }).await
    }
}

/// The changes of one batch that the cluster has confirmed. The names of its alerts end with `number`.
pub(super) struct ConfirmedBatch {
    number: usize,
    silence_id: String,
    page_id: String,
    is_resolved: bool,
}

async fn send_batch(pool: &ProxyPool, receiver: &WebhookReceiver, number: usize) -> Result<ConfirmedBatch> {
    let name = |prefix: &str| format!("{prefix}{number}");
    pool.fire(&json!({"alertname": name("Firing")})).await?;
    // A late duplicate of this request would make the alert fire again.
    let is_resolved = !pool.fire(&json!({"alertname": name("Resolved")})).await?;
    pool.fire(&paging_labels(&name("Acknowledged"))).await?;
    pool.fire(&json!({"alertname": name("Ignored"), "pager": "second-pager"})).await?;
    let silence_id = pool.silence(&name("Silenced")).await?;
    pool.fire(&json!({"alertname": name("Silenced")})).await?;

    let page = receiver.wait_for(sent_to("first-responder", &name("Acknowledged"))).await?;
    let page_id = page.text("/page/id").to_owned();
    pool.acknowledge(&page_id).await?;
    receiver.wait_for(sent_to("team", &name("Resolved"))).await?;
    if is_resolved {
        pool.resolve(&json!({"alertname": name("Resolved")})).await?;
    }
    Ok(ConfirmedBatch { number, silence_id, page_id, is_resolved })
}

/// Sends batches until `stop` is set. Batches overlap, so that requests continue during a failover.
pub(super) async fn send_batches(
    pool: &ProxyPool,
    receiver: &WebhookReceiver,
    stop: &AtomicBool,
) -> Result<Vec<ConfirmedBatch>> {
    let mut ticker = tokio::time::interval(BATCH_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    futures::stream::poll_fn(|context| ticker.poll_tick(context).map(Some))
        .take_while(|_| std::future::ready(!stop.load(Ordering::Relaxed)))
        .enumerate()
        .map(|(number, _)| send_batch(pool, receiver, number))
        .buffer_unordered(MAX_CONCURRENT_BATCHES)
        .try_collect()
        .await
}

/// Identifies a notification by its path, `alertname` and status.
fn notification_name(request: &ReceivedRequest) -> String {
    format!("{} {} {}", request.path, request.text("/groupLabels/alertname"), request.text("/status"))
}

fn expected_notifications(batches: &[ConfirmedBatch]) -> BTreeSet<String> {
    let firing = [
        "team Firing",
        "team Resolved",
        "first-responder Acknowledged",
        "first-responder Ignored",
        "substitute Ignored",
        "fallback Ignored",
    ];
    let mut names = BTreeSet::new();
    for batch in batches {
        names.extend(firing.map(|prefix| format!("{prefix}{} firing", batch.number)));
        names.extend(batch.is_resolved.then(|| format!("team Resolved{} resolved", batch.number)));
    }
    names
}

/// Checks that exactly the expected notifications arrive, each with a key and a body that all its repeats
/// share. Returns the number of notifications and of repeats.
pub(super) async fn check_notifications(
    receiver: &WebhookReceiver,
    batches: &[ConfirmedBatch],
) -> Result<(usize, usize)> {
    let expected = expected_notifications(batches);
    eventually(TIMEOUT, || async {
        // A held request does not count, because its sender was stopped before the response.
        let accepted = receiver.filter(|request| !request.is_scripted);
        let delivered: BTreeSet<String> = accepted.iter().map(|request| notification_name(request)).collect();
        let lost: Vec<&String> = expected.difference(&delivered).collect();
        ensure!(lost.is_empty(), "lost notifications: {lost:?}");
        Ok(())
    })
    .await?;

    let requests = receiver.requests();
    let mut first_attempts: BTreeMap<String, &Arc<ReceivedRequest>> = BTreeMap::new();
    for request in &requests {
        let name = notification_name(request);
        ensure!(expected.contains(&name), "unexpected notification: {request:?}");
        let first = first_attempts.entry(name).or_insert(request);
        ensure!(
            first.header("Idempotency-Key") == request.header("Idempotency-Key")
                && first.body["alerts"] == request.body["alerts"],
            "a repeat differs from the first attempt: {first:?} {request:?}"
        );
    }
    let keys: BTreeSet<&str> = requests.iter().map(|request| request.header("Idempotency-Key")).collect();
    ensure!(keys.len() == expected.len(), "{} keys for {} notifications", keys.len(), expected.len());
    Ok((expected.len(), requests.len() - expected.len()))
}

/// Checks that a proxy reports every confirmed silence and acknowledgement, also in the history.
pub(super) async fn check_state(proxy: &TestClient, batches: &[ConfirmedBatch]) -> Result<()> {
    let (alerts, on_call) = api_clients(proxy);
    let silences = alerts.get("silences").await?;
    let active = items(&silences).iter().filter(|silence| silence["status"]["state"] == "active");
    let active = active.map(id_of).collect::<Result<BTreeSet<&str>>>()?;
    let pages = on_call.get("pages?state=acknowledged&limit=5000").await?;
    let acknowledged = items(&pages["pages"]).iter().map(id_of).collect::<Result<BTreeSet<&str>>>()?;
    let history = on_call.get("history?event=page_acknowledged&event=silence_created&limit=5000").await?;
    let events = items(&history["events"]).iter();
    let recorded: BTreeSet<&str> =
        events.filter_map(|event| event["page"].as_str().or(event["silence"].as_str())).collect();
    for batch in batches {
        for (id, current) in [(batch.silence_id.as_str(), &active), (batch.page_id.as_str(), &acknowledged)] {
            current.get(id).with_context(|| format!("{id} of batch {} is lost", batch.number))?;
            recorded
                .get(id)
                .with_context(|| format!("{id} of batch {} is not in the history", batch.number))?;
        }
    }
    Ok(())
}
