//! Tests for rule evaluation, alert state, staleness and state rebuilding.

use std::sync::Arc;

use proptest::prelude::*;
use tricord_model::{Labels, Sample, SampleValue, SeriesPoints, is_stale};
use tricord_promql::value::QueryValue;

use super::*;
use crate::schedule::GroupSchedule;

fn group(rules: &str) -> Arc<RuleGroup> {
    Arc::new(RuleGroup::parse(&format!("name: g\ninterval: 30s\nrules:\n{rules}")).unwrap())
}

fn state(rules: &str) -> GroupState {
    GroupState::new(group(rules), Arc::default())
}

fn up(instances: &[&str]) -> Vec<VectorElement> {
    let labels = |instance: &&str| Labels::from_pairs([("__name__", "up"), ("instance", instance)]);
    instances.iter().map(|instance| VectorElement::float(labels(instance), 1.0)).collect()
}

fn no_query(_: &str) -> Result<Vec<VectorElement>, String> {
    Err("unexpected template query".to_owned())
}

/// Evaluates and commits a rule. Returns its samples as `{labels} value`, or `{labels} ends` for a stale
/// marker.
fn run(
    state: &mut GroupState,
    rule: usize,
    eval_ms: i64,
    result: Result<Vec<VectorElement>, String>,
) -> Vec<String> {
    let outcome = state.evaluate(rule, eval_ms, result, &no_query);
    let written = format_samples(&outcome);
    state.commit(outcome, Ok(()));
    written
}

#[test]
fn late_alert_fires_at_once_and_resolves_when_it_is_released() {
    let mut state = state("- {alert: A, expr: '{} | rate() > 0', for: 5m}\n");
    state.set_late_alerts(0, up(&["a"]));
    run(&mut state, 0, 600_000, Ok(Vec::new()));
    let sent = state.take_due_notifications(600_000);
    assert!(sent.len() == 1 && sent[0].ends_at_ms > 600_000, "{sent:?}");
    assert!(state.notified_series(0, 600_000).is_empty());

    state.set_late_alerts(0, Vec::new());
    run(&mut state, 0, 630_000, Ok(up(&["a"])));
    assert_eq!(state.notified_series(0, 630_000), [up(&["a"])[0].labels.fingerprint()]);

    run(&mut state, 0, 660_000, Ok(Vec::new()));
    assert_eq!(state.take_due_notifications(660_000)[0].ends_at_ms, 660_000);
}

#[test]
fn late_alert_keeps_its_start_across_a_takeover() {
    let mut state = state("- {alert: A, expr: '{} | rate() > 0'}\n");
    let stored = |pairs: &[(&str, &str)], value: f64| {
        let labels = [("alertname", "A"), ("instance", "a")].into_iter().chain(pairs.iter().copied());
        (Labels::from_pairs(labels), [Sample::float(60_000, value)].into_iter().collect::<SeriesPoints>())
    };
    let output = QueryValue::Matrix(vec![
        stored(&[("__name__", "ALERTS"), ("alertstate", "firing")], 1.0),
        stored(&[("__name__", "ALERTS_FOR_STATE")], 30.0),
    ]);
    state.add_stored_output(&GroupSchedule::with_phase(30_000, 0), 60_000, &[output]);

    // Neither the replay nor the catch-up has a recheck.
    for eval_ms in [60_000, 90_000] {
        run(&mut state, 0, eval_ms, Ok(Vec::new()));
        assert!(state.take_due_notifications(eval_ms).is_empty());
    }

    state.set_late_alerts(0, up(&["a"]));
    run(&mut state, 0, 120_000, Ok(Vec::new()));
    assert_eq!(state.take_due_notifications(120_000)[0].starts_at_ms, 30_000);
    assert_eq!(state.fired_times_ms(0)[&up(&["a"])[0].labels.fingerprint()], 30_000);
}

#[test]
fn late_alerts_do_not_count_toward_the_limit() {
    let group =
        RuleGroup::parse("{name: g, limit: 1, rules: [{alert: A, expr: '{} | rate() > 0'}]}").unwrap();
    let mut state = GroupState::new(Arc::new(group), Arc::default());
    state.set_late_alerts(0, up(&["a"]));

    run(&mut state, 0, 0, Err("timeout".to_owned()));
    assert!(!state.has_raised_alerts(0, 0));

    run(&mut state, 0, 60_000, Ok(up(&["b"])));
    assert!(state.has_raised_alerts(0, 60_000));
    assert_eq!(state.take_due_notifications(60_000).len(), 2);
}

fn format_sample(sample: &VectorElement) -> String {
    match &sample.value {
        SampleValue::Float(value) if is_stale(*value) => format!("{} ends", sample.labels),
        SampleValue::Float(value) => format!("{} {value}", sample.labels),
        SampleValue::Histogram(_) => format!("{} a histogram", sample.labels),
    }
}

fn is_stale_marker(sample: &VectorElement) -> bool {
    matches!(sample.value, SampleValue::Float(value) if is_stale(value))
}

fn format_samples(outcome: &RuleOutcome) -> Vec<String> {
    outcome.samples().iter().map(format_sample).collect()
}

fn health(state: &GroupState, rule: usize) -> RuleHealth {
    state.rules().nth(rule).unwrap().1.health().clone()
}

#[test]
fn recorded_series_get_rule_labels_and_stale_markers() {
    let mut state =
        state("- {record: a, expr: up, labels: {instance: x, job: y}}\n- {record: b, expr: up}\n");
    assert_eq!(run(&mut state, 0, 0, Ok(up(&["1"]))), [r#"{__name__="a", instance="x", job="y"} 1"#]);
    assert_eq!(run(&mut state, 0, 1, Ok(up(&["1", "2"]))), Vec::<String>::new());
    assert!(matches!(health(&state, 0), RuleHealth::Failing(reason) if reason.contains("two series")));
    assert_eq!(run(&mut state, 0, 2, Err("down".to_owned())), Vec::<String>::new());
    // The failed evaluations wrote no stale marker, so it is written now.
    assert_eq!(run(&mut state, 0, 3, Ok(vec![])), [r#"{__name__="a", instance="x", job="y"} ends"#]);
    assert_eq!(run(&mut state, 0, 4, Ok(vec![])), Vec::<String>::new());
    assert_eq!((health(&state, 0), health(&state, 1)), (RuleHealth::Good, RuleHealth::Unknown));
}

#[test]
fn failed_write_can_be_retried() {
    let mut state = state("- {alert: a, expr: up}\n");
    let first = state.evaluate(0, 0, Ok(up(&["1"])), &no_query);
    let written = format_samples(&first);
    state.commit(first, Err("no disk".to_owned()));
    assert!(matches!(health(&state, 0), RuleHealth::Failing(reason) if reason.contains("no disk")));
    assert_eq!(run(&mut state, 0, 0, Ok(up(&["1"]))), written);
}

#[test]
fn series_continued_by_another_rule_is_not_marked_stale() {
    let mut state =
        state("- {record: a, expr: up}\n- {record: a, expr: down}\n- {record: a, expr: x, labels: {l: v}}\n");
    run(&mut state, 0, 0, Ok(up(&["1", "2"])));
    run(&mut state, 1, 0, Ok(vec![]));
    // The second rule could continue both series, and continues one of them.
    assert_eq!(run(&mut state, 0, 1, Ok(vec![])), Vec::<String>::new());
    let (first, second) = (r#"{__name__="a", instance="1"}"#, r#"{__name__="a", instance="2"}"#);
    assert_eq!(run(&mut state, 1, 1, Ok(up(&["1"]))), [format!("{first} 1"), format!("{second} ends")]);
    // The third rule cannot write this series, because the series does not have that rule's label `l="v"`.
    assert_eq!(run(&mut state, 1, 2, Ok(vec![])), [format!("{first} ends")]);
}

#[test]
fn changed_group_keeps_state_of_matching_rules() {
    let mut state =
        state("- {record: a, expr: up}\n- {record: b, expr: up}\n- {alert: c, expr: up, for: 1m}\n");
    for rule in 0..3 {
        run(&mut state, rule, 0, Ok(up(&["1"])));
    }
    state.replace_group(
        group("- {alert: c, expr: up > 0, for: 30s}\n- {record: b, expr: up * 2}\n"),
        Arc::default(),
    );
    let written = run(&mut state, 0, 30_000, Ok(up(&["1"])));
    assert!(written.contains(&r#"{__name__="ALERTS_FOR_STATE", alertname="c", instance="1"} 0"#.to_owned()));
    assert!(written.contains(&r#"{__name__="a", instance="1"} ends"#.to_owned()), "{written:?}");
    assert_eq!(run(&mut state, 1, 30_000, Ok(vec![])), [r#"{__name__="b", instance="1"} ends"#]);
    assert_eq!(state.series().count(), 2);
}

#[test]
fn exceeding_the_limit_discards_all_alerts() {
    let text = "{name: g, limit: 1, rules: [{alert: a, expr: up}]}";
    let mut state = GroupState::new(Arc::new(RuleGroup::parse(text).unwrap()), Arc::default());
    run(&mut state, 0, 0, Ok(up(&["1"])));
    assert_eq!(run(&mut state, 0, 1, Ok(up(&["1", "2"]))), Vec::<String>::new());
    assert!(matches!(health(&state, 0), RuleHealth::Failing(reason) if reason.contains("limit is 1")));
    assert_eq!(state.rules().next().unwrap().1.active_alerts().count(), 0);
    assert_eq!(
        run(&mut state, 0, 2, Ok(vec![])).len(),
        2,
        "both series of the alert should get a stale marker"
    );
}

#[test]
fn samples_are_timestamped_with_the_query_time() {
    let text = "{name: g, query_offset: 1m, rules: [{alert: a, expr: up}]}";
    let state = GroupState::new(Arc::new(RuleGroup::parse(text).unwrap()), Arc::default());
    let outcome = state.evaluate(0, 90_000, Ok(up(&["1"])), &no_query);
    assert_eq!((state.query_time_ms(90_000), outcome.time_ms()), (30_000, 30_000));
    // An alert is active from the evaluation time, not from the query time.
    assert!(outcome.samples().iter().any(|sample| sample.value == SampleValue::Float(90.0)));
}

#[test]
fn notifications_follow_the_alert_lifecycle() {
    let mut state = state("- {alert: a, expr: up > 0, for: 30s}\n");
    let mut sent = Vec::new();
    for step in 0..40 {
        let now_ms = step * 30_000;
        let result = match step {
            0..=4 => Ok(up(&["1"])),
            5 => Err("down".to_owned()),
            _ => Ok(vec![]),
        };
        run(&mut state, 0, now_ms, result);
        sent.extend(
            state.take_due_notifications(now_ms).into_iter().map(|notification| (step, notification)),
        );
    }
    // The alert fires at step 1, resolves at step 6 and is retained for another 15 minutes. More than a
    // minute must pass before a resend, so it is resent at every third step.
    let evaluations: Vec<i64> = sent.iter().map(|(step, _)| *step).collect();
    assert_eq!(evaluations, [1, 4, 6, 9, 12, 15, 18, 21, 24, 27, 30, 33, 36]);
    assert!(sent.iter().all(|(_, notification)| notification.starts_at_ms == 30_000));
    let ends: Vec<i64> = sent.iter().map(|(_, notification)| notification.ends_at_ms).take(3).collect();
    assert_eq!(ends, [30_000 + 240_000, 120_000 + 240_000, 180_000]);
    assert_eq!(sent[0].1.generator_url, "/graph?g0.expr=up+%3E+0&g0.tab=1");
}

#[test]
fn alerts_of_failing_rule_are_resent_with_unchecked_since() {
    let mut state = state("- {alert: a, expr: up}\n");
    run(&mut state, 0, 0, Ok(up(&["1"])));
    assert!(!state.take_due_notifications(0)[0].annotations.contains_key("unchecked_since"));
    run(&mut state, 0, 90_000, Err("down".to_owned()));
    let resent = state.take_due_notifications(90_000);
    assert_eq!(resent[0].annotations["unchecked_since"], "1970-01-01T00:00:00Z");
    assert_eq!(resent[0].ends_at_ms, 90_000 + 240_000);
}

#[test]
fn watchdogs_are_not_resent_while_heartbeats_are_withheld_or_their_rule_fails() {
    let mut state =
        state("- {alert: a, expr: up}\n- {alert: b, expr: vector(1)}\n- {alert: Watchdog, expr: up}\n");
    for rule in 0..3 {
        run(&mut state, rule, 0, Ok(up(&["1"])));
    }
    assert_eq!(state.take_due_notifications(0).len(), 3);
    assert!(!state.has_due_heartbeat(30_000) && state.has_due_heartbeat(90_000));

    state.withhold_heartbeats(true);
    let resent = state.take_due_notifications(90_000);
    assert_eq!((resent.len(), resent[0].labels.get("alertname")), (1, Some("a")));

    state.withhold_heartbeats(false);
    run(&mut state, 2, 120_000, Err("too many samples".to_owned()));
    let resent = state.take_due_notifications(120_000);
    assert_eq!((resent.len(), resent[0].labels.get("alertname")), (1, Some("b")));
}

/// Reference model: computes an alert's state and activation time at each evaluation from the full history.
/// The state machine under test sees only the previous state.
fn reference_states(
    evaluations: &[(i64, bool)],
    for_ms: i64,
    keep_firing_for_ms: i64,
) -> Vec<Option<(AlertState, i64)>> {
    let mut states = vec![None; evaluations.len()];
    let mut index = 0;
    while index < evaluations.len() {
        let (start_ms, is_present) = evaluations[index];
        if !is_present {
            index += 1;
            continue;
        }
        let present = evaluations[index..].iter().take_while(|(_, is_present)| *is_present).count();
        let firing_index = (index..index + present).find(|i| evaluations[*i].0 - start_ms >= for_ms);
        let end = match firing_index {
            None => index + present,
            // The alert ends at the first evaluation at which the series has been absent for
            // `keep_firing_for_ms`.
            Some(firing_index) => (firing_index..evaluations.len())
                .find(|i| {
                    let absent =
                        evaluations[..=*i].iter().rev().take_while(|(_, is_present)| !*is_present).count();
                    absent > 0 && evaluations[*i].0 - evaluations[*i + 1 - absent].0 >= keep_firing_for_ms
                })
                .unwrap_or(evaluations.len()),
        };
        for (i, state) in states.iter_mut().enumerate().take(end).skip(index) {
            let is_firing = firing_index.is_some_and(|firing_index| i >= firing_index);
            *state = Some((if is_firing { AlertState::Firing } else { AlertState::Pending }, start_ms));
        }
        index = end;
    }
    states
}

/// Returns the state and activation time of a single alert from its `ALERTS` and `ALERTS_FOR_STATE` samples.
fn written_alert_state(outcome: &RuleOutcome) -> Option<(AlertState, i64)> {
    let value = |name: &str| {
        let mut samples = outcome.samples().iter().filter(|sample| sample.labels.name() == name);
        samples.find_map(|sample| match sample.value {
            SampleValue::Float(value) if !is_stale(value) => Some((sample.labels.clone(), value)),
            _ => None,
        })
    };
    let (labels, _) = value("ALERTS")?;
    let state =
        if labels.get("alertstate") == Some("firing") { AlertState::Firing } else { AlertState::Pending };
    Some((state, value("ALERTS_FOR_STATE")?.1 as i64 * 1000))
}

/// Simulates the result of the output queries for an evaluation: all samples except stale markers.
fn query_output(outcome: &RuleOutcome) -> Vec<QueryValue> {
    let alive = outcome.samples().iter().filter(|sample| !is_stale_marker(sample));
    let series = alive.map(|sample| {
        let point = Sample { t_ms: outcome.time_ms(), start_ms: 0, value: sample.value.clone() };
        (sample.labels.clone(), SeriesPoints::from_iter([point]))
    });
    vec![QueryValue::Matrix(series.collect())]
}

proptest! {
    #[test]
    fn alert_states_match_reference_model(
        steps in prop::collection::vec((1..4_i64, any::<bool>(), 0..4_u8), 1..40),
        for_intervals in 0..4_i64,
        keep_intervals in 0..4_i64,
    ) {
        let (for_ms, keep_ms) = (for_intervals * 30_000, keep_intervals * 30_000);
        let mut state = state(&format!("- {{alert: a, expr: up, for: {for_ms}ms, keep_firing_for: {keep_ms}ms}}\n"));
        let mut now_ms = 0;
        let evaluations: Vec<(i64, bool)> = steps.iter().map(|(gap, is_present, _)| {
            now_ms += gap * 30_000;
            (now_ms, *is_present)
        }).collect();
        let expected = reference_states(&evaluations, for_ms, keep_ms);
        let mut written = BTreeSet::new();
        for (((now_ms, is_present), (.., injected_failure)), expected) in evaluations.into_iter().zip(steps).zip(expected) {
            let result = || Ok(if is_present { up(&["1"]) } else { vec![] });
            match injected_failure {
                // A failed write or query before the successful attempt must not affect the result.
                0 => state.commit(state.evaluate(0, now_ms, result(), &no_query), Err("full".to_owned())),
                1 => state.commit(state.evaluate(0, now_ms, Err("down".to_owned()), &no_query), Ok(())),
                _ => {}
            }
            let outcome = state.evaluate(0, now_ms, result(), &no_query);
            prop_assert_eq!(written_alert_state(&outcome), expected);
            let (ended, alive): (Vec<_>, Vec<_>) =
                outcome.samples().iter().partition(|sample| is_stale_marker(sample));
            let alive: BTreeSet<Labels> = alive.into_iter().map(|sample| sample.labels.clone()).collect();
            let ended: BTreeSet<Labels> = ended.into_iter().map(|sample| sample.labels.clone()).collect();
            prop_assert_eq!(ended, written.difference(&alive).cloned().collect::<BTreeSet<_>>());
            written = alive;
            state.commit(outcome, Ok(()));
        }
    }

    #[test]
    fn rebuilt_state_behaves_like_the_original(
        evaluations in prop::collection::vec(any::<bool>(), 2..20),
        rebuild_index in 1..19_usize,
        for_intervals in 0..4_i64,
    ) {
        let text = format!("{{name: g, interval: 1500ms, rules: [{{alert: a, expr: up, for: {}ms}}]}}", for_intervals * 1500);
        let group = Arc::new(RuleGroup::parse(&text).unwrap());
        let schedule = GroupSchedule::new("t", "n", &group, 60_000);
        let mut original = GroupState::new(group.clone(), Arc::default());
        let mut rebuilt: Option<GroupState> = None;
        let mut now_ms = schedule.at_or_after(1_000_000_000);
        for (index, is_present) in evaluations.into_iter().enumerate() {
            let result = || Ok(if is_present { up(&["1"]) } else { vec![] });
            let outcome = original.evaluate(0, now_ms, result(), &no_query);
            if let Some(rebuilt) = &mut rebuilt {
                let other = rebuilt.evaluate(0, now_ms, result(), &no_query);
                prop_assert_eq!(format_samples(&other), format_samples(&outcome));
                rebuilt.commit(other, Ok(()));
            }
            if index == rebuild_index {
                rebuilt = Some(GroupState::rebuild(group.clone(), Arc::default(), &schedule, now_ms, &query_output(&outcome)));
            }
            original.commit(outcome, Ok(()));
            now_ms = schedule.after(now_ms);
        }
    }
}

#[test]
fn output_queries_cover_all_written_series() {
    let group = group("- {record: 'a:b', expr: up}\n- {record: 'a:b', expr: up}\n- {alert: C d, expr: up}\n");
    let queries: Vec<String> = group.output_queries().into_iter().collect();
    let alerts = |name: &str| format!(r#"{{__name__="{name}",alertname="C d"}}[1ms]"#);
    let metric = |name: &str| format!(r#"{{__name__="{name}"}}[1ms]"#);
    assert_eq!(queries, [alerts("ALERTS"), alerts("ALERTS_FOR_STATE"), metric("a:b"), metric(LATE_ALERTS)]);
    assert_eq!(group.replay_duration_ms(), 15 * 60_000);
    for query in queries {
        tricord_promql::parser::parse(&query, &Default::default()).unwrap();
    }
}

#[test]
fn expands_label_and_annotation_templates() {
    let mut state = state(
        "- alert: a\n  expr: up\n  labels: {host: '{{ $labels.instance }}', none: '{{ $labels.x }}', instance: ''}\n  \
         annotations: {x: '{{ $value }} of {{ with query \"all\" }}{{ . | first | value }}{{ end }}', y: '{{ query \"no\" }}'}\n",
    );
    let query = |text: &str| match text {
        "all" => Ok(up(&["1"])),
        _ => Err("no such series".to_owned()),
    };
    let outcome = state.evaluate(0, 0, Ok(up(&["1"])), &query);
    state.commit(outcome, Ok(()));
    let (_, rule_state) = state.rules().next().unwrap();
    let (labels, alert) = rule_state.active_alerts().next().unwrap();
    assert_eq!(labels, &Labels::from_pairs([("alertname", "a"), ("host", "1")]));
    assert_eq!(alert.annotations["x"], "1 of 1");
    let failed = &alert.annotations["y"];
    assert!(
        failed.starts_with("<error expanding template: ") && failed.contains("no such series"),
        "{failed}"
    );
}

#[test]
fn template_output_limit_applies_across_alerts() {
    // Each template expands to one million characters.
    let many: Vec<String> = (0..100).map(|instance| instance.to_string()).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let long = "{{ printf `%01000000d` 1 }}";
    let mut alerts = state(&format!("- {{alert: A, expr: up, annotations: {{a: '{long}'}}}}\n"));
    assert_eq!(run(&mut alerts, 0, 0, Ok(up(&many))).len(), 200, "all alerts should be written");
    let is_complete = |(_, alert): &(&Labels, &Alert)| alert.annotations["a"].len() == 1_000_000;
    assert_eq!(alerts.rules().next().unwrap().1.active_alerts().filter(is_complete).count(), 67);
    let mut alerts = state(&format!("- {{alert: A, expr: up, labels: {{a: '{long}'}}}}\n"));
    assert!(run(&mut alerts, 0, 0, Ok(up(&many))).is_empty());
    assert!(matches!(health(&alerts, 0), RuleHealth::Failing(reason) if reason.contains("64 MiB")));
}

/// Evaluates the first rule, and returns its notifications. `+a` is a firing instance and `-a` a resolved one.
fn notify_at(state: &mut GroupState, second: i64, instances: &[&str]) -> String {
    let eval_ms = second * 1000;
    run(state, 0, eval_ms, Ok(up(instances)));

    let describe = |notification: &AlertNotification| {
        let sign = if notification.ends_at_ms > eval_ms { '+' } else { '-' };
        format!("{sign}{}", notification.labels.get("instance").unwrap())
    };
    state.take_due_notifications(eval_ms).iter().map(describe).collect::<Vec<_>>().join(" ")
}

#[test]
fn changes_are_sent_only_at_the_end_of_the_grace_period_of_an_outage() {
    let mut state = state("- {alert: a, expr: up}\n");
    assert_eq!(notify_at(&mut state, 0, &["old"]), "+old");

    state.add_outage(Outage { start_ms: 0, end_ms: 600_000 });
    assert_eq!(notify_at(&mut state, 600, &["gap"]), "+old");
    assert_eq!(notify_at(&mut state, 690, &["new"]), "+old");
    assert_eq!(notify_at(&mut state, 720, &["new"]), "+new");
    assert_eq!(notify_at(&mut state, 750, &["new"]), "-old");
}

#[test]
fn outage_does_not_delay_the_alerts_of_an_hourly_group() {
    let check = |for_duration: &str, outage_end_s: i64, expected: &[&str]| {
        let text = format!("name: g\ninterval: 1h\nrules: [{{alert: a, expr: up, for: {for_duration}}}]");
        let mut state = GroupState::new(Arc::new(RuleGroup::parse(&text).unwrap()), Arc::default());
        state.add_outage(Outage { start_ms: 0, end_ms: outage_end_s * 1000 });

        for (hour, expected) in (1..).zip(expected) {
            assert_eq!(notify_at(&mut state, hour * 3600, &["a"]), *expected);
        }
    };

    check("0s", 3660, &["+a"]);
    check("1h", 7140, &["", "+a"]);
    check("1h", 7260, &["", "+a"]);
}

#[test]
fn pending_alert_that_only_the_outage_fired_is_never_sent_as_firing() {
    let mut state = state("- {alert: a, expr: up, for: 5m}\n");
    assert_eq!(notify_at(&mut state, 0, &["gap"]), "");

    state.add_outage(Outage { start_ms: 0, end_ms: 600_000 });
    assert_eq!(notify_at(&mut state, 600, &["gap"]), "");
    assert_eq!(notify_at(&mut state, 720, &[]), "-gap");
}

#[test]
fn slow_catch_up_sends_no_alert_that_the_outage_fired() {
    let mut state = state("- {alert: a, expr: up}\n");
    state.add_outage(Outage { start_ms: 0, end_ms: 600_000 });
    assert_eq!(notify_at(&mut state, 630, &["gap"]), "");

    assert!(state.take_due_notifications(900_000).is_empty());
}

#[test]
fn alerts_that_end_during_a_catch_up_are_sent_as_firing_and_then_as_resolved() {
    let mut state = state("- {alert: a, expr: up, for: 30s}\n");
    state.set_unsent_since_ms(60_001);
    let results: [&[&str]; 4] = [&["replayed"], &["replayed", "a", "b"], &["a", "b"], &[]];
    for (step, instances) in (0..).zip(results) {
        run(&mut state, 0, step * 30_000, Ok(up(instances)));
    }
    assert_eq!(state.oldest_unsent_ms(), Some(90_000));

    assert_eq!(notify_at(&mut state, 120, &["b"]), "-replayed +a +b");
    assert_eq!(state.oldest_unsent_ms(), None);
    assert_eq!(notify_at(&mut state, 150, &[]), "-a -b");
    assert_eq!(notify_at(&mut state, 180, &[]), "");
}

#[test]
fn problem_within_an_outage_is_sent_unless_a_gap_can_explain_it() {
    for (expr, expected) in [("up == 0", ["", "+a", "-a"]), ("absent(up)", ["", "", ""])] {
        let mut state = state(&format!("- {{alert: a, expr: '{expr}'}}\n"));
        state.add_outage(Outage { start_ms: 0, end_ms: 3_000_000 });
        run(&mut state, 0, 30_000, Ok(up(&["a"])));
        run(&mut state, 0, 60_000, Ok(Vec::new()));

        assert_eq!([3000, 3120, 3150].map(|second| notify_at(&mut state, second, &[])), expected, "{expr}");
    }
}

#[test]
fn rewind_keeps_firing_alerts_and_the_progress_of_pending_alerts() {
    let mut state = state("- {alert: a, expr: up, for: 5m}\n");
    assert_eq!(notify_at(&mut state, 9000, &["a"]), "");
    assert_eq!(notify_at(&mut state, 9270, &["a", "b"]), "");
    assert_eq!(notify_at(&mut state, 9300, &["a", "b"]), "+a");

    state.rewind(9_300_000, 3_000_000);
    assert_eq!(notify_at(&mut state, 3030, &[]), "+a");
    assert_eq!(notify_at(&mut state, 3240, &["a", "b"]), "+a");
    assert_eq!(notify_at(&mut state, 3270, &["a", "b"]), "+b");
}
