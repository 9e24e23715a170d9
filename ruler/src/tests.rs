//! Tests of a complete ruler on in-memory series.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use serde_json::json;
use tricord_alertmanager::{AlertSender, Notification, QueueOptions};
use tricord_metadata_client::Precondition;
use tricord_model::{Labels, Sample, SeriesPoints, Tenant};
use tricord_notifications::NotifiedAlert;
use tricord_promql::eval::{EvalOptions, NoRemoteParts, evaluate};
use tricord_promql::value::{EvalGrid, QueryValue};
use tricord_promqltest::MemoryStorage;
use tricord_rules::{
    GroupSchedule, GroupState, QueryLanguage, RuleDependencies, RuleExpression, RuleHealth, ScheduledRule,
};
use tricord_runtime::now_ms;

use super::*;
use crate::enrichment::IncidentAssignments;
use crate::evaluation::{COMPLETED_METRIC, EvaluationProgress, GroupEvaluator};
use crate::metrics::GroupMetrics;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// An in-memory query and write backend with injectable failures.
#[derive(Default)]
struct MemoryBackend {
    series: Mutex<MemoryStorage>,
    is_unavailable: AtomicBool,
    hangs_on_lookups: AtomicBool,
    has_ranked: AtomicBool,
}

impl MemoryBackend {
    async fn hang_if_requested(&self) {
        if self.hangs_on_lookups.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    }

    fn check_available(&self) -> Result<(), BackendError> {
        match self.is_unavailable.load(Ordering::Relaxed) {
            true => Err(BackendError::Transient("away".to_owned())),
            false => Ok(()),
        }
    }

    /// Returns all samples that match `selector` in the last hour.
    fn samples(&self, selector: &str) -> Vec<(Labels, SeriesPoints)> {
        let expression =
            RuleExpression::parse(&format!("{selector}[1h]"), Some(QueryLanguage::PromQl)).unwrap();
        match self.evaluate(&expression, EvalGrid::instant(now_ms() + 1000)) {
            Ok(QueryValue::Matrix(series)) => series,
            other => panic!("{other:?}"),
        }
    }

    /// Returns the current number of series that match `selector`.
    fn count(&self, selector: &str) -> usize {
        let expression = RuleExpression::parse(selector, Some(QueryLanguage::PromQl)).unwrap();
        let value = self.evaluate(&expression, EvalGrid::instant(now_ms())).unwrap();
        tricord_rules::samples_at_step(&value, 0).unwrap().len()
    }

    fn evaluate(&self, expression: &RuleExpression, grid: EvalGrid) -> Result<QueryValue, BackendError> {
        let expr = expression.promql().unwrap();
        let evaluated = evaluate(expr, grid, &*self.series.lock(), &NoRemoteParts, &EvalOptions::new(grid));
        evaluated.map(|evaluated| evaluated.value).map_err(|error| BackendError::Permanent(error.to_string()))
    }
}

#[async_trait::async_trait]
impl QueryBackend for MemoryBackend {
    async fn evaluate_query(
        &self,
        _: &[Tenant],
        expression: &RuleExpression,
        grid: EvalGrid,
    ) -> Result<QueryValue, BackendError> {
        self.check_available()?;
        self.evaluate(expression, grid)
    }

    fn lookback_ms(&self) -> i64 {
        300_000
    }
}

fn service(name: &str) -> ServiceId {
    ServiceId { name: name.to_owned(), ..ServiceId::default() }
}

fn identify_by_job(alert: &Labels) -> AlertIdentity {
    let candidate =
        alert.get("job").map(|job| ServiceCandidate { service: service(job), is_declared: false });
    AlertIdentity { candidates: candidate.into_iter().collect(), ..AlertIdentity::default() }
}

/// 60% of the calls from `shop` to `bank` fail, and the ranking blames `mail`. Every pod runs `bank`.
#[async_trait::async_trait]
impl CorrelationBackend for MemoryBackend {
    fn identify_alert(&self, alert: &Labels) -> AlertIdentity {
        identify_by_job(alert)
    }

    async fn load_catalog(&self, _: &[Tenant], _: i64) -> Result<ServiceCatalog, BackendError> {
        Ok(ServiceCatalog::new(Vec::new(), |alert: &Labels| match alert.get("pod") {
            Some(_) => identify_by_job(&Labels::from_pairs([("job", "bank")])),
            None => identify_by_job(alert),
        }))
    }

    async fn list_calls(&self, _: &[Tenant], _: i64) -> Result<Vec<CallEdge>, BackendError> {
        let (client, server) = (service("shop"), service("bank"));
        Ok(vec![CallEdge { client, server, is_virtual: false, calls: 100.0, failed: 60.0 }])
    }

    async fn list_changes(
        &self,
        _: &[Tenant],
        range_ms: Range<i64>,
    ) -> Result<Vec<ServiceChange>, BackendError> {
        let (service, version) = (service("bank"), "2".to_owned());
        Ok(vec![ServiceChange { service, time_ms: range_ms.end, version, description: String::new() }])
    }

    async fn find_cause(
        &self,
        _: &[Tenant],
        _: &ServiceId,
        _: i64,
    ) -> Result<Option<RankedCause>, BackendError> {
        self.hang_if_requested().await;
        self.has_ranked.store(true, Ordering::Relaxed);
        Ok(Some(RankedCause {
            service: service("mail"),
            entity: crate::BlamedEntity::Service,
            summary: r#"mail logs "user "a" is locked" often"#.to_owned(),
        }))
    }

    async fn find_hints(&self, _: &[Tenant], _: &ResolvedService, _: i64, _: u32) -> ServiceHints {
        self.hang_if_requested().await;
        let logs = ErrorLogs { query: String::new(), range_ms: 0..1, lines: vec!["no\nmoney".to_owned()] };
        let annotations = BTreeMap::from([("owner", "Tagged team".to_owned())]);
        ServiceHints { trace_id: Some("abc".to_owned()), error_logs: Some(logs), annotations }
    }
}

#[async_trait::async_trait]
impl SampleWriter for MemoryBackend {
    async fn write(
        &self,
        _: &Tenant,
        samples: Vec<(Labels, Sample)>,
        _: Temporality,
    ) -> Result<Option<String>, BackendError> {
        self.check_available()?;
        let mut series = self.series.lock();
        for (labels, sample) in samples {
            series.insert(&labels, &[sample].into_iter().collect());
        }
        Ok(None)
    }
}

/// Scheduled rules need journals, so only the end-to-end tests run them.
#[async_trait::async_trait]
impl ScheduledBackend for MemoryBackend {
    async fn load_progress(&self, _: &Tenant, _: &ScheduledRule) -> Result<Option<i64>, String> {
        unreachable!()
    }

    async fn save_progress(&self, _: &Tenant, _: &ScheduledRule, _: i64) -> Result<(), String> {
        unreachable!()
    }

    async fn run_period(
        &self,
        _: &Tenant,
        _: &ScheduledRule,
        _: Range<i64>,
        _: i64,
    ) -> Result<PeriodOutput, String> {
        unreachable!()
    }

    async fn list_tenants(&self) -> Result<Vec<Tenant>, String> {
        unreachable!()
    }

    async fn remove_expired(&self, _: &Tenant, _: &BTreeMap<String, i64>) -> Result<(), String> {
        unreachable!()
    }
}

/// A group store that leases every group to this process.
#[derive(Default)]
struct StaticGroups(RwLock<Arc<GroupSet>>);

impl StaticGroups {
    fn set(&self, groups: BTreeMap<GroupKey, Arc<RuleGroup>>) {
        let mut set = self.0.write();
        *set = Arc::new(GroupSet { revision: set.revision + 1, groups });
    }
}

#[async_trait::async_trait]
impl GroupStore for StaticGroups {
    async fn all(&self) -> Result<Arc<GroupSet>, GroupStoreError> {
        Ok(self.0.read().clone())
    }

    fn lease(&self, _: &GroupKey) -> Option<Instant> {
        Instant::now().checked_add(TEST_TIMEOUT)
    }

    async fn put(
        &self,
        key: GroupKey,
        group: Option<RuleGroup>,
        _: &Precondition,
    ) -> Result<(), GroupStoreError> {
        let mut groups = self.0.read().groups.clone();
        match group {
            Some(group) => drop(groups.insert(key, Arc::new(group))),
            None => drop(groups.remove(&key)),
        }
        self.set(groups);
        Ok(())
    }

    fn is_writable(&self) -> bool {
        true
    }
}

/// Creates a ruler with one group. The series `up` is 0 from five minutes ago until two minutes from now.
fn ruler(group: &str) -> (Ruler, Arc<MemoryBackend>, Arc<StaticGroups>, GroupKey) {
    ruler_with(&Config::default(), group)
}

fn ruler_with(config: &Config, group: &str) -> (Ruler, Arc<MemoryBackend>, Arc<StaticGroups>, GroupKey) {
    let backend = Arc::new(MemoryBackend::default());
    let now_s = now_ms() / 1000;
    let up = (now_s - 300..now_s + 120).map(|second| Sample::float(second * 1000, 0.0)).collect();
    backend.series.lock().insert(&Labels::from_pairs([("__name__", "up"), ("job", "shop")]), &up);
    let groups = Arc::new(StaticGroups::default());
    let group = Arc::new(RuleGroup::parse(group).unwrap());
    let key = GroupKey { tenant: Tenant::default(), namespace: "file".to_owned(), name: group.name.clone() };
    groups.set(BTreeMap::from([(key.clone(), group)]));
    let metrics = tricord_runtime::Metrics::new();
    let deps = RulerDeps {
        groups: groups.clone(),
        queries: backend.clone(),
        scheduled: backend.clone(),
        correlation: backend.clone(),
        writer: backend.clone(),
        sender: AlertSender::new(QueueOptions::default(), &metrics),
        metrics,
    };
    (Ruler::new(config, deps).unwrap(), backend, groups, key)
}

async fn eventually(description: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for {description}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the times of the completed evaluations, in milliseconds.
fn completed_times(backend: &MemoryBackend) -> Vec<i64> {
    let series = backend.samples(COMPLETED_METRIC);
    series.iter().flat_map(|(_, points)| &points.floats).map(|s| (s * 1000.0).round() as i64).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_sees_earlier_rule_output_from_the_same_evaluation() {
    let rules = "name: g\ninterval: 200ms\nrules:\n- {record: a, expr: time()}\n- {record: b, expr: a * 2}\n";
    let (ruler, backend, groups, _) = ruler(rules);
    let shutdown = Shutdown::new();
    let running = tokio::spawn({
        let (ruler, shutdown) = (ruler.clone(), shutdown.clone());
        async move { ruler.run(shutdown).await }
    });
    eventually("three evaluations", || completed_times(&backend).len() >= 3).await;
    for (_, points) in backend.samples("b") {
        for sample in points.iter() {
            let expected = Sample::float(sample.t_ms, sample.t_ms as f64 / 1000.0 * 2.0);
            assert_eq!(sample, expected);
        }
    }
    // The series of a removed group become stale.
    groups.set(BTreeMap::new());
    eventually("the series to become stale", || backend.count("b") == 0).await;
    shutdown.trigger();
    running.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn catches_up_on_missed_evaluations_and_keeps_alert_state() {
    let rules = "name: g\ninterval: 1s\nrules:\n- {record: down, expr: count(up == 0)}\n\
                 - {alert: Down, expr: down > 0, for: 1m, annotations: {text: '{{ $value }} down'}}\n";
    let (ruler, backend, _, key) = ruler(rules);
    // Simulate a previous ruler that evaluated the group for 20 seconds and stopped 90 seconds ago.
    let group = Arc::new(RuleGroup::parse(rules).unwrap());
    let schedule = GroupSchedule::new("default", "file", &group, 60_000);
    let first_ms = schedule.at_or_before(now_ms() - 110_000);
    let evaluator = GroupEvaluator {
        context: ruler.context.clone(),
        metrics: ruler.context.metrics.for_group(&key),
        key: key.clone(),
    };
    let mut state = Arc::new(GroupState::new(group.clone(), ruler.context.settings()));
    for second in 0..20 {
        let dependencies = RuleDependencies::from_group(&group);
        let eval_ms = first_ms + second * 1000;
        evaluator
            .evaluate_once(&mut state, &dependencies, eval_ms, false, &mut EvaluationProgress::default())
            .await
            .unwrap();
    }
    let shutdown = Shutdown::new();
    let running = tokio::spawn({
        let (ruler, shutdown) = (ruler.clone(), shutdown.clone());
        async move { ruler.run(shutdown).await }
    });
    let now_ms = now_ms();
    eventually("the group to catch up", || {
        completed_times(&backend).last().is_some_and(|last| *last >= now_ms)
    })
    .await;
    shutdown.trigger();
    running.await.unwrap();

    let times_ms = completed_times(&backend);
    assert_eq!(times_ms[0], first_ms);
    assert!(times_ms.windows(2).all(|pair| pair[1] - pair[0] == 1000), "{times_ms:?}");
    let for_state = backend.samples("ALERTS_FOR_STATE");
    assert_eq!(for_state.len(), 1);
    assert!(for_state[0].1.len() >= times_ms.len());
    assert!(
        for_state[0].1.floats.iter().all(|active_since| *active_since == (first_ms / 1000) as f64),
        "the alert's activation time was reset"
    );
    let firing = backend.samples("ALERTS{alertstate=\"firing\"}");
    assert_eq!(firing[0].1.t_ms[0], first_ms + 60_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn evaluations_wait_for_unavailable_data() {
    let rules = "name: g\ninterval: 200ms\nrules:\n- {record: a, expr: up}\n- {alert: Down, expr: a == 0}\n";
    let (ruler, backend, _, key) = ruler(rules);
    let shutdown = Shutdown::new();
    let running = tokio::spawn({
        let (ruler, shutdown) = (ruler.clone(), shutdown.clone());
        async move { ruler.run(shutdown).await }
    });
    eventually("the first evaluation", || !completed_times(&backend).is_empty()).await;
    backend.is_unavailable.store(true, Ordering::Relaxed);
    let health = || {
        let status = ruler.context.group_status(&key);
        status.into_iter().flat_map(|status| {
            status.state.rules().map(|(_, state)| state.health().clone()).collect::<Vec<_>>()
        })
    };
    let all_fail = || {
        let health: Vec<RuleHealth> = health().collect();
        health.len() == 2 && health.iter().all(|health| matches!(health, RuleHealth::Failing(_)))
    };
    eventually("both rules to report a failure", all_fail).await;
    let status = ruler.context.group_status(&key).unwrap();
    let (_, rule_state) = status.state.rules().nth(1).unwrap();
    assert_eq!(rule_state.active_alerts().count(), 1, "unavailable data must not resolve the alert");
    backend.is_unavailable.store(false, Ordering::Relaxed);
    let now_ms = now_ms();
    eventually("the group to catch up", || {
        completed_times(&backend).last().is_some_and(|last| *last >= now_ms)
    })
    .await;
    shutdown.trigger();
    running.await.unwrap();
    let times_ms = completed_times(&backend);
    assert!(times_ms.windows(2).all(|pair| pair[1] - pair[0] == 200), "{times_ms:?}");
}

#[tokio::test]
async fn daily_group_recovers_its_missed_evaluation() {
    let rules = "name: g\ninterval: 1d\nrules:\n- {alert: Down, expr: up == 0}\n";
    let (ruler, _, _, key) = ruler(rules);
    let group = Arc::new(RuleGroup::parse(rules).unwrap());
    let settings = ruler.context.settings();
    let schedule = GroupSchedule::new("default", "file", &group, 60_000);
    let evaluator = GroupEvaluator { context: ruler.context.clone(), metrics: GroupMetrics::default(), key };

    let eval_ms = schedule.at_or_before(now_ms());
    let mut state = Arc::new(GroupState::new(group.clone(), settings.clone()));
    let dependencies = RuleDependencies::from_group(&group);
    let mut progress = EvaluationProgress::default();
    evaluator.evaluate_once(&mut state, &dependencies, eval_ms, false, &mut progress).await.unwrap();

    let restart_ms = schedule.after(eval_ms) + 60_000;
    let recovered = evaluator.recover(&group, &settings, &schedule, restart_ms).await.unwrap();
    assert_eq!(recovered.stored_until_ms, eval_ms);
}

/// Evaluates the group once and returns the notifications.
async fn evaluate_and_notify(
    fixture: &(Ruler, Arc<MemoryBackend>, Arc<StaticGroups>, GroupKey),
    assignments: &mut IncidentAssignments,
) -> Vec<Notification> {
    evaluate_and_notify_at(fixture, assignments, now_ms()).await
}

async fn evaluate_and_notify_at(
    (ruler, _, _, key): &(Ruler, Arc<MemoryBackend>, Arc<StaticGroups>, GroupKey),
    assignments: &mut IncidentAssignments,
    time_ms: i64,
) -> Vec<Notification> {
    let group = ruler.context.groups.all().await.unwrap().groups[key].clone();
    let evaluator =
        GroupEvaluator { context: ruler.context.clone(), metrics: GroupMetrics::default(), key: key.clone() };
    let mut state = Arc::new(GroupState::new(group.clone(), ruler.context.settings()));
    let dependencies = RuleDependencies::from_group(&group);
    evaluator
        .evaluate_once(&mut state, &dependencies, time_ms, false, &mut EvaluationProgress::default())
        .await
        .unwrap();
    let (state, settings) = (Arc::make_mut(&mut state), ruler.context.settings());
    ruler.enricher.enriched_notifications(&evaluator, state, assignments, &settings, time_ms).await
}

const DOWN_ALERT_GROUP: &str =
    "name: g\nrules: [{alert: Down, expr: up == 0, annotations: {log_lines: mine}}]\n";

#[tokio::test]
async fn alerts_get_incident_labels_and_hints() {
    let service = ServiceAnnotations {
        service: "shop".to_owned(),
        owner: "Shop team".to_owned(),
        ..ServiceAnnotations::default()
    };
    let config = Config { incidents: true, services: vec![service], ..Config::default() };
    let fixture = ruler_with(&config, DOWN_ALERT_GROUP);
    let sent = evaluate_and_notify(&fixture, &mut IncidentAssignments::default()).await;
    let [Notification { labels, annotations, .. }] = sent.as_slice() else { panic!("{sent:?}") };
    assert_eq!((labels["incident"].as_str(), labels["incident_role"].as_str()), ("bank", "symptom"));
    assert_eq!(
        (annotations["incident_cause"].as_str(), annotations["owner"].as_str()),
        ("bank", "Shop team")
    );
    assert_eq!(annotations["trace_url"], "/api/v1/traces/abc/analysis");
    assert_eq!(annotations["recent_changes"], "bank changed to version 2 within the last hour");
    assert_eq!(annotations["log_lines"], "mine", "the rule's annotation takes precedence");
    // An alert with a `pod` label belongs to the service that runs in the pod.
    let pod = "name: g\nrules: [{alert: Down, expr: up == 0, labels: {pod: bank-1, job: kubernetes}}]\n";
    let pod_fixture = ruler_with(&config, pod);
    let sent = evaluate_and_notify(&pod_fixture, &mut IncidentAssignments::default()).await;
    assert_eq!(
        (sent[0].labels["incident"].as_str(), sent[0].labels["incident_role"].as_str()),
        ("bank", "cause")
    );
    // The incident labels are stored for the next ruler, but not in `ALERTS`.
    assert_eq!(fixture.1.count("tricord_alert_incident{incident=\"bank\",job=\"shop\"}"), 1);
    assert_eq!(fixture.1.count("ALERTS{incident!=\"\"}"), 0);
}

#[tokio::test]
async fn only_firing_alerts_have_log_lines() {
    let config = Config { log_lines: 1, ..Config::default() };
    let (ruler, .., key) = ruler_with(&config, "name: g\nrules: [{alert: Down, expr: up == 0}]\n");
    let group = ruler.context.groups.all().await.unwrap().groups[&key].clone();
    let evaluator = GroupEvaluator { context: ruler.context.clone(), metrics: GroupMetrics::default(), key };
    let dependencies = RuleDependencies::from_group(&group);
    let settings = ruler.context.settings();
    let mut state = Arc::new(GroupState::new(group, ruler.context.settings()));
    let mut assignments = IncidentAssignments::default();

    // The series ends after two minutes.
    for (offset_ms, expected) in [(0, Some("no money")), (61_000, Some("no money")), (600_000, None)] {
        let time_ms = now_ms() + offset_ms;
        let progress = &mut EvaluationProgress::default();
        evaluator.evaluate_once(&mut state, &dependencies, time_ms, false, progress).await.unwrap();

        let state = Arc::make_mut(&mut state);
        let sent = ruler
            .enricher
            .enriched_notifications(&evaluator, state, &mut assignments, &settings, time_ms)
            .await;
        assert_eq!(sent[0].annotations.get("log_lines").map(String::as_str), expected);
        assert!(sent[0].annotations.contains_key("logs_url"));
    }
}

#[tokio::test]
async fn first_notification_names_the_cause_of_its_own_fault() {
    let pending = "name: g\nrules: [{alert: Slow, expr: up == 0, for: 20s}]\n";

    // The analysis of an earlier alert blames mail. The failing calls lead to bank.
    for (analysis_age_ms, cause) in [(0, "mail"), (4 * 60_000, "bank")] {
        let fixture = ruler_with(&Config::default(), pending);
        let assignments = &mut IncidentAssignments::default();
        assert!(evaluate_and_notify_at(&fixture, assignments, now_ms() - analysis_age_ms).await.is_empty());
        eventually("the analysis", || fixture.1.has_ranked.load(Ordering::Relaxed)).await;

        let group = RuleGroup::parse(DOWN_ALERT_GROUP).unwrap();
        fixture.2.put(fixture.3.clone(), Some(group), &Precondition::Unconditional).await.unwrap();
        let sent = evaluate_and_notify(&fixture, assignments).await;
        assert_eq!(sent[0].annotations["incident_cause"], cause);
    }
}

#[tokio::test]
async fn ranking_for_a_pending_alert_decides_the_incident() {
    let pending = "name: g\nrules: [{alert: Slow, expr: up == 0, for: 20s}]\n";
    let fixture = ruler_with(&Config { incidents: true, ..Config::default() }, pending);
    assert!(evaluate_and_notify(&fixture, &mut IncidentAssignments::default()).await.is_empty());
    // The runtime has one thread, so the result is cached before this task sees the flag.
    eventually("the analysis", || fixture.1.has_ranked.load(Ordering::Relaxed)).await;
    let group = RuleGroup::parse(DOWN_ALERT_GROUP).unwrap();
    fixture.2.put(fixture.3.clone(), Some(group), &Precondition::Unconditional).await.unwrap();
    let sent = evaluate_and_notify(&fixture, &mut IncidentAssignments::default()).await;
    let [Notification { labels, annotations, .. }] = sent.as_slice() else { panic!("{sent:?}") };
    assert_eq!((labels["incident"].as_str(), labels["incident_role"].as_str()), ("mail", "symptom"));
    assert_eq!(annotations["incident_evidence"], r#"mail logs "…" often"#);
}

#[tokio::test]
async fn listed_alerts_get_their_service_and_current_incident() {
    let service = ServiceAnnotations {
        service: "shop".to_owned(),
        owner: "Shop team".to_owned(),
        ..ServiceAnnotations::default()
    };
    let (ruler, backend, ..) =
        ruler_with(&Config { services: vec![service], log_lines: 1, ..Config::default() }, DOWN_ALERT_GROUP);
    let tenants = [Tenant::default()];
    let active_at = tricord_model::format_timestamp(now_ms() - 3_600_000);
    let mut alerts = [
        json!({ "labels": { "alertname": "Down", "job": "shop" }, "annotations": {}, "activeAt": active_at }),
        json!({ "labels": { "alertname": "Watchdog" }, "annotations": {}, "activeAt": active_at }),
    ];
    api::add_incidents(&ruler.enricher, &tenants, &mut alerts, now_ms()).await;
    assert_eq!(alerts[0]["service"], json!({ "service": "shop" }));
    assert_eq!(alerts[0]["annotations"], json!({ "owner": "Shop team" }));
    // The failing calls lead to `bank`, which is not reported as the cause.
    assert_eq!(alerts[0]["incident"], json!({ "id": "bank", "analyzing": true }));
    assert_eq!(alerts[1]["incident"], json!({ "id": "Watchdog" }));
    assert!(alerts[1]["service"].is_null());
    // The first request starts an analysis, and a later request uses its result.
    eventually("the analysis", || backend.has_ranked.load(Ordering::Relaxed)).await;
    api::add_incidents(&ruler.enricher, &tenants, &mut alerts, now_ms()).await;
    let cause = json!({ "service": "mail" });
    let evidence = r#"mail logs "user "a" is locked" often"#;
    let expected = json!({ "id": "mail", "role": "symptom", "cause": cause, "evidence": evidence });
    assert_eq!(alerts[0]["incident"], expected);
}

#[tokio::test]
async fn notifier_gets_relabeled_alerts_with_a_link_to_the_rule_labels() {
    let fixture = ruler(DOWN_ALERT_GROUP);
    let (enricher, sender) = (&fixture.0.enricher, &fixture.0.context.sender);
    let config = "global: {external_labels: {site: east}}";
    sender.apply(tricord_alertmanager::Config::parse(config, std::path::Path::new("")).unwrap());
    let mut sent = evaluate_and_notify(&fixture, &mut IncidentAssignments::default()).await;
    (sent[0].tenant, sent[0].starts_at_ms) = (Tenant::new("pay").unwrap(), 3_600_005);
    let alert = enricher.to_incoming_alerts(sent.clone(), sender, "http://t.example/").remove(0);
    assert_eq!((alert.labels["site"].as_str(), alert.labels["tricord_tenant"].as_str()), ("east", "pay"));
    assert_eq!(
        alert.annotations["investigate_url"],
        "http://t.example/ui/investigate?alert=%7B%22alertname%22%3A%22Down%22%2C%22job%22%3A%22shop%22%7D\
         &fired=3600005&from=5&to=now&tenant=pay"
    );
    sent[0].labels.insert("query".to_owned(), "x".repeat(2_000));
    assert!(!enricher.to_incoming_alerts(sent, sender, "")[0].annotations.contains_key("investigate_url"));
}

#[tokio::test]
async fn posted_alerts_get_a_context_and_later_the_cause() {
    let (ruler, backend, ..) = ruler(DOWN_ALERT_GROUP);
    let (lookup, tenant) = (ruler.incident_lookup("http://t.example"), Tenant::default());
    let alerts = [("alertname", "Watchdog"), ("job", "shop")].map(|(name, value)| NotifiedAlert {
        labels: [(name.to_owned(), value.to_owned())].into(),
        starts_at_ms: now_ms(),
        ..NotifiedAlert::default()
    });
    let services = lookup.find_services(&tenant, &alerts).await;
    assert_eq!(services, BTreeSet::from([service("bank"), service("shop")]));
    eventually("the analysis", || backend.has_ranked.load(Ordering::Relaxed)).await;
    let context = lookup.describe(&tenant, &alerts).await;
    assert_eq!([context.service, context.cause, context.owner], ["shop", "mail", "Tagged team"]);
    assert_eq!(context.recent_changes, "bank changed to version 2 within the last hour");
    assert!(context.investigate_url.starts_with("http://t.example/ui/investigate?service=shop&from="));
    let context = lookup.describe(&tenant, &alerts[..1]).await;
    assert!(context.service.is_empty() && context.investigate_url.contains("Watchdog"), "{context:?}");
}

#[tokio::test]
async fn alerts_are_sent_when_hint_lookups_hang() {
    let fixture = ruler_with(&Config { incidents: true, ..Config::default() }, DOWN_ALERT_GROUP);
    fixture.1.hangs_on_lookups.store(true, Ordering::Relaxed);
    let sent = tokio::time::timeout(
        TEST_TIMEOUT,
        evaluate_and_notify(&fixture, &mut IncidentAssignments::default()),
    )
    .await
    .unwrap();
    assert_eq!((sent.len(), sent[0].labels["incident"].as_str()), (1, "bank"));
    // With incidents and hints disabled, alerts are the same as in Prometheus.
    let fixture = ruler_with(&Config { hints: false, ..Config::default() }, DOWN_ALERT_GROUP);
    let sent = evaluate_and_notify(&fixture, &mut IncidentAssignments::default()).await;
    assert_eq!((sent[0].labels.len(), sent[0].annotations.len()), (2, 1), "{sent:?}");
}
