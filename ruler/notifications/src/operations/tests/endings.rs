//! Tests of the notifications at the end of a mute, and at the end of an alert that was announced.

use super::groups::CONFIG;
use super::*;
use crate::operations::silences::expire_silence;

const BOTH: [&str; 2] = ["team/webhook[0] +a", "team/webhook[1] +a"];

/// Returns a holder that has announced the alert `Down` of each instance at second 30.
fn announce(instances: &[&str]) -> SimulatedHolder {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    instances.iter().for_each(|instance| holder.fire(&format!("alertname=Down instance={instance}")));
    assert_eq!(holder.deliver_at(30).len(), 2);
    holder
}

/// Reloads [`CONFIG`] with further settings of the root route, further sections and the receiver `other`.
fn reload(holder: &mut SimulatedHolder, route: &str, sections: &str) {
    let other = "receivers:\n  - {name: other, webhook_configs: [{url: 'http://127.0.0.1:2/'}]}";
    let text = CONFIG.replace("1h}", &format!("1h, {route}}}")).replace("receivers:", other);
    holder.config = Arc::new(parse_config(&format!("{text}{sections}"), ""));
}

#[test]
fn end_of_a_silence_notifies_at_once_about_what_still_fires() {
    let mut holder = announce(&["a"]);
    holder.silence("instance=a", 10);
    holder.silence("instance=unrelated", 20);
    assert_eq!(holder.deliver_at(39), NONE);
    assert_eq!(holder.deliver_at(40), BOTH);
    assert_eq!(holder.deliver_at(50), NONE);

    holder.silence("alertname=Down", 10_000);
    holder.silence("instance=~a", 10);
    assert_eq!(holder.deliver_at(60), NONE, "the other silence still applies");
    holder.tick_at(70);
    holder.update(|transaction, _| expire_silence(transaction, "alertname=Down", "")).unwrap();
    assert_eq!(holder.deliver_at(70), BOTH);
    assert_eq!(holder.deliver_at(370), NONE);
}

const MUTED_ROUTE: &str = "routes: [{mute_time_intervals: [break]}]";

fn break_on(weekday: &str) -> String {
    format!("time_intervals: [{{name: break, time_intervals: [{{weekdays: [{weekday}]}}]}}]")
}

#[test]
fn daily_group_is_sent_when_its_time_interval_begins() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    let office = "time_intervals: [{name: office, time_intervals: [{times: [{start_time: '13:00', end_time: '14:00'}]}]}]";
    reload(&mut holder, "routes: [{group_interval: 24h, active_time_intervals: [office]}]", office);
    holder.fire("alertname=Down instance=a");
    assert_eq!([30, 3599].map(|second| holder.deliver_at(second).len()), [0, 0]);

    // The next holder has only the records.
    holder.state.flush_times = TenantState::default().flush_times;
    assert_eq!(holder.deliver_at(3600), BOTH);
    assert_eq!(holder.deliver_at(3601), NONE);
}

#[test]
fn end_of_an_inhibition_between_two_flushes_notifies_at_once() {
    let mut holder = announce(&["a"]);
    holder.silence("alertname=Outage", 10_000);
    holder.post_for("alertname=Outage instance=b", 20);
    holder.fire("alertname=Down instance=b");
    assert_eq!(holder.deliver_at(49), NONE);
    assert_eq!(holder.deliver_at(50), ["team/webhook[0] +a +b", "team/webhook[1] +a +b"]);
    assert_eq!(holder.deliver_at(350), NONE);
}

#[test]
fn muted_alert_reports_its_end() {
    let mutes: [fn(&mut SimulatedHolder); 3] = [
        |holder| holder.silence("instance=a", 10_000),
        |holder| {
            holder.silence("alertname=Outage", 10_000);
            holder.fire("alertname=Outage instance=a");
        },
        |holder| reload(holder, MUTED_ROUTE, &break_on("monday")),
    ];
    for mute in mutes {
        let mut holder = SimulatedHolder::new(CONFIG, "");
        reload(&mut holder, MUTED_ROUTE, &break_on("sunday"));
        holder.fire("alertname=Down instance=a");
        assert_eq!(holder.deliver_at(30), BOTH);

        mute(&mut holder);
        assert_eq!(holder.deliver_at(330), NONE);
        holder.post_for("alertname=Down instance=a", 0);
        assert_eq!(holder.deliver_at(630), ["team/webhook[0] -a"]);
        assert_eq!(holder.deliver_at(930), NONE);
    }
}

#[test]
fn only_announced_alerts_report_their_end_during_a_silence() {
    let mut holder = announce(&["a", "b"]);
    holder.silence("instance=~\"a|c\"", 10_000);
    holder.fire("alertname=Down instance=c");
    holder.post_for("alertname=Down instance=b", 0);
    assert_eq!(holder.deliver_at(330), ["team/webhook[0] -b"]);

    holder.post_for("alertname=Down instance=a", 0);
    holder.post_for("alertname=Down instance=c", 0);
    assert_eq!(holder.deliver_at(630), ["team/webhook[0] -a"]);
    assert_eq!((holder.state.alerts.count(), holder.state.groups.count()), (0, 0));
}

#[test]
fn former_receiver_learns_of_the_end_under_its_group_key() {
    let mut holder = announce(&["a", "b"]);
    reload(&mut holder, "routes: [{matchers: [instance=a], receiver: other}]", "");
    assert_eq!(holder.deliver_at(31), ["other/webhook[0] +a"]);
    holder.post_for("alertname=Down instance=a", 0);
    assert_eq!(holder.deliver_at(331), ["other/webhook[0] -a", "team/webhook[0] -a +b"]);

    // The old group now has no route at all, and repeats nothing.
    reload(&mut holder, "routes: [{receiver: other, group_by: [instance]}]", "");
    assert_eq!(holder.deliver_at(5000), ["other/webhook[0] +b"]);
    holder.post_for("alertname=Down instance=b", 0);
    holder.tick_at(5300);
    let keys: Vec<String> =
        holder.state.messages.values().map(|message| message.unpack().group_key).collect();
    assert!(keys.iter().any(|key| key == "{}:{alertname=\"Down\"}"), "{keys:?}");
    assert_eq!(holder.deliver_at(5300), ["other/webhook[0] -b", "team/webhook[0] -b"]);
    assert_eq!((holder.state.alerts.count(), holder.state.groups.count()), (0, 0));
}

#[test]
fn removed_receiver_leaves_no_records() {
    let mut holder = announce(&["a"]);
    holder.config = Arc::new(parse_config("{route: {receiver: other}, receivers: [{name: other}]}", ""));
    holder.post_for("alertname=Down instance=a", 0);
    assert_eq!(holder.deliver_at(330), NONE);
    assert_eq!((holder.state.alerts.count(), holder.state.groups.count()), (0, 0));
}

#[test]
fn detached_holder_reports_an_end_at_once() {
    let mut holder = announce(&["a"]);
    holder.is_detached = true;
    holder.post_for("alertname=Down instance=a", 0);
    assert_eq!(holder.deliver_at(31), ["team/webhook[0] -a"]);
}

#[test]
fn each_episode_between_two_flushes_is_announced_once() {
    let mut holder = announce(&["a"]);
    for second in [330, 930] {
        holder.tick_at(second - 100);
        holder.fire("alertname=Down instance=b");
        holder.post_for("alertname=Down instance=b", 0);
        assert_eq!(holder.deliver_at(second), ["team/webhook[0] +a +b", "team/webhook[1] +a +b"]);

        holder.post_for("alertname=Down instance=b", 0);
        assert_eq!(holder.deliver_at(second + 300), ["team/webhook[0] +a -b"]);
    }

    // Senders repeat resolved alerts.
    holder.post_for("alertname=Down instance=b", 0);
    assert_eq!(holder.deliver_at(1530), NONE);
}

#[test]
fn ended_alert_is_not_announced_after_its_mute_has_ended_too() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    holder.fire("alertname=Down instance=a");
    holder.fire("alertname=Down instance=long");
    holder.post_for("alertname=Outage instance=long", 40);
    holder.post_for("alertname=Outage instance=earlier", 10);
    holder.silence("alertname=Outage", 10_000);
    assert_eq!(holder.deliver_at(30), BOTH);

    holder.silence("instance=silenced", 100);
    holder.post_for("alertname=Outage instance=short", 20);
    for instance in ["silenced", "short", "earlier"] {
        holder.post_for(&format!("alertname=Down instance={instance}"), 60);
    }
    holder.post_for("alertname=Down instance=long", 0);
    holder.tick_at(100);
    assert_eq!(holder.deliver_at(330)[1], "team/webhook[1] +a +earlier");
}

#[test]
fn alert_that_waited_for_its_commit_gets_its_lifetime_again() {
    for remaining_ms in [-1_000, 100] {
        let mut holder = SimulatedHolder::new(CONFIG, "");
        holder.post_for("alertname=Down instance=a", 8);

        holder.now_ms = START_MS + 12_000;
        holder.holder_since_ms = holder.now_ms;
        let waited = IncomingAlert {
            labels: labels("alertname=Down instance=a"),
            starts_at_ms: Some(START_MS),
            ends_at_ms: Some(holder.now_ms + remaining_ms),
            lifetime_ms: Some(8_000),
            ..IncomingAlert::default()
        };
        assert_eq!(holder.post(&[waited]), 0);

        for (second, resolved_count) in [(19, 0), (20, 1)] {
            holder.tick_at(second);
            assert_eq!(holder.messages(EventKind::AlertResolved).len(), resolved_count, "{remaining_ms}");
        }
    }
}
