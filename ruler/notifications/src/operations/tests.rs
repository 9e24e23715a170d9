//! Runs the operations and the scheduler on a simulated clock.

mod endings;
mod groups;
mod limits;
mod model;
mod override_renames;
mod paging;

use std::sync::Arc;

use tricord_alert_routing::{LabelMatcher, LabelSet};
use tricord_model::Tenant;

use super::Transaction;
use super::alerts::{IncomingAlert, put_alerts};
use super::outbox::{AttemptResult, record_attempt};
use super::scheduler::Scheduler;
use super::silences::set_silence;
use crate::backend::RecordUpdate;
use crate::history::{EventKind, HistoryEvent};
use crate::state::{Delivery, Silence, TenantState};
use crate::testing::parse_config;

/// Monday, 2027-01-04 12:00 UTC.
const START_MS: i64 = 1_799_064_000_000;

/// A lease holder whose state is rebuilt from the committed records after every transaction.
struct SimulatedHolder {
    config: Arc<crate::TenantConfig>,
    state: TenantState,
    scheduler: Scheduler,
    now_ms: i64,
    holder_since_ms: i64,
    is_detached: bool,
    events: Vec<HistoryEvent>,
}

fn labels(text: &str) -> LabelSet {
    text.split(' ')
        .map(|pair| pair.split_once('=').unwrap())
        .map(|(name, value)| (name.into(), value.into()))
        .collect()
}

impl SimulatedHolder {
    fn new(alertmanager: &str, on_call: &str) -> Self {
        Self::with_config(Arc::new(parse_config(alertmanager, on_call)))
    }

    fn with_config(config: Arc<crate::TenantConfig>) -> Self {
        Self {
            scheduler: Scheduler::new(Arc::clone(&config)),
            config,
            state: TenantState::default(),
            now_ms: START_MS,
            holder_since_ms: 0,
            is_detached: false,
            events: Vec::new(),
        }
    }

    fn update<T>(&mut self, operation: impl FnOnce(&mut Transaction, &mut Scheduler) -> T) -> T {
        let mut transaction =
            Transaction::new(Tenant::default(), self.state.clone(), Arc::clone(&self.config), self.now_ms);
        transaction.is_detached = self.is_detached;
        let result = operation(&mut transaction, &mut self.scheduler);
        self.events.extend(transaction.events().cloned());
        let changes = transaction.state.take_changes();
        let bytes: usize =
            changes.iter().map(|(key, value)| 32 + key.len() + value.as_deref().map_or(0, str::len)).sum();
        assert!(bytes < 2 << 20, "a commit of {bytes} bytes would be rejected");
        self.state.apply(&RecordUpdate { revision: 1, is_complete: false, changes });
        self.state.flush_times = transaction.state.flush_times;
        result
    }

    /// Moves the clock to `second` and does all work that is due.
    fn tick_at(&mut self, second: i64) {
        self.now_ms = START_MS + second * 1000;
        let (since_ms, now_ms) = (self.holder_since_ms, self.now_ms);
        for _ in 0..1000 {
            let before = self.state.clone();
            let outcome = self.update(|transaction, scheduler| scheduler.tick(transaction, since_ms));
            // The replicator also ticks after every change.
            let has_changed = !before.groups.iter().eq(self.state.groups.iter())
                || !before.active_pages.is_same_version(&self.state.active_pages)
                || before.alerts.count() != self.state.alerts.count();
            if !has_changed
                && !outcome.has_backlog
                && outcome.next_deadline_ms.is_none_or(|deadline_ms| deadline_ms > now_ms)
            {
                return;
            }
        }
        panic!("the scheduler does not come to rest");
    }

    /// Ticks at `second`, delivers the outbox, and returns a description of each notification.
    fn deliver_at(&mut self, second: i64) -> Vec<String> {
        self.tick_at(second);
        let deliveries: Vec<Arc<Delivery>> = self.state.deliveries.values().cloned().collect();
        let mut descriptions: Vec<String> =
            deliveries.iter().map(|delivery| self.describe(delivery)).collect();
        for delivery in deliveries {
            self.update(|transaction, _| {
                record_attempt(transaction, &delivery.id(), AttemptResult::Delivered(String::new()))
            });
        }
        assert_eq!(self.state.messages.count(), 0);
        descriptions.sort();
        descriptions
    }

    /// Returns a text such as `team/webhook[0] +a -b`, where `a` is firing and `b` is resolved.
    fn describe(&self, delivery: &Delivery) -> String {
        let alerts = self.state.messages.get(&delivery.message_id).unwrap().unpack().alerts;
        let alerts = alerts.iter().filter(|alert| delivery.includes_resolved || alert.is_firing());
        alerts.fold(delivery.destination.to_string(), |text, alert| {
            format!("{text} {}{}", if alert.is_firing() { '+' } else { '-' }, alert.labels["instance"])
        })
    }

    fn post(&mut self, alerts: &[IncomingAlert]) -> usize {
        let (mut processed, mut rejected) = (0, 0);
        while processed < alerts.len() {
            let outcome = self.update(|transaction, _| put_alerts(transaction, &alerts[processed..]));
            (processed, rejected) = (processed + outcome.processed, rejected + outcome.rejected);
        }
        rejected
    }

    /// Posts an alert that ends in `seconds`. With 0, it is resolved.
    fn post_for(&mut self, text: &str, seconds: i64) {
        let times = (Some(self.now_ms - i64::from(seconds == 0)), Some(self.now_ms + seconds * 1000));
        let alert = IncomingAlert {
            labels: labels(text),
            starts_at_ms: times.0,
            ends_at_ms: times.1,
            ..IncomingAlert::default()
        };
        assert_eq!(self.post(&[alert]), 0);
    }

    fn fire(&mut self, text: &str) {
        self.post_for(text, 1_000_000);
    }

    fn new_silence(&self, matchers: &str, seconds: i64) -> Silence {
        Silence {
            id: String::new(),
            matchers: LabelMatcher::parse_list(matchers).unwrap(),
            starts_ms: self.now_ms,
            ends_ms: self.now_ms + seconds * 1000,
            updated_ms: 0,
            created_by: "operator".to_owned(),
            comment: String::new(),
        }
    }

    fn silence(&mut self, matchers: &str, seconds: i64) {
        let silence = self.new_silence(matchers, seconds);
        self.update(|transaction, _| set_silence(transaction, silence, matchers, "")).unwrap();
    }

    fn messages(&self, kind: EventKind) -> Vec<&str> {
        self.events.iter().filter(|event| event.event == kind).map(|event| event.message.as_str()).collect()
    }
}

const NONE: [&str; 0] = [];
