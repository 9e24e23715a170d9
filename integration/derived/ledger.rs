//! The requests of a batch of seeds, and the figures that they must yield.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use rand::Rng;
use rand::rngs::StdRng;
use serde_json::Value;
use tricord_testkit::{TestClient, eventually};

use super::check::Check;
use super::{MAX_CONCURRENT_REQUESTS, TIMEOUT};

/// The traffic is sent in rounds. A round starts after the previous one was acknowledged.
pub(super) const ROUNDS: usize = 5;
const RESEND_PROBABILITY: f64 = 0.3;
const MAX_REPORTED_DIFFERENCES: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Server {
    EntryPoint,
    Member,
    Replica,
}

/// The receiver of a payload.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) server: Server,
    pub(super) tenant: String,
}

impl Target {
    pub(super) fn local(tenant: &str) -> Self {
        Self { server: Server::EntryPoint, tenant: tenant.to_owned() }
    }
}

/// Data that arrives in one request.
#[derive(Clone)]
pub(super) enum Payload {
    /// Elements of `resourceSpans`.
    Spans(Vec<Value>),
    /// Lines in the Prometheus text format.
    Samples(String),
    /// A `push.v1` request.
    Profile(Vec<u8>),
}

/// The payloads of one round for one target.
#[derive(Default)]
struct Delivery {
    spans: Vec<Value>,
    samples: String,
    profiles: Vec<u8>,
}

impl Delivery {
    fn add(&mut self, payload: Payload) {
        match payload {
            Payload::Spans(resources) => self.spans.extend(resources),
            Payload::Samples(lines) => self.samples.push_str(&lines),
            Payload::Profile(body) => self.profiles.extend(body),
        }
    }

    async fn send(&self, client: &TestClient) -> Result<()> {
        if !self.spans.is_empty() {
            client.export_traces(&self.spans).await?;
        }
        if !self.samples.is_empty() {
            client.import(&self.samples).await?;
        }
        if !self.profiles.is_empty() {
            let headers = [("Content-Type", "application/proto")];
            client.post("/push.v1.PusherService/Push", &headers, self.profiles.clone()).await?.success()?;
        }
        Ok(())
    }
}

#[derive(Default)]
pub(super) struct Ledger {
    /// The start of the batch, to which all generated timestamps are relative.
    pub(super) now_ms: i64,
    /// For each round, the lines that get a timestamp that their roll-up has just passed.
    pub(super) late_samples: [Vec<String>; ROUNDS],
    deliveries: [BTreeMap<Target, Delivery>; ROUNDS],
    /// Keyed by the request.
    checks: BTreeMap<String, Check>,
}

impl Ledger {
    pub(super) fn new(now_ms: i64) -> Self {
        Self { now_ms, ..Self::default() }
    }

    /// Schedules a payload for one of `rounds`, so it is late or early relative to others. Some payloads are resent
    /// in a later round, batched with other data.
    pub(super) fn add(&mut self, rng: &mut StdRng, target: &Target, rounds: Range<usize>, payload: Payload) {
        let first = rng.random_range(rounds.clone());
        if first + 1 < rounds.end && rng.random_bool(RESEND_PROBABILITY) {
            let later = rng.random_range(first + 1..rounds.end);
            self.deliveries[later].entry(target.clone()).or_default().add(payload.clone());
        }
        self.deliveries[first].entry(target.clone()).or_default().add(payload);
    }

    /// Adds the figures of a check to those of the same request, so that one query can cover all seeds of a tenant.
    pub(super) fn expect(&mut self, mut check: Check) {
        let figures = std::mem::take(&mut check.expected);
        let merged = self.checks.entry(check.to_string()).or_insert(check);
        for (key, value) in figures {
            merged.add(key, value);
        }
    }

    /// Sends the requests of a round, and retries each until it is acknowledged.
    pub(super) async fn send_round(&self, round: usize, clients: &[TestClient; 3]) -> Result<()> {
        let sends = self.deliveries[round].iter().map(|(target, delivery)| async move {
            let client = clients[target.server as usize].clone().with_tenant(&target.tenant);
            let result = eventually(TIMEOUT, || delivery.send(&client)).await;
            result.with_context(|| format!("cannot send round {round} to {target:?}"))
        });
        stream::iter(sends).buffer_unordered(MAX_CONCURRENT_REQUESTS).try_collect().await
    }

    /// Runs all checks, and repeats those that fail until they have passed too.
    pub(super) async fn verify(&self, client: &TestClient) -> Result<()> {
        let pending = RefCell::new(Vec::from_iter(self.checks.values()));

        eventually(TIMEOUT, || async {
            let runs =
                pending.take().into_iter().map(|check| async move { (check, check.run(client).await) });
            let mut outcomes: Vec<_> = stream::iter(runs).buffered(MAX_CONCURRENT_REQUESTS).collect().await;
            outcomes.retain(|(_, differences)| !differences.is_empty());
            pending.borrow_mut().extend(outcomes.iter().map(|(check, _)| *check));

            let per_check = (MAX_REPORTED_DIFFERENCES / outcomes.len().max(1)).max(1);
            let mut report = String::new();
            for (check, differences) in outcomes.iter().take(MAX_REPORTED_DIFFERENCES) {
                let shown = differences[..per_check.min(differences.len())].join("\n    ");
                report.push_str(&format!("\n{check}\n    {shown}"));
            }
            ensure!(outcomes.is_empty(), "{} queries differ from the ledger:{report}", outcomes.len());
            Ok(())
        })
        .await
    }
}
