//! Tests of a complete ruler on in-memory series.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use tricord_alertmanager::{Notification, Options, Sender};
use tricord_model::{Labels, Points, Sample, Tenant};
use tricord_promql::eval::{EvalOptions, NoSources, evaluate};
use tricord_promql::value::{Grid, QueryValue};
use tricord_promqltest::MemoryStorage;
use tricord_rules::{Dependencies, Expression, GroupState, Health, Language, Schedule};
use tricord_runtime::now_ms;

use super::*;
use crate::enrichment::IncidentAssignments;
use crate::metrics::Meter;
use crate::round::{COMPLETED, Evaluation, Round};

const LIMIT: Duration = Duration::from_secs(60);

/// An in-memory query and write backend with injectable failures.
#[derive(Default)]
struct Memory {
    series: Mutex<MemoryStorage>,
    is_away: AtomicBool,
    is_stuck: AtomicBool,
}

impl Memory {
    fn check(&self) -> Result<(), Failure> {
        match self.is_away.load(Ordering::Relaxed) {
            true => Err(Failure::Passing("away".to_owned())),
            false => Ok(()),
        }
    }

    /// Returns all samples that match `selector` in the last hour.
    fn samples(&self, selector: &str) -> Vec<(Labels, Points)> {
        let expression = Expression::read(&format!("{selector}[1h]"), Some(Language::PromQl)).unwrap();
        match self.evaluate(&expression, Grid::instant(now_ms() + 1000)) {
            Ok(QueryValue::Matrix(series)) => series,
            other => panic!("{other:?}"),
        }
    }

    /// Returns the current number of series that match `metric`.
    fn count(&self, metric: &str) -> usize {
        let expression = Expression::read(metric, Some(Language::PromQl)).unwrap();
        let found = self.evaluate(&expression, Grid::instant(now_ms())).unwrap();
        tricord_rules::elements_at(&found, 0).unwrap().len()
    }

    fn evaluate(&self, expression: &Expression, grid: Grid) -> Result<QueryValue, Failure> {
        let expr = expression.promql().unwrap();
        let evaluated = evaluate(expr, grid, &*self.series.lock(), &NoSources, &EvalOptions::new(grid));
        evaluated.map(|evaluated| evaluated.value).map_err(|error| Failure::Lasting(error.to_string()))
    }
}

#[async_trait::async_trait]
impl Queries for Memory {
    async fn ask(&self, _: &[Tenant], expression: &Expression, grid: Grid) -> Result<QueryValue, Failure> {
        self.check()?;
        self.evaluate(expression, grid)
    }

    async fn traces(&self, _: &[Tenant], query: &str, _: Range<i64>, _: u32) -> Result<Vec<Trace>, Failure> {
        if self.is_stuck.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        let is_failing = query.contains("status = error");
        Ok(is_failing.then(|| Trace { id: "abc".to_owned(), ..Trace::default() }).into_iter().collect())
    }

    async fn lines(&self, _: &[Tenant], _: &str, _: Range<i64>, _: u32) -> Result<Vec<String>, Failure> {
        Ok(vec!["no\nmoney".to_owned()])
    }
}

#[async_trait::async_trait]
impl Store for Memory {
    async fn write(&self, _: &Tenant, samples: Vec<(Labels, Sample)>) -> Result<Option<String>, Failure> {
        self.check()?;
        let mut series = self.series.lock();
        for (labels, sample) in samples {
            series.insert(&labels, &[sample].into_iter().collect());
        }
        Ok(None)
    }
}

/// A group store that leases every group to this process.
#[derive(Default)]
struct GivenGroups(RwLock<Arc<GroupSet>>);

impl GivenGroups {
    fn set(&self, groups: BTreeMap<GroupKey, Arc<RuleGroup>>) {
        let mut set = self.0.write();
        *set = Arc::new(GroupSet { revision: set.revision + 1, groups });
    }
}

#[async_trait::async_trait]
impl Groups for GivenGroups {
    async fn all(&self) -> Result<Arc<GroupSet>, Error> {
        Ok(self.0.read().clone())
    }

    fn lease(&self, _: &GroupKey) -> Option<Instant> {
        Instant::now().checked_add(LIMIT)
    }

    async fn put(&self, key: GroupKey, group: Option<RuleGroup>) -> Result<(), Error> {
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
fn ruler(group: &str) -> (Ruler, Arc<Memory>, Arc<GivenGroups>, GroupKey) {
    ruler_with(&Config::default(), group)
}

fn ruler_with(config: &Config, group: &str) -> (Ruler, Arc<Memory>, Arc<GivenGroups>, GroupKey) {
    let memory = Arc::new(Memory::default());
    let now_s = now_ms() / 1000;
    let up = (now_s - 300..now_s + 120).map(|second| Sample::float(second * 1000, 0.0)).collect();
    memory.series.lock().insert(&Labels::from_pairs([("__name__", "up"), ("job", "shop")]), &up);
    let groups = Arc::new(GivenGroups::default());
    let group = Arc::new(RuleGroup::read(group).unwrap());
    let key = GroupKey { tenant: Tenant::default(), namespace: "file".to_owned(), name: group.name.clone() };
    groups.set(BTreeMap::from([(key.clone(), group)]));
    let metrics = tricord_runtime::Metrics::new();
    let deps = Deps {
        groups: groups.clone(),
        queries: memory.clone(),
        store: memory.clone(),
        sender: Sender::new(Options::default(), &metrics),
        metrics,
    };
    (Ruler::new(config, deps).unwrap(), memory, groups, key)
}

async fn eventually(what: &str, is_so: impl Fn() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !is_so() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the times of the completed evaluations, in milliseconds.
fn rounds(memory: &Memory) -> Vec<i64> {
    let series = memory.samples(COMPLETED);
    series.iter().flat_map(|(_, points)| &points.floats).map(|s| (s * 1000.0).round() as i64).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_reads_what_the_one_before_it_wrote_in_the_round() {
    let rules = "name: g\ninterval: 200ms\nrules:\n- {record: a, expr: time()}\n- {record: b, expr: a * 2}\n";
    let (ruler, memory, groups, _) = ruler(rules);
    let shutdown = Shutdown::new();
    let running = tokio::spawn({
        let (ruler, shutdown) = (ruler.clone(), shutdown.clone());
        async move { ruler.run(shutdown).await }
    });
    eventually("three rounds", || rounds(&memory).len() >= 3).await;
    for (_, points) in memory.samples("b") {
        for sample in points.iter() {
            let expected = Sample::float(sample.t_ms, sample.t_ms as f64 / 1000.0 * 2.0);
            assert_eq!(sample, expected);
        }
    }
    // The series of a removed group become stale.
    groups.set(BTreeMap::new());
    eventually("the end of the series", || memory.count("b") == 0).await;
    shutdown.trigger();
    running.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn missed_rounds_are_made_up_for_and_alerts_go_on() {
    let rules = "name: g\ninterval: 1s\nrules:\n- {record: down, expr: count(up == 0)}\n\
                 - {alert: Down, expr: down > 0, for: 1m, annotations: {text: '{{ $value }} down'}}\n";
    let (ruler, memory, _, key) = ruler(rules);
    // Simulate a previous ruler that evaluated the group for 20 seconds and stopped 90 seconds ago.
    let group = Arc::new(RuleGroup::read(rules).unwrap());
    let schedule = Schedule::new("default", "file", &group, 60_000);
    let first_ms = schedule.at_or_before(now_ms() - 110_000);
    let evaluation = Evaluation {
        context: ruler.context.clone(),
        meter: ruler.context.metrics.of(&key),
        key: key.clone(),
    };
    let mut state = Arc::new(GroupState::new(group.clone(), ruler.context.settings()));
    for second in 0..20 {
        let plan = Dependencies::of(&group);
        let round_ms = first_ms + second * 1000;
        evaluation.round(&mut state, &plan, round_ms, false, &mut Round::default()).await.unwrap();
    }
    let shutdown = Shutdown::new();
    let running = tokio::spawn({
        let (ruler, shutdown) = (ruler.clone(), shutdown.clone());
        async move { ruler.run(shutdown).await }
    });
    let now_ms = now_ms();
    eventually("the present", || rounds(&memory).last().is_some_and(|last| *last >= now_ms)).await;
    shutdown.trigger();
    running.await.unwrap();

    let rounds = rounds(&memory);
    assert_eq!(rounds[0], first_ms);
    assert!(rounds.windows(2).all(|pair| pair[1] - pair[0] == 1000), "{rounds:?}");
    let since = memory.samples("ALERTS_FOR_STATE");
    assert_eq!(since.len(), 1);
    assert!(since[0].1.len() >= rounds.len());
    assert!(since[0].1.floats.iter().all(|since| *since == (first_ms / 1000) as f64), "it began anew");
    let firing = memory.samples("ALERTS{alertstate=\"firing\"}");
    assert_eq!(firing[0].1.t_ms[0], first_ms + 60_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn rounds_wait_for_data_that_cannot_be_reached() {
    let rules = "name: g\ninterval: 200ms\nrules:\n- {record: a, expr: up}\n- {alert: Down, expr: a == 0}\n";
    let (ruler, memory, _, key) = ruler(rules);
    let shutdown = Shutdown::new();
    let running = tokio::spawn({
        let (ruler, shutdown) = (ruler.clone(), shutdown.clone());
        async move { ruler.run(shutdown).await }
    });
    eventually("a round", || !rounds(&memory).is_empty()).await;
    memory.is_away.store(true, Ordering::Relaxed);
    let health = || {
        let known = ruler.context.known(&key);
        known.into_iter().flat_map(|known| {
            known.state.rules().map(|(_, state)| state.health().clone()).collect::<Vec<_>>()
        })
    };
    let all_fail = || {
        let health: Vec<Health> = health().collect();
        health.len() == 2 && health.iter().all(|health| matches!(health, Health::Failing(_)))
    };
    eventually("both rules say that they fail", all_fail).await;
    let known = ruler.context.known(&key).unwrap();
    let (_, alert) = known.state.rules().nth(1).unwrap();
    assert_eq!(alert.active_alerts().count(), 1, "nothing ends because nobody knows");
    memory.is_away.store(false, Ordering::Relaxed);
    let now_ms = now_ms();
    eventually("the present", || rounds(&memory).last().is_some_and(|last| *last >= now_ms)).await;
    shutdown.trigger();
    running.await.unwrap();
    let rounds = rounds(&memory);
    assert!(rounds.windows(2).all(|pair| pair[1] - pair[0] == 200), "{rounds:?}");
}

/// Evaluates the group once while 60% of the calls from `shop` to `bank` fail, and returns the notifications.
async fn notices_of(
    (ruler, memory, _, key): &(Ruler, Arc<Memory>, Arc<GivenGroups>, GroupKey),
    marks: &mut IncidentAssignments,
) -> Vec<Notification> {
    let now_s = now_ms() / 1000;
    for (metric, count) in [("request_total", 100.0), ("request_failed_total", 60.0)] {
        let name = format!("traces_service_graph_{metric}");
        let labels =
            Labels::from_pairs([("__name__", name.as_str()), ("client", "shop"), ("server", "bank")]);
        let total = |second| if second < now_s { 0.0 } else { count };
        let samples = (now_s - 20..now_s + 20).map(|second| Sample::float(second * 1000, total(second)));
        let samples = samples.collect();
        memory.series.lock().insert(&labels, &samples);
    }
    let group = ruler.context.groups.all().await.unwrap().groups[key].clone();
    let evaluation = Evaluation { context: ruler.context.clone(), meter: Meter::default(), key: key.clone() };
    let mut state = Arc::new(GroupState::new(group.clone(), ruler.context.settings()));
    let plan = Dependencies::of(&group);
    evaluation.round(&mut state, &plan, now_ms(), false, &mut Round::default()).await.unwrap();
    let (state, settings) = (Arc::make_mut(&mut state), ruler.context.settings());
    ruler.enricher.notifications(&evaluation, state, marks, &settings, now_ms()).await
}

const DOWN: &str = "name: g\nrules: [{alert: Down, expr: up == 0, annotations: {log_lines: mine}}]\n";

#[tokio::test]
async fn alerts_go_out_with_their_incident_and_with_hints() {
    let notes =
        ServiceNotes { service: "shop".to_owned(), owner: "Shop team".to_owned(), ..ServiceNotes::default() };
    let config = Config { incidents: true, services: vec![notes], ..Config::default() };
    let ruler = ruler_with(&config, DOWN);
    let sent = notices_of(&ruler, &mut IncidentAssignments::default()).await;
    let [Notification { labels, annotations, .. }] = sent.as_slice() else { panic!("{sent:?}") };
    assert_eq!((labels["incident"].as_str(), labels["incident_role"].as_str()), ("bank", "symptom"));
    assert_eq!(
        (annotations["incident_cause"].as_str(), annotations["owner"].as_str()),
        ("bank", "Shop team")
    );
    assert_eq!(annotations["trace_url"], "/api/v1/traces/abc/analysis");
    assert_eq!(annotations["log_lines"], "mine", "what the rule says stays");
    // An alert with a `pod` label belongs to the service that runs in the pod.
    let pod = "name: g\nrules: [{alert: Down, expr: up == 0, labels: {pod: bank-1, job: kubernetes}}]\n";
    let of_pod = ruler_with(&config, pod);
    let info =
        Labels::from_pairs([("__name__", "target_info"), ("job", "our/bank"), ("k8s_pod_name", "bank-1")]);
    let now_s = now_ms() / 1000;
    let samples = (now_s - 20..now_s + 20).map(|second| Sample::float(second * 1000, 1.0)).collect();
    of_pod.1.series.lock().insert(&info, &samples);
    let sent = notices_of(&of_pod, &mut IncidentAssignments::default()).await;
    assert_eq!(
        (sent[0].labels["incident"].as_str(), sent[0].labels["incident_role"].as_str()),
        ("bank", "cause")
    );
    // The incident labels are stored for the next ruler, but not in `ALERTS`.
    assert_eq!(ruler.1.count("tricord_alert_incident{incident=\"bank\",job=\"shop\"}"), 1);
    assert_eq!(ruler.1.count("ALERTS{incident!=\"\"}"), 0);
}

#[tokio::test]
async fn alerts_go_out_when_nothing_can_be_found_out_about_them() {
    let ruler = ruler_with(&Config { incidents: true, ..Config::default() }, DOWN);
    ruler.1.is_stuck.store(true, Ordering::Relaxed);
    let sent =
        tokio::time::timeout(LIMIT, notices_of(&ruler, &mut IncidentAssignments::default())).await.unwrap();
    assert_eq!((sent.len(), sent[0].labels["incident"].as_str()), (1, "bank"));
    // With incidents and hints disabled, alerts are the same as in Prometheus.
    let ruler = ruler_with(&Config { hints: false, ..Config::default() }, DOWN);
    let sent = notices_of(&ruler, &mut IncidentAssignments::default()).await;
    assert_eq!((sent[0].labels.len(), sent[0].annotations.len()), (2, 1), "{sent:?}");
}
