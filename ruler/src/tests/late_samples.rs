//! Tests of the rechecks of PromQL rules, on a virtual clock with one evaluation per minute.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use tricord_rules::Outage;

use super::*;
use crate::late_data::LateDataTracker;

const MINUTE_MS: i64 = 60_000;
/// The time of minute 0.
const START_MS: i64 = 28_000_000 * MINUTE_MS;
const ERRORS: &str = "{alert: Errors, expr: 'increase(errors_total[1m]) > 0'}";
const RECORD_ERRORS: &str = "{record: 'errors:increase', expr: 'increase(errors_total[1m]) > 0'}";

/// Rule groups, and the senders of their samples.
struct Simulation {
    context: Arc<RulerContext>,
    backend: Arc<MemoryBackend>,
    groups: Vec<SimulatedGroup>,
    /// The samples that have not arrived yet, each with the time at which it does.
    queue: Vec<(i64, Labels, Sample)>,
    /// The names of the alerts that were sent as firing, each with the minute of its start.
    fired: BTreeSet<(String, i64)>,
}

struct SimulatedGroup {
    evaluator: GroupEvaluator,
    schedule: GroupSchedule,
    state: Arc<GroupState>,
    tracker: LateDataTracker,
}

impl SimulatedGroup {
    /// Recovers a group as the runner does, before the evaluation at `minute`.
    async fn start(context: &Arc<RulerContext>, name: &str, rules: &[&str], minute: i64) -> Self {
        let text = format!("{{name: {name}, interval: 1m, limit: 2, rules: [{}]}}", rules.join(", "));
        let group = Arc::new(RuleGroup::parse(&text).unwrap());
        let key = group_key(name);
        let evaluator =
            GroupEvaluator { context: Arc::clone(context), metrics: GroupMetrics::default(), key };
        let schedule = GroupSchedule::with_phase(MINUTE_MS, 0);

        let time_ms = START_MS + minute * MINUTE_MS - 30_000;
        let recovered = evaluator.recover(&group, &context.settings(), &schedule, time_ms).await.unwrap();
        let state = Arc::new(recovered.state);
        let tracker = LateDataTracker::new(&evaluator, &state, MINUTE_MS, recovered.stored_until_ms);

        let mut group = Self { evaluator, schedule, state, tracker };
        let mut eval_ms = recovered.last_eval_ms;
        while eval_ms < recovered.stored_until_ms {
            eval_ms = group.schedule.after(eval_ms);
            evaluate_once(&group.evaluator, &mut group.state, eval_ms, true).await;
        }
        group
    }
}

impl Simulation {
    /// Starts the groups. `errors_total` is 3 minutes late, and rises just before each of `error_minutes`.
    async fn start(groups: &[&[&str]], error_minutes: &[i64]) -> Self {
        let Fixture { ruler, backend, .. } = Fixture::new(DOWN_ALERT_GROUP);
        let context = Arc::clone(&ruler.context);
        let mut simulation =
            Self { context, backend, groups: Vec::new(), queue: Vec::new(), fired: BTreeSet::new() };
        for (index, rules) in groups.iter().enumerate() {
            let group = SimulatedGroup::start(&simulation.context, &format!("g{index}"), rules, 0).await;
            simulation.groups.push(group);
        }

        simulation.send("errors_total", 3, |second| {
            Some(error_minutes.iter().filter(|minute| second >= **minute * 60 - 30).count() as i64)
        });
        simulation
    }

    /// Queues a sample for every 15 seconds. `value` takes the second.
    fn send(&mut self, metric: &str, delay_minutes: i64, value: impl Fn(i64) -> Option<i64>) {
        let labels = Labels::from_pairs([("__name__", metric), ("job", "shop")]);
        for second in (-600..2400).step_by(15) {
            let time_ms = START_MS + second * 1000;
            let sample = value(second).map(|value| Sample::float(time_ms, value as f64));
            self.queue
                .extend(sample.map(|sample| (time_ms + delay_minutes * MINUTE_MS, labels.clone(), sample)));
        }
    }

    async fn restart(&mut self, rules: &[&str], minute: i64) {
        self.groups[0] = SimulatedGroup::start(&self.context, "g0", rules, minute).await;
    }

    async fn run(&mut self, minutes: RangeInclusive<i64>) {
        for eval_ms in minutes.map(|minute| START_MS + minute * MINUTE_MS) {
            for (_, labels, sample) in self.queue.extract_if(.., |(arrival_ms, ..)| *arrival_ms <= eval_ms) {
                self.backend.series.lock().insert(&labels, &[sample].into_iter().collect());
            }

            for group in &mut self.groups {
                group.tracker.recheck(&group.evaluator, &mut group.state, eval_ms).await;
                evaluate_once(&group.evaluator, &mut group.state, eval_ms, false).await;
                for alert in Arc::make_mut(&mut group.state).take_due_notifications(eval_ms) {
                    if alert.ends_at_ms > eval_ms {
                        let name = alert.labels.get("alertname").unwrap().to_owned();
                        self.fired.insert((name, (alert.starts_at_ms - START_MS) / MINUTE_MS));
                    }
                }

                group.tracker.finish(&group.evaluator, &group.state, eval_ms).await;
                while group.tracker.promql.is_running() {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                    group.tracker.promql.apply_findings(&mut group.state);
                }
            }
        }
    }

    async fn recorded_minutes(&self, metric: &str) -> Vec<i64> {
        let range_ms = START_MS..START_MS + 40 * MINUTE_MS;
        let series = self.groups[0].evaluator.read_samples(metric, Vec::new(), range_ms).await.unwrap();
        series
            .iter()
            .flat_map(|(_, points)| points.t_ms.iter())
            .map(|ms| (ms - START_MS) / MINUTE_MS)
            .collect()
    }

    /// Returns the alerts as `name@minute`. All must have ended.
    fn finish(&self) -> String {
        for (rule, state) in self.groups.iter().flat_map(|group| group.state.rules()) {
            assert_eq!(state.active_alerts().count(), 0, "{} has not ended", rule.name);
        }
        self.fired.iter().map(|(name, minute)| format!("{name}@{minute}")).collect::<Vec<_>>().join(" ")
    }
}

#[tokio::test]
async fn each_episode_fires_once_however_its_samples_arrive() {
    let rules = [
        ERRORS,
        "{alert: Busy, expr: 'increase(busy_total[1m]) > 0'}",
        "{alert: Down, expr: health == 0}",
        "{alert: Pinned, expr: 'min_over_time(health[1m] @ end()) == 0'}",
        "{alert: Prompt, expr: prompt > 0, labels: {level: '{{ $value }}'}}",
        "{alert: Stale, expr: 'time() - timestamp(health) > 240'}",
        "{alert: Zero, expr: 'min_over_time(health[1m]) == 0', for: 2m}",
        "{alert: ZeroForLong, expr: 'min_over_time(health[1m]) == 0', for: 3m}",
    ];
    // The second error happens while the alert of the first one fires.
    let mut simulation = Simulation::start(&[&rules], &[10, 17]).await;
    simulation.send("busy_total", 3, |second| Some(second.clamp(270, 1200)));
    simulation.send("health", 3, |second| Some(i64::from(!(570..690).contains(&second))));
    simulation.send("prompt", 0, |second| Some(if (600..720).contains(&second) { second / 60 } else { 0 }));

    simulation.run(0..=33).await;
    assert_eq!(
        simulation.finish(),
        "Busy@13 Down@13 Errors@16 Errors@25 Pinned@16 Prompt@10 Prompt@11 Zero@19"
    );
}

#[tokio::test]
async fn missing_recorded_samples_are_written_before_alerts_are_rechecked() {
    let other_group = ["{alert: Other, expr: 'errors:increase'}"];
    let rules = [
        RECORD_ERRORS,
        "{record: 'errors:sum', expr: sum(errors_total)}",
        "{alert: Own, expr: 'errors:increase'}",
        "{alert: Unterminated, expr: 'errors:increase', for: 1m}",
    ];
    let mut simulation = Simulation::start(&[&other_group, &rules], &[10]).await;

    simulation.run(0..=24).await;
    assert_eq!(simulation.finish(), "Other@19 Own@16");

    assert_eq!(simulation.recorded_minutes("errors:increase").await, [10]);

    let statuses = simulation.groups[1].tracker.statuses();
    assert_eq!(statuses[&0].warnings(), Vec::<String>::new());
    assert!(statuses[&1].warnings()[0].contains("changed 3 of"), "{statuses:?}");
}

#[tokio::test]
async fn late_alert_fires_once_through_a_restart() {
    for minute in [1, 12, 14, 16, 17, 19] {
        let mut simulation = Simulation::start(&[&[ERRORS]], &[10]).await;
        simulation.run(0..=minute - 1).await;
        simulation.restart(&[ERRORS], minute).await;

        simulation.run(minute..=24).await;
        let fired = simulation.finish();
        assert_eq!(simulation.fired.len(), 1, "restart at {minute}: {fired}");
    }
}

#[tokio::test]
async fn only_unchanged_rules_fire_for_the_time_before_a_change() {
    let [edited, new, restored] = ["Edited", "New", "Restored"].map(|name| ERRORS.replace("Errors", name));
    let original = edited.replace("> 0", "> 100");
    let mut simulation = Simulation::start(&[&[ERRORS, original.as_str(), restored.as_str()]], &[10]).await;
    simulation.run(0..=8).await;

    simulation.restart(&[ERRORS, original.as_str()], 9).await;
    simulation.run(9..=11).await;

    simulation.restart(&[ERRORS, edited.as_str(), new.as_str(), restored.as_str()], 12).await;
    simulation.run(12..=24).await;
    assert_eq!(simulation.finish(), "Errors@16");
}

#[tokio::test]
async fn gap_of_an_outage_fires_no_late_alert() {
    let rules = [ERRORS, "{alert: Absent, expr: 'absent_over_time(health[1m]) > 0'}"];
    let mut simulation = Simulation::start(&[&rules], &[10]).await;
    simulation.send("health", 0, |second| (!(481..=720).contains(&second)).then_some(1));
    simulation.run(0..=8).await;

    let outage = Outage { start_ms: START_MS + 8 * MINUTE_MS, end_ms: START_MS + 12 * MINUTE_MS };
    Arc::make_mut(&mut simulation.groups[0].state).add_outage(outage);
    simulation.run(9..=24).await;
    assert_eq!(simulation.finish(), "Errors@16");
}

#[tokio::test]
async fn recheck_fires_nothing_that_complete_data_would_not() {
    let other_group = ["{alert: OtherMixed, expr: 'errors_total > on () errors:copy'}"];
    let rules = [
        ERRORS,
        "{alert: Early, expr: 'increase(errors_total[1m]) > 0 unless errors:increase'}",
        RECORD_ERRORS,
        "{record: 'errors:sum', expr: sum(errors_total)}",
        "{record: 'errors:copy', expr: 'errors:sum'}",
        "{alert: Mixed, expr: 'sum(errors_total) > errors:sum'}",
        r#"{alert: Inhibited, expr: 'increase(errors_total[1m]) > 0 unless on () ALERTS{alertname="Errors"}'}"#,
        r#"{alert: OverLimit, expr: 'last_over_time({__name__=~"burst_.+"}[1m]) > 0', labels: {of: '{{ $labels.__name__ }}'}}"#,
    ];
    let mut simulation = Simulation::start(&[&rules, &other_group], &[10]).await;
    for metric in ["burst_a", "burst_b", "burst_c"] {
        simulation.send(metric, 3, |second| Some(i64::from(second == 600)));
    }

    simulation.run(0..=30).await;
    assert_eq!(simulation.finish(), "Errors@16");
}

#[tokio::test]
async fn sent_alert_is_not_repeated_with_a_settled_value_or_without_its_series() {
    let rules = ["{alert: Level, expr: level > 0, labels: {level: '{{ $value }}'}}"];
    let mut simulation = Simulation::start(&[&rules], &[]).await;
    simulation.send("level", 1, |second| Some(if (600..660).contains(&second) { 1 } else { 0 }));
    simulation.run(0..=12).await;

    // The stored alert is gone, and the settled value is another one.
    simulation.backend.series.lock().clear();
    let completed = crate::evaluation::group_series(COMPLETED_METRIC, &simulation.groups[0].evaluator.key);
    let level = Labels::from_pairs([("__name__", "level"), ("job", "shop")]);
    for minute in 0..=12 {
        for labels in [&completed, &level] {
            let sample = Sample::float(START_MS + minute * MINUTE_MS, if minute == 10 { 2.0 } else { 0.0 });
            simulation.backend.series.lock().insert(labels, &[sample].into_iter().collect());
        }
    }

    simulation.run(13..=24).await;
    assert_eq!(simulation.finish(), "Level@11");
}

#[tokio::test]
async fn evaluations_before_a_delete_are_not_corrected() {
    let mut simulation = Simulation::start(&[&[ERRORS, RECORD_ERRORS]], &[10, 20]).await;
    *simulation.backend.last_delete_ms.lock() = Some(START_MS + 14 * MINUTE_MS);

    simulation.run(0..=33).await;
    assert_eq!(simulation.finish(), "Errors@28");
    assert_eq!(simulation.recorded_minutes("errors:increase").await, [20]);
}

#[tokio::test]
async fn restored_samples_do_not_repeat_later_ones() {
    let rules = [
        "{record: 'new:sum', expr: sum(new_total)}",
        "{record: 'errors:previous', expr: 'errors:increase'}",
        RECORD_ERRORS,
    ];
    let mut simulation = Simulation::start(&[&rules], &[10]).await;
    simulation.send("new_total", 3, |second| (second >= 600).then_some(second));

    simulation.run(0..=19).await;
    assert_eq!(simulation.recorded_minutes("new:sum").await, Vec::from_iter(13..=19_i64));
    assert_eq!(simulation.recorded_minutes("errors:previous").await, Vec::<i64>::new());
}
