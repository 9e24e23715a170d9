//! Tests of alert storms and failing destinations.

use super::groups::CONFIG;
use super::*;
use crate::health::{first_error, receiver_statuses};
use crate::operations::alerts::MAX_ALERTS;
use crate::state::DeliveryFailure;

#[test]
fn largest_group_fits_into_one_notification_and_further_alerts_are_rejected() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    let alert = |index: usize| IncomingAlert {
        labels: labels(&format!("alertname=Down instance=node-{index}.example.com:9100 job=node")),
        annotations: labels(&format!(
            "summary=node-{index}-has-been-unreachable-for-{}-seconds",
            index * 7919 % 1000
        )),
        ..IncomingAlert::default()
    };
    assert_eq!(holder.post(&(0..MAX_ALERTS + 3).map(alert).collect::<Vec<_>>()), 3);
    assert_eq!(holder.post(&[alert(0)]), 0, "known alerts must still be renewed");
    holder.tick_at(30);
    let content = holder.state.messages.values().next().unwrap().unpack();
    assert_eq!((content.alerts.len(), content.truncated_alerts), (MAX_ALERTS, 0));

    let report =
        IncomingAlert { labels: labels("alertname=TricordAlertsRejected"), ..IncomingAlert::default() };
    assert_eq!(holder.post(&[report]), 0, "the alert about the limit must not be rejected");
}

#[test]
fn failed_deliveries_are_abandoned_only_if_superseded_or_a_day_old() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    holder.fire("alertname=Down instance=a");
    holder.tick_at(30);
    for delivery in holder.state.deliveries.clone().values() {
        let failure =
            DeliveryFailure { message: "failed".to_owned(), is_retryable: delivery.includes_resolved };
        holder.update(|transaction, _| {
            record_attempt(transaction, &delivery.id(), AttemptResult::Failed(failure))
        });
    }
    holder.tick_at(100);
    assert_eq!(holder.state.deliveries.count(), 2);
    holder.fire("alertname=Down instance=b");
    [330, 331].into_iter().for_each(|second| holder.tick_at(second));
    assert_eq!(
        holder.messages(EventKind::NotificationFailed),
        ["rejected, and superseded by a newer notification: failed"]
    );
    assert_eq!(holder.deliver_at(90_000), ["team/webhook[0] +a +b", "team/webhook[1] +a +b"]);
    assert_eq!(holder.messages(EventKind::NotificationFailed)[1], "not delivered within 24 hours: failed");
}

#[test]
fn storm_of_groups_waits_for_a_congested_receiver() {
    let mut holder =
        SimulatedHolder::new(&CONFIG.replace("[alertname], group_wait", "[instance], group_wait"), "");
    let alert =
        |index| IncomingAlert { labels: labels(&format!("instance={index}")), ..IncomingAlert::default() };
    holder.post(&(0..2_500).map(alert).collect::<Vec<_>>());
    let (first, second) = (holder.deliver_at(30).len(), holder.deliver_at(31).len());
    assert!(second > 0, "all {first} deliveries were enqueued at once");
    assert_eq!(first + second, 5_000);
}

#[test]
fn oversized_alerts_are_shortened_stay_distinct_and_resolve() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    let trace = "é".repeat(10_000);
    let many_labels: Vec<String> = (0..3_000).map(|index| format!("label{index}=1")).collect();
    let many_labels = many_labels.join(" ");
    let texts = [
        format!("alertname=Down instance=a error={trace}1"),
        format!("alertname=Down instance=a error={trace}2"),
        format!("alertname=Down instance=b {many_labels} left_out={trace}1"),
        format!("alertname=Down instance=b {many_labels} left_out={trace}2"),
        format!("alertname=Down instance=c {trace}=1"),
    ];

    texts.iter().for_each(|text| holder.fire(text));
    assert_eq!(holder.deliver_at(30)[0], "team/webhook[0] +a +a +b +b +c");
    assert!(holder.state.alerts.bytes() < 50_000);
    texts.iter().for_each(|text| holder.post_for(text, 0));
    assert_eq!(holder.deliver_at(330), ["team/webhook[0] -a -a -b -b -c"]);
}

#[test]
fn large_annotations_displace_no_alert() {
    let mut holder = SimulatedHolder::new(CONFIG, "");
    let alert = |index: usize| IncomingAlert {
        labels: labels(&format!("alertname=Down instance={index}")),
        annotations: labels(&format!("summary={}", "x".repeat(if index == 0 { 200_000 } else { 120_000 }))),
        ..IncomingAlert::default()
    };
    assert_eq!(holder.post(&(0..150).map(alert).collect::<Vec<_>>()), 0);
}

#[test]
fn integration_fails_from_a_late_delivery_until_a_success_or_new_settings() {
    let error = |holder: &SimulatedHolder| {
        let statuses = receiver_statuses(&holder.state, &holder.config, holder.now_ms);
        first_error(&statuses[0]).cloned().unwrap_or_default()
    };
    for is_reconfigured in [false, true] {
        let mut holder = SimulatedHolder::new(CONFIG, "");
        holder.fire("alertname=Down instance=a");
        holder.tick_at(30);
        assert_eq!(error(&holder), "");
        holder.tick_at(61);
        assert!(error(&holder).contains("has been waiting"));

        let failure = DeliveryFailure { message: "refused".to_owned(), is_retryable: true };
        for id in Vec::from_iter(holder.state.deliveries.values().map(|delivery| delivery.id())) {
            for result in
                [AttemptResult::Failed(failure.clone()), AttemptResult::Abandoned("dropped".to_owned())]
            {
                holder.update(|transaction, _| record_attempt(transaction, &id, result));
            }
        }
        holder.tick_at(62);
        assert_eq!(error(&holder), "dropped: refused");

        if is_reconfigured {
            holder.config = Arc::new(parse_config(&CONFIG.replace(":1/", ":2/"), ""));
            holder.tick_at(63);
        } else {
            assert_eq!(holder.deliver_at(4000).len(), 2);
        }
        assert_eq!(error(&holder), "");
    }
}
