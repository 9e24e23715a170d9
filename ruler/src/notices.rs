//! What alerts are sent with beyond what their rules say: the labels of their incident, and hints for whoever gets them.
//!
//! All of it is looked up when an alert begins to fire, once for a service and not for each of its alerts, and within a
//! second: what comes later goes out with the next notice. Nothing here can keep an alert from being sent.

mod calls;
mod hints;
mod kept;
mod marks;
mod pods;
mod telling;
mod told;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout};
use tricord_alertmanager::Notification;
use tricord_model::Tenant;
use tricord_rules::{GroupState, Settings};

use crate::incidents::{Graph, Incident, Place};
use crate::round::Evaluation;
use hints::{Hints, Question};
pub(crate) use marks::Marks;
use pods::{Pods, pod};
pub(crate) use telling::Telling;
use told::Told;

/// How long alerts wait for the service graph.
const GRAPH_LIMIT: Duration = Duration::from_millis(800);
/// How long they wait for all that is looked up.
const LIMIT: Duration = Duration::from_secs(1);
/// How long they wait until their labels can be read by others.
const WRITE_LIMIT: Duration = Duration::from_millis(500);
/// So many services of a notice are looked at: a storm has a few causes.
const MAX_SERVICES: usize = 20;

impl Evaluation {
    /// The notices that are due at a time, with all that is known by then.
    pub(crate) async fn notices(
        &self,
        state: &mut GroupState,
        marks: &mut Marks,
        settings: &Settings,
        now_ms: i64,
    ) -> Vec<Notification> {
        let telling = &self.shared.telling;
        let mut told: Vec<Told> = state
            .notices(now_ms)
            .into_iter()
            .map(|notice| Told::new(notice, &self.key.tenant, now_ms))
            .collect();
        if told.is_empty() || !telling.labels && !telling.hints {
            return told.into_iter().map(|told| told.notice).collect();
        }
        let tenants = self.tenants(state.group()).unwrap_or_else(|_| vec![self.key.tenant.clone()]);
        let until = Instant::now() + LIMIT;
        let (graph, pods) =
            tokio::join!(self.graph(&tenants, &told, marks, now_ms), self.pods(&tenants, &told, now_ms));
        let (graph, pods) = (graph.unwrap_or_default(), pods.unwrap_or_default());
        for told in &mut told {
            told.place = pods.place(&told.alert).or(told.place.take());
            let incident = graph.incident(&told.alert, told.place.as_ref());
            let cause = incident.cause.clone();
            let labelled = || telling.labels.then(|| self.of_tenant(incident));
            let mark = marks.of(&told.alert, told.notice.starts_at_ms, now_ms, labelled);
            mark.put(&mut told.notice.labels);
            mark.cause = cause.or(mark.cause.take());
            told.cause = mark.cause.clone();
        }
        self.write_marks(marks, now_ms).await;
        if telling.hints {
            self.add_hints(&tenants, &mut told, marks, settings, until, now_ms).await;
        }
        let interval_ms = state.group().interval_ms.unwrap_or(settings.interval_ms);
        marks.tidy(now_ms, settings.resend_delay_ms.max(interval_ms));
        told.into_iter().map(|told| told.notice).collect()
    }

    /// Who calls whom, where any of the alerts needs that.
    async fn graph(
        &self,
        tenants: &[Tenant],
        told: &[Told],
        marks: &Marks,
        now_ms: i64,
    ) -> Option<Arc<Graph>> {
        let telling = &self.shared.telling;
        let has_place = |told: &&Told| told.place.is_some() || pod(&told.alert).is_some();
        let is_needed = told.iter().filter(has_place).any(|told| {
            telling.hints && told.is_firing
                || telling.labels && !marks.know(&told.alert, told.notice.starts_at_ms)
        });
        if !is_needed {
            return None;
        }
        telling.graph(&self.shared.queries, tenants, now_ms, Instant::now() + GRAPH_LIMIT).await
    }

    /// Which services are in pods, where any of the alerts names one.
    async fn pods(&self, tenants: &[Tenant], told: &[Told], now_ms: i64) -> Option<Arc<Pods>> {
        told.iter().find(|told| pod(&told.alert).is_some())?;
        let (telling, until) = (&self.shared.telling, Instant::now() + GRAPH_LIMIT);
        telling.pods(&self.shared.queries, tenants, now_ms, until).await
    }

    /// Tenants may have services of one name.
    fn of_tenant(&self, mut incident: Incident) -> Incident {
        let tenant = &self.key.tenant;
        if *tenant != Tenant::default() {
            incident.id = format!("{tenant}:{}", incident.id);
        }
        incident
    }

    /// Has others know with which labels alerts went out. It is tried again with the next notices.
    async fn write_marks(&self, marks: &mut Marks, now_ms: i64) {
        let samples = marks.unwritten(now_ms);
        if samples.is_empty() {
            return;
        }
        match timeout(WRITE_LIMIT, self.write(samples)).await {
            Ok(Ok(refused)) => {
                marks.written(now_ms);
                if let Some(why) = refused {
                    tracing::warn!(group = %self.key, why, "the incidents of alerts cannot be kept");
                }
            }
            Ok(Err(why)) => tracing::debug!(group = %self.key, why, "the incidents of alerts wait"),
            Err(_) => tracing::debug!(group = %self.key, "the incidents of alerts take long to write"),
        }
    }

    async fn add_hints(
        &self,
        tenants: &[Tenant],
        told: &mut [Told],
        marks: &mut Marks,
        settings: &Settings,
        until: Instant,
        now_ms: i64,
    ) {
        let telling = &self.shared.telling;
        // They show how it was when an alert began to fire, and so are looked for once. A cause may show later.
        let mut at_ms: BTreeMap<&Place, i64> = BTreeMap::new();
        for told in told.iter().filter(|told| told.is_firing) {
            let known = marks.hints(&told.alert);
            let begun = told.place.as_ref().map(|place| (place, told.notice.starts_at_ms));
            let cause = told.cause.as_ref().map(|cause| (&cause.place, now_ms));
            for (place, time_ms) in begun.into_iter().chain(cause) {
                if !known.is_some_and(|known| known.contains_key(place)) {
                    let latest = at_ms.entry(place).or_insert(time_ms);
                    *latest = time_ms.max(*latest);
                }
            }
        }
        let looking = at_ms.into_iter().take(MAX_SERVICES).map(|(place, at_ms)| async move {
            let question = Question {
                tenants: tenants.to_vec(),
                place: place.clone(),
                at_ms,
                lines: telling.log_lines,
                external_url: settings.external_url.clone(),
            };
            Some((place.clone(), telling.look(&self.shared.queries, question, until).await?))
        });
        let found: BTreeMap<Place, Arc<Hints>> = join_all(looking).await.into_iter().flatten().collect();
        for told in told {
            let mark = marks.of(&told.alert, told.notice.starts_at_ms, now_ms, || None);
            for place in told.places() {
                if let Some(hints) = found.get(place) {
                    mark.hints.entry(place.clone()).or_insert_with(|| Arc::clone(hints));
                }
            }
            told.annotate(telling, &mark.hints);
        }
    }
}
