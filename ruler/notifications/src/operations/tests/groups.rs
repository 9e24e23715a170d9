//! Tests of grouping, muting and expiry.

use super::*;

pub(super) const CONFIG: &str = "
route: {receiver: team, group_by: [alertname], group_wait: 30s, group_interval: 5m, repeat_interval: 1h}
receivers:
  - name: team
    webhook_configs: [{url: 'http://127.0.0.1:1/'}, {url: 'http://127.0.0.1:1/', send_resolved: false}]
inhibit_rules: [{source_matchers: [alertname=Outage], target_matchers: [alertname=Down], equal: [instance]}]
";

#[test]
fn notifies_about_changes_and_repeats_and_leaves_no_records() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    holder.fire("alertname=Down instance=a");
    assert_eq!(holder.deliver_at(29), NONE);
    assert_eq!(holder.deliver_at(30), ["team/webhook[0] +a", "team/webhook[1] +a"]);
    holder.fire("alertname=Down instance=b");
    assert_eq!(holder.deliver_at(329), NONE);
    assert_eq!(holder.deliver_at(330), ["team/webhook[0] +a +b", "team/webhook[1] +a +b"]);
    holder.post_for("alertname=Down instance=a", 0);
    assert_eq!(holder.deliver_at(630), ["team/webhook[0] -a +b"]);
    assert_eq!(holder.deliver_at(930), NONE);
    assert_eq!(holder.deliver_at(3930), ["team/webhook[1] +b"]);
    assert_eq!(holder.deliver_at(4230), ["team/webhook[0] +b"]);
    holder.post_for("alertname=Down instance=b", 0);
    assert_eq!(holder.deliver_at(4530), ["team/webhook[0] -b"]);
    let state = &holder.state;
    assert_eq!((state.alerts.count(), state.groups.count(), state.flush_times.size()), (0, 0, 0));
    let durations: Vec<_> = holder.events.iter().filter_map(|event| event.duration_seconds).collect();
    assert_eq!(durations, [330.0, 4200.0]);
}

#[test]
fn alert_that_resolves_during_group_wait_is_announced_and_then_resolved() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    holder.post_for("alertname=Down instance=a", 10);
    assert_eq!(holder.deliver_at(29), NONE);
    assert_eq!(holder.deliver_at(30), ["team/webhook[0] +a", "team/webhook[1] +a"]);
    assert_eq!(holder.deliver_at(330), ["team/webhook[0] -a"]);
    assert_eq!((holder.state.alerts.count(), holder.messages(EventKind::AlertResolved).len()), (0, 1));
}

#[test]
fn muted_alerts_are_notified_after_the_silence_or_inhibition_ends() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    for instance in ["a", "b", "c"] {
        holder.fire(&format!("alertname=Down instance={instance}"));
    }
    holder.silence("instance=~\"a|x\"", 100);
    holder.silence("alertname=Outage", 10_000);
    holder.post_for("alertname=Outage instance=b", 400);
    assert_eq!(holder.deliver_at(30), ["team/webhook[0] +c", "team/webhook[1] +c"]);
    assert_eq!(holder.deliver_at(330)[0], "team/webhook[0] +a +c");
    assert_eq!(holder.deliver_at(630)[0], "team/webhook[0] +a +b +c");
}

#[test]
fn new_holder_gives_senders_time_to_repeat_their_alerts() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    holder.post_for("alertname=Down instance=a", 240);
    assert_eq!(holder.deliver_at(30).len(), 2);
    holder.holder_since_ms = START_MS + 1_000_000;
    assert_eq!(holder.deliver_at(1000), NONE);
    assert_eq!(holder.deliver_at(1300), ["team/webhook[0] -a"]);
}

#[test]
fn detached_holder_sends_changes_but_no_repeats_or_expiries() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    holder.post_for("alertname=Watchdog instance=a", 240);
    assert_eq!(holder.deliver_at(30).len(), 2);
    holder.is_detached = true;
    holder.fire("alertname=Down instance=b");
    assert_eq!(holder.deliver_at(10_000), ["team/webhook[0] +b", "team/webhook[1] +b"]);
}

#[test]
fn repeats_do_not_pile_up_for_a_failing_destination() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    holder.fire("alertname=Down instance=a");
    [30, 4000, 8000].into_iter().for_each(|second| holder.tick_at(second));
    holder.post_for("alertname=Down instance=a", 0);
    assert_eq!(holder.deliver_at(9000), ["team/webhook[0] +a", "team/webhook[0] -a", "team/webhook[1] +a"]);
}

#[test]
fn extending_a_silence_keeps_its_id_and_changing_it_does_not() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    let mut set = |id: &str, matchers: &str, seconds: i64, new_id: &str| {
        let silence = Silence { id: id.to_owned(), ..holder.new_silence(matchers, seconds) };
        holder
            .update(|transaction, _| set_silence(transaction, silence, new_id, ""))
            .map_err(|error| error.to_string())
    };
    assert_eq!(set("", "job=a", 60, "first").unwrap(), "first");
    assert_eq!(set("first", "job=a", 120, "unused").unwrap(), "first");
    assert_eq!(set("first", "job=b", 120, "second").unwrap(), "second");
    assert!(set("other", "job=b", 120, "unused").unwrap_err().contains("not found"));
    assert!(set("", "job=~\".*\"", 120, "unused").unwrap_err().contains("empty string"));
    assert_eq!(holder.state.silences.get("first").unwrap().ends_ms, START_MS);
}

#[test]
fn integration_that_a_reload_adds_is_notified_at_the_next_flush() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    holder.fire("alertname=Down instance=a");
    assert_eq!(holder.deliver_at(30).len(), 2);
    holder.config =
        Arc::new(parse_config(&CONFIG.replace("false}]", "false}, {url: 'http://127.0.0.1:2/'}]"), ""));
    assert_eq!(holder.deliver_at(330), ["team/webhook[2] +a"]);
}

#[test]
fn sibling_routes_with_one_receiver_notify_in_either_time_interval() {
    let config = "
route:
  receiver: team
  routes: [{active_time_intervals: [weekend], continue: true}, {active_time_intervals: [monday]}]
receivers: [{name: team, webhook_configs: [{url: 'http://127.0.0.1:1/'}]}]
time_intervals:
  - {name: weekend, time_intervals: [{weekdays: [saturday, sunday]}]}
  - {name: monday, time_intervals: [{weekdays: [monday]}]}
";
    let mut holder = SimulatedHolder::new(config, "");
    holder.fire("instance=a");
    assert_eq!([30, 86_400].map(|second| holder.deliver_at(second).len()), [1, 0]);
}

/// Delivers to the first integration, replaces the list, and returns the remaining deliveries.
fn deliver_after_edit(integrations: &str) -> Vec<String> {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    holder.fire("alertname=Down instance=a");
    holder.tick_at(30);
    let mut deliveries = holder.state.deliveries.values();
    let first = deliveries.find(|delivery| delivery.includes_resolved).unwrap().id();
    drop(deliveries);
    holder.update(|transaction, _| {
        record_attempt(transaction, &first, AttemptResult::Delivered(String::new()))
    });

    let (start, _) = CONFIG.split_once("webhook_configs").unwrap();
    holder.config = Arc::new(parse_config(&format!("{start}webhook_configs: [{integrations}]"), ""));
    holder.deliver_at(31)
}

#[test]
fn pending_delivery_survives_edits_of_the_integrations() {
    let first = "{url: 'http://127.0.0.1:1/'}";
    let pending = "{url: 'http://127.0.0.1:1/', send_resolved: false}";

    assert_eq!(deliver_after_edit(pending), ["team/webhook[0] +a"]);
    assert_eq!(
        deliver_after_edit(&format!("{first}, {{url: 'http://127.0.0.1:2/'}}")),
        ["team/webhook[1] +a"]
    );
    assert_eq!(
        deliver_after_edit(&format!("{pending}, {first}")),
        ["team/webhook[0] +a", "team/webhook[1] +a"]
    );
}

#[test]
fn flushes_repeats_and_silences_continue_after_the_clock_is_set_back() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    holder.tick_at(7200);
    holder.fire("alertname=Down instance=a");
    assert_eq!(holder.deliver_at(7230).len(), 2);
    holder.fire("alertname=Slow instance=b");
    holder.fire("alertname=Slow instance=c");
    holder.silence("instance=c", 600);

    assert_eq!(holder.deliver_at(0), NONE);
    assert_eq!(holder.deliver_at(30), ["team/webhook[0] +b", "team/webhook[1] +b"]);
    assert_eq!(holder.deliver_at(3600), ["team/webhook[0] +a", "team/webhook[1] +a"]);
}

#[test]
fn silences_are_deleted_only_a_day_after_a_clock_jump() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    holder.silence("instance=a", 600);
    holder.holder_since_ms = START_MS + 30 * 86_400_000;

    for (second, expected) in [(31 * 86_400 - 1, 1), (31 * 86_400, 0)] {
        holder.tick_at(second);
        assert_eq!(holder.state.silences.count(), expected);
    }
}
