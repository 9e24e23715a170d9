//! Carries out the plan of one alert, and records when each step happened.

use std::time::Duration;

use anyhow::Result;
use jiff::Timestamp;
use serde_json::json;
use tricord_runtime::now_ms;
use tricord_testkit::{RemoteSeries, TestClient, items};

use super::clients::ClusterClients;
use super::inbox::Inbox;
use super::plan::{AlertPlan, SilenceEnd, WritePlan};
use super::source::{COUNTER_STEP_MS, EventBatch};
use crate::notifications::api_clients::{AlertmanagerApi, equality_matcher, id_of, silence_body};

/// A plan and what became of it. Times are Unix milliseconds.
pub(super) struct LedgerEntry {
    pub(super) plan: AlertPlan,
    pub(super) writes: Vec<AcknowledgedWrite>,
    /// The earliest time at which the silence can have ended.
    pub(super) silence_end_ms: Option<i64>,
    /// The earliest time at which the condition of a lasting alert can have ended.
    pub(super) handled_ms: Option<i64>,
}

#[derive(Debug)]
pub(super) struct AcknowledgedWrite {
    pub(super) count: i64,
    /// The time of the newest event.
    time_ms: i64,
    pub(super) sent_ms: i64,
    acknowledged_ms: i64,
}

impl LedgerEntry {
    pub(super) fn new(plan: AlertPlan) -> Self {
        Self { plan, writes: Vec::new(), silence_end_ms: None, handled_ms: None }
    }

    /// Returns the writes that were acknowledged early enough that the rule must see them. It may see the others.
    pub(super) fn timely_writes(&self) -> impl Iterator<Item = &AcknowledgedWrite> {
        let max_lateness_ms = self.plan.source.max_lateness_ms() - COUNTER_STEP_MS;
        self.writes.iter().filter(move |write| write.acknowledged_ms - write.time_ms <= max_lateness_ms)
    }

    pub(super) fn must_notify(&self) -> bool {
        !self.plan.is_quiet() && self.timely_writes().next().is_some()
    }

    /// Returns the plan, the recorded times and the notifications, for a failure message.
    pub(super) fn describe(&self, inbox: &Inbox) -> String {
        let Self { plan, writes, silence_end_ms, handled_ms } = self;
        let mut lines = vec![format!("{} of seed {}", plan.source.name(), plan.seed), format!("{plan:?}")];
        lines.extend(writes.iter().map(|write| format!("{write:?}")));
        lines.push(format!("silence ended at {silence_end_ms:?}, condition ended at {handled_ms:?}"));
        lines.extend(inbox.get(&plan.key()).iter().map(|notification| format!("{notification:?}")));
        lines.join("\n  ")
    }

    /// Carries out the plan. A notification that does not arrive only delays it, because the check reports that.
    pub(super) async fn run(
        &mut self,
        period_ms: u64,
        clients: &ClusterClients,
        inbox: &Inbox,
    ) -> Result<()> {
        sleep_ms(period_ms * self.plan.start_permille / 1000).await;
        let silence = self.plan.silence;

        if let Some(silence) = silence.filter(|silence| silence.is_early) {
            self.create_silence(silence.end, clients).await?;
        }
        for write in self.plan.writes.clone() {
            self.write_events(write, clients).await?;
        }
        if self.plan.is_quiet() {
            return Ok(());
        }

        if let Some(silence) = silence {
            if !silence.is_early {
                self.wait_for_firing(0, inbox).await;
                self.create_silence(silence.end, clients).await?;
            }
            if let SilenceEnd::Deletion { after_ms } = silence.end {
                sleep_ms(after_ms).await;
                self.delete_silence(clients).await?;
            }
        }

        if self.plan.source.is_lasting() {
            self.wait_for_firing(self.silence_end_ms.unwrap_or(0), inbox).await;
            self.end_condition(clients).await?;
        }
        Ok(())
    }

    async fn wait_for_firing(&self, since_ms: i64, inbox: &Inbox) {
        if self.must_notify() {
            drop(inbox.wait_for_firing(&self.plan.key(), since_ms).await);
        }
    }

    async fn write_events(&mut self, write: WritePlan, clients: &ClusterClients) -> Result<()> {
        sleep_ms(write.pause_ms).await;

        let sent_ms = now_ms();
        let mut time_ms = sent_ms - write.lateness_ms;
        // The samples of a series are in order.
        if let Some(previous) = self.writes.last().filter(|_| self.plan.source.is_metric()) {
            time_ms = time_ms.max(previous.time_ms + COUNTER_STEP_MS + 1);
        }
        let batch = EventBatch {
            source: self.plan.source,
            seed: self.plan.seed,
            time_ms,
            count: write.count,
            earlier_count: self.writes.iter().map(|write| write.count).sum(),
            is_harmless: self.plan.is_harmless,
        };

        clients.ingesters.retry(|client| batch.send(client)).await?;
        self.writes.push(AcknowledgedWrite {
            count: write.count,
            time_ms,
            sent_ms,
            acknowledged_ms: now_ms(),
        });

        if let Some(pause_ms) = write.retry_after_ms {
            sleep_ms(pause_ms).await;
            clients.ingesters.retry(|client| batch.send(client)).await?;
        }
        Ok(())
    }

    async fn create_silence(&mut self, end: SilenceEnd, clients: &ClusterClients) -> Result<()> {
        let key = self.plan.key();
        let matchers = &[equality_matcher("alertname", &key.alertname), equality_matcher("seed", &key.seed)];
        let create = |proxy: TestClient| async move {
            let mut body = silence_body(matchers);
            let mut end_ms = None;
            if let SilenceEnd::Expiry { after_ms } = end {
                let expiry_ms = now_ms() + after_ms;
                body["endsAt"] = json!(Timestamp::from_millisecond(expiry_ms)?.to_string());
                end_ms = Some(expiry_ms);
            }

            AlertmanagerApi::for_tricord(proxy).post_silence(&body).await?;
            anyhow::Ok(end_ms)
        };

        self.silence_end_ms = clients.proxies.retry(create).await?;
        Ok(())
    }

    /// Deletes every silence of the alert, because a retry may have created a second one.
    async fn delete_silence(&mut self, clients: &ClusterClients) -> Result<()> {
        let key = self.plan.key();
        let route = &format!("silences?filter=alertname%3D{}&filter=seed%3D{}", key.alertname, key.seed);
        let delete = |proxy: TestClient| async move {
            let api = AlertmanagerApi::for_tricord(proxy);
            let silences = api.get(route).await?;
            for silence in items(&silences) {
                api.expire_silence(id_of(silence)?).await?;
            }
            anyhow::Ok(())
        };

        self.silence_end_ms = Some(now_ms());
        clients.proxies.retry(delete).await
    }

    async fn end_condition(&mut self, clients: &ClusterClients) -> Result<()> {
        let (key, time_ms) = (self.plan.key(), now_ms());
        let labels = [("source", key.alertname.as_str()), ("seed", key.seed.as_str())];
        let series = &[RemoteSeries::new("ledger_handled", &labels).with_sample(time_ms, 1.0)];

        self.handled_ms = Some(time_ms);
        clients.ingesters.retry(|client| async move { client.remote_write(series).await }).await
    }
}

async fn sleep_ms(duration_ms: u64) {
    tokio::time::sleep(Duration::from_millis(duration_ms)).await;
}
