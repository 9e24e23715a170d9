//! Tests of a complete ruler on in-memory series.

mod alert_enrichment;
mod late_samples;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use tokio::task::JoinHandle;
use tricord_alertmanager::{AlertSender, QueueOptions};
use tricord_metadata_client::Precondition;
use tricord_model::{Labels, Sample, SeriesPoints, Tenant};
use tricord_promql::eval::{EvalOptions, NoRemoteParts, evaluate};
use tricord_promql::value::{EvalGrid, QueryValue};
use tricord_promqltest::MemoryStorage;
use tricord_rules::{
    GroupSchedule, GroupState, QueryLanguage, RuleDependencies, RuleExpression, RuleHealth, ScheduledRule,
};
use tricord_runtime::now_ms;

use super::*;
use crate::evaluation::{COMPLETED_METRIC, EvaluationProgress, GroupEvaluator};
use crate::late_data::ledger::Ledger;
use crate::late_data::recount::{Recount, Totals};
use crate::metrics::GroupMetrics;
use crate::recover::RecoveredGroup;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const DOWN_ALERT_GROUP: &str =
    "name: g\nrules: [{alert: Down, expr: up == 0, annotations: {log_lines: mine}}]\n";

/// An in-memory query and write backend with injectable failures.
#[derive(Default)]
struct MemoryBackend {
    series: Mutex<MemoryStorage>,
    is_unavailable: AtomicBool,
    hangs_on_queries: AtomicBool,
    hung_queries: AtomicUsize,
    hangs_on_lookups: AtomicBool,
    has_ranked: AtomicBool,
    last_delete_ms: Mutex<Option<i64>>,
}

impl MemoryBackend {
    async fn hang_if_requested(&self) {
        if self.hangs_on_lookups.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    }

    fn check_available(&self) -> Result<(), BackendError> {
        if self.is_unavailable.load(Ordering::Relaxed) {
            Err(BackendError::Transient("away".to_owned()))
        } else {
            Ok(())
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
        _: QueryScope,
    ) -> Result<QueryOutput, BackendError> {
        if self.hangs_on_queries.load(Ordering::Relaxed) {
            self.hung_queries.fetch_add(1, Ordering::Relaxed);
            std::future::pending::<()>().await;
        }
        self.check_available()?;
        let value = self.evaluate(expression, grid)?;
        Ok(QueryOutput { value, warnings: Vec::new(), missing_members: Default::default() })
    }

    async fn last_delete_ms(&self, _: &[Tenant], _: i64) -> Result<Option<i64>, BackendError> {
        Ok(*self.last_delete_ms.lock())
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
    fn all(&self) -> Arc<GroupSet> {
        self.0.read().clone()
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
}

/// A ruler with one group. The series `up` is 0 from five minutes ago until two minutes from now.
struct Fixture {
    ruler: Ruler,
    backend: Arc<MemoryBackend>,
    groups: Arc<StaticGroups>,
    evaluator: GroupEvaluator,
    schedule: GroupSchedule,
}

impl Fixture {
    fn new(group: &str) -> Self {
        Self::with_config(&Config::default(), group)
    }

    fn with_config(config: &Config, group: &str) -> Self {
        let backend = Arc::new(MemoryBackend::default());
        let now_s = now_ms() / 1000;
        let up = (now_s - 300..now_s + 120).map(|second| Sample::float(second * 1000, 0.0)).collect();
        backend.series.lock().insert(&Labels::from_pairs([("__name__", "up"), ("job", "shop")]), &up);

        let group = Arc::new(RuleGroup::parse(group).unwrap());
        let schedule = GroupSchedule::new("default", "file", &group, 60_000);
        let key = group_key(&group.name);
        let groups = Arc::new(StaticGroups::default());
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
        let ruler = Ruler::new(config, deps).unwrap();
        let evaluator =
            GroupEvaluator { context: ruler.context.clone(), metrics: GroupMetrics::default(), key };
        Self { ruler, backend, groups, evaluator, schedule }
    }

    /// Runs the ruler in a task until the returned shutdown is triggered.
    fn start(&self) -> (Shutdown, JoinHandle<()>) {
        let (ruler, shutdown) = (self.ruler.clone(), Shutdown::new());
        (shutdown.clone(), tokio::spawn(async move { ruler.run(shutdown).await }))
    }

    fn group(&self) -> Arc<RuleGroup> {
        Arc::clone(&self.groups.all().groups[&self.evaluator.key])
    }

    fn new_state(&self) -> Arc<GroupState> {
        Arc::new(GroupState::new(self.group(), self.ruler.context.settings()))
    }

    /// Evaluates the group once, and returns its state.
    async fn evaluate_at(&self, eval_ms: i64) -> Arc<GroupState> {
        let mut state = self.new_state();
        evaluate_once(&self.evaluator, &mut state, eval_ms, false).await;
        state
    }

    async fn evaluate_range(&self, state: &mut Arc<GroupState>, times_ms: &[i64], is_stored: bool) {
        let dependencies = RuleDependencies::from_group(state.group());
        self.evaluator.evaluate_range(state, &dependencies, times_ms, is_stored).await.unwrap();
    }

    async fn recover(&self, now_ms: i64) -> RecoveredGroup {
        let settings = self.ruler.context.settings();
        self.evaluator.recover(&self.group(), &settings, &self.schedule, now_ms).await.unwrap()
    }
}

fn group_key(name: &str) -> GroupKey {
    GroupKey { tenant: Tenant::default(), namespace: "file".to_owned(), name: name.to_owned() }
}

async fn evaluate_once(
    evaluator: &GroupEvaluator,
    state: &mut Arc<GroupState>,
    eval_ms: i64,
    is_stored: bool,
) {
    let dependencies = RuleDependencies::from_group(state.group());
    let progress = &mut EvaluationProgress::default();
    evaluator.evaluate_once(state, &dependencies, eval_ms, is_stored, progress).await.unwrap();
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
    let fixture = Fixture::new(rules);
    let (shutdown, running) = fixture.start();
    eventually("three evaluations", || completed_times(&fixture.backend).len() >= 3).await;
    for (_, points) in fixture.backend.samples("b") {
        for sample in points.iter() {
            let expected = Sample::float(sample.t_ms, sample.t_ms as f64 / 1000.0 * 2.0);
            assert_eq!(sample, expected);
        }
    }
    // The series of a removed group become stale.
    fixture.groups.set(BTreeMap::new());
    eventually("the series to become stale", || fixture.backend.count("b") == 0).await;
    shutdown.trigger();
    running.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn catches_up_on_missed_evaluations_and_keeps_alert_state() {
    let rules = "name: g\ninterval: 1s\nrules:\n- {record: down, expr: count(up == 0)}\n\
                 - {alert: Down, expr: down > 0, for: 1m, annotations: {text: '{{ $value }} down'}}\n";
    let fixture = Fixture::new(rules);
    // Simulate a previous ruler that evaluated the group for 20 seconds and stopped 90 seconds ago.
    let first_ms = fixture.schedule.at_or_before(now_ms() - 110_000);
    let mut state = fixture.new_state();
    for second in 0..20 {
        evaluate_once(&fixture.evaluator, &mut state, first_ms + second * 1000, false).await;
    }
    let (shutdown, running) = fixture.start();
    let now_ms = now_ms();
    eventually("the group to catch up", || {
        completed_times(&fixture.backend).last().is_some_and(|last| *last >= now_ms)
    })
    .await;
    shutdown.trigger();
    running.await.unwrap();

    let times_ms = completed_times(&fixture.backend);
    assert_eq!(times_ms[0], first_ms);
    assert!(times_ms.windows(2).all(|pair| pair[1] - pair[0] == 1000), "{times_ms:?}");
    let for_state = fixture.backend.samples("ALERTS_FOR_STATE");
    assert_eq!(for_state.len(), 1);
    assert!(for_state[0].1.len() >= times_ms.len());
    assert!(
        for_state[0].1.floats.iter().all(|active_since| *active_since == (first_ms / 1000) as f64),
        "the alert's activation time was reset"
    );
    let firing = fixture.backend.samples("ALERTS{alertstate=\"firing\"}");
    assert_eq!(firing[0].1.t_ms[0], first_ms + 60_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn evaluations_wait_for_unavailable_data() {
    let rules = "name: g\ninterval: 200ms\nrules:\n- {record: a, expr: up}\n- {alert: Down, expr: a == 0}\n";
    let fixture = Fixture::new(rules);
    let (shutdown, running) = fixture.start();
    eventually("the first evaluation", || !completed_times(&fixture.backend).is_empty()).await;
    fixture.backend.is_unavailable.store(true, Ordering::Relaxed);
    let health = || {
        let status = fixture.ruler.context.group_status(&fixture.evaluator.key);
        status.into_iter().flat_map(|status| {
            status.state.rules().map(|(_, state)| state.health().clone()).collect::<Vec<_>>()
        })
    };
    let all_fail = || {
        let health: Vec<RuleHealth> = health().collect();
        health.len() == 2 && health.iter().all(|health| matches!(health, RuleHealth::Failing(_)))
    };
    eventually("both rules to report a failure", all_fail).await;
    let status = fixture.ruler.context.group_status(&fixture.evaluator.key).unwrap();
    assert_eq!(status.count_failing_rules(), 2);
    let (_, rule_state) = status.state.rules().nth(1).unwrap();
    assert_eq!(rule_state.active_alerts().count(), 1, "unavailable data must not resolve the alert");
    fixture.backend.is_unavailable.store(false, Ordering::Relaxed);
    let now_ms = now_ms();
    eventually("the group to catch up", || {
        completed_times(&fixture.backend).last().is_some_and(|last| *last >= now_ms)
    })
    .await;
    shutdown.trigger();
    running.await.unwrap();
    let times_ms = completed_times(&fixture.backend);
    assert!(times_ms.windows(2).all(|pair| pair[1] - pair[0] == 200), "{times_ms:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn alertmanager_gets_the_firing_alerts_of_a_blocked_group() {
    let bodies = Arc::new(Mutex::new(Vec::<String>::new()));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let alertmanager = Router::new().fallback({
        let bodies = Arc::clone(&bodies);
        move |body: String| async move { bodies.lock().push(body) }
    });
    tokio::spawn(async move { axum::serve(listener, alertmanager).await });

    // The runner sends the alert with a lifetime of 8 seconds, and resends it only after 2.
    let config =
        Config { resend_delay: tricord_model::HumanDuration::from_millis(2_000), ..Config::default() };
    let Fixture { ruler, backend, .. } =
        Fixture::with_config(&config, "{name: g, interval: 200ms, rules: [{alert: Down, expr: up == 0}]}");
    let alerting = format!("alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}");
    ruler
        .context
        .sender
        .apply(tricord_alertmanager::Config::parse(&alerting, std::path::Path::new("")).unwrap());
    let shutdown = Shutdown::new();
    let running = tokio::spawn({
        let shutdown = shutdown.clone();
        async move { tokio::join!(ruler.run(shutdown.clone()), ruler.context.sender.run(shutdown)) }
    });

    let count_sent = || bodies.lock().iter().filter(|body| body.contains("\"Down\"")).count();
    eventually("the alert", || count_sent() > 0).await;
    backend.hangs_on_queries.store(true, Ordering::Relaxed);
    eventually("a blocked query", || backend.hung_queries.load(Ordering::Relaxed) > 0).await;
    bodies.lock().clear();
    eventually("the alert to be resent", || count_sent() > 0).await;

    shutdown.trigger();
    running.await.unwrap();
}

fn count_alerts(state: &GroupState) -> usize {
    state.rules().map(|(_, rule)| rule.active_alerts().count()).sum()
}

#[tokio::test]
async fn alerts_see_the_samples_of_a_delayed_scheduled_rule() {
    let rules =
        "{name: g, rules: [{alert: A, expr: failed > 0}, {alert: B, expr: 'sum_over_time(failed[5m]) > 0'}]}";
    let fixture = Fixture::new(rules);
    let report =
        "{name: report, interval: 1h, rules: [{metrics: failed, delay: 10m, sql: SELECT 7 AS value}]}";
    let report = Arc::new(RuleGroup::parse(report).unwrap());
    fixture.ruler.context.update_scheduled_metrics(&BTreeMap::from([(group_key("g"), report)]));

    let end_ms = now_ms();
    let samples = [Sample::float(end_ms, 7.0)].into_iter().collect();
    fixture.backend.series.lock().insert(&Labels::from_pairs([("__name__", "failed")]), &samples);

    for (minutes, expected) in [(11, 2), (70, 2), (72, 0)] {
        let state = fixture.evaluate_at(end_ms + minutes * 60_000).await;
        assert_eq!(count_alerts(&state), expected, "after {minutes} minutes");
    }
}

#[tokio::test]
async fn group_in_a_moved_file_keeps_its_pending_alerts() {
    let rules = "{name: g, rules: [{alert: Down, expr: up == 0, for: 1h}]}";
    let fixture = Fixture::new(rules);
    fixture.evaluate_at(now_ms() - 30_000).await;

    let key = GroupKey { namespace: "moved".to_owned(), ..group_key("g") };
    let moved = GroupEvaluator { key, ..fixture.evaluator.clone() };
    let (group, settings) = (fixture.group(), fixture.ruler.context.settings());
    let schedule = GroupSchedule::new("default", "moved", &group, 60_000);

    let copy = moved.recover(&group, &settings, &schedule, now_ms()).await.unwrap();
    assert_eq!(count_alerts(&copy.state), 0, "the alerts belong to the original while it exists");

    fixture.groups.set(BTreeMap::from([(moved.key.clone(), Arc::clone(&group))]));
    let recovered = moved.recover(&group, &settings, &schedule, now_ms()).await.unwrap();
    assert_eq!(count_alerts(&recovered.state), 1);
}

#[tokio::test]
async fn daily_group_recovers_its_missed_evaluation() {
    let rules = "name: g\ninterval: 1d\nrules:\n- {alert: Down, expr: up == 0}\n";
    let fixture = Fixture::new(rules);

    let eval_ms = fixture.schedule.at_or_before(now_ms());
    fixture.evaluate_at(eval_ms).await;

    let restart_ms = fixture.schedule.after(eval_ms) + 60_000;
    let recovered = fixture.recover(restart_ms).await;
    assert_eq!(recovered.stored_until_ms, eval_ms);
}

#[tokio::test]
async fn next_ruler_takes_over_the_alerts_that_a_catch_up_has_not_sent() {
    let rules = "name: g\ninterval: 1m\nrules:\n- {alert: Down, expr: up == 0}\n";
    let fixture = Fixture::new(rules);

    // The alert fires and ends within these evaluations.
    let first_ms = fixture.schedule.at_or_before(now_ms() - 310_000);
    let times_ms: Vec<i64> = (0..16).map(|step| first_ms + step * 60_000).collect();
    let mut state = fixture.new_state();
    fixture.evaluate_range(&mut state, &times_ms, false).await;

    let recovered = fixture.recover(times_ms[15]).await;
    let mut state = Arc::new(recovered.state);
    fixture.evaluate_range(&mut state, &times_ms[1..], true).await;
    let sent = Arc::make_mut(&mut state).take_due_notifications(times_ms[15]);
    assert!(sent.len() == 1 && sent[0].ends_at_ms > times_ms[15], "{sent:?}");
}

#[tokio::test]
async fn next_ruler_ends_the_series_and_alerts_that_its_replay_lacks() {
    let rules = "name: g\ninterval: 10s\nrules:\n- {record: errors, expr: none}\n\
                 - {alert: Recorded, expr: errors > 0}\n- {alert: Late, expr: none}\n";

    for is_completed in [true, false] {
        let fixture = Fixture::new(rules);
        let first_ms = fixture.schedule.at_or_before(now_ms() - 60_000);
        let times_ms: Vec<i64> = (0..4).map(|step| first_ms + step * 10_000).collect();

        // The third evaluation has a correction and a late alert.
        let mut state = fixture.new_state();
        let completed_ms = &times_ms[..2 + usize::from(is_completed)];
        fixture.evaluate_range(&mut state, completed_ms, false).await;
        let late =
            Labels::from_pairs([("__name__", "ALERTS"), ("alertname", "Late"), ("alertstate", "firing")]);
        let sample = Sample::float(state.query_time_ms(times_ms[2]), 1.0);
        let samples = vec![(Labels::from_pairs([("__name__", "errors")]), sample.clone()), (late, sample)];
        fixture.evaluator.write(samples).await.unwrap();

        let recovered = fixture.recover(now_ms()).await;
        let mut state = Arc::new(recovered.state);
        for eval_ms in &times_ms[1..] {
            let is_stored = *eval_ms <= recovered.stored_until_ms;
            evaluate_once(&fixture.evaluator, &mut state, *eval_ms, is_stored).await;
        }

        assert_eq!((fixture.backend.count("errors"), fixture.backend.count("ALERTS")), (0, 0));
        let sent = Arc::make_mut(&mut state).take_due_notifications(times_ms[3]);
        let late = sent.iter().find(|alert| alert.labels.get("alertname") == Some("Late")).unwrap();
        assert_eq!(late.ends_at_ms, times_ms[3]);
    }
}

#[tokio::test]
async fn first_recount_finds_the_events_that_earlier_samples_lack() {
    let evaluator = Fixture::new(DOWN_ALERT_GROUP).evaluator;
    let ledger = Ledger::new(&evaluator.key, "errors", &BTreeMap::new(), "");
    let (series, time_ms) = (Labels::from_pairs([("__name__", "errors")]), now_ms());
    evaluator.write(vec![(series.clone(), Sample::float(time_ms - 20_000, 1.0))]).await.unwrap();

    // Five events precede the rule's first sample, and three follow it.
    let recounts =
        Recount::plan(&evaluator, &ledger, time_ms - 30_000, time_ms, 10_000, 300_000).await.unwrap();
    let totals = |open: f64| BTreeMap::from([(series.clone(), Totals { settling: 0.0, open })]);
    let mut totals = [5.0, 8.0].map(totals).into_iter();
    let read_totals = |_: Recount| std::future::ready(Ok(totals.next().unwrap()));
    let corrections = Recount::find_corrections(recounts, &evaluator, &ledger, read_totals).await.unwrap();
    assert_eq!(corrections, BTreeMap::from([(series, 2.0)]));
}
