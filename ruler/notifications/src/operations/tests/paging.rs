//! Tests of pages, escalation and hooks.

use tricord_alert_routing::ScheduleOverride;
use tricord_receivers::NotifiedAlert;

use super::*;
use crate::operations::overrides::add_override;
use crate::operations::pages::{acknowledge, resolve};
use crate::operations::webhook_pages::{WebhookNotification, receive_webhook};
use crate::state::{GroupContent, Page, PageProgress};

const ALERTMANAGER: &str = "
route: {receiver: pager, group_by: [alertname], group_wait: 0s, group_interval: 1h}
receivers:
  - {name: pager}
  - {name: first, webhook_configs: [{url: 'http://127.0.0.1:1/'}]}
  - {name: second, webhook_configs: [{url: 'http://127.0.0.1:1/'}]}
  - {name: fallback, webhook_configs: [{url: 'http://127.0.0.1:1/', send_resolved: false}]}
";

fn start(steps: &str, hook_options: &str) -> SimulatedHolder {
    SimulatedHolder::new(ALERTMANAGER, &on_call_file(steps, hook_options))
}

fn on_call_file(steps: &str, hook_options: &str) -> String {
    format!(
        "
people: {{first-responder: {{receivers: [first]}}, substitute: {{receivers: [second]}}}}
schedules:
  primary: {{start: 2026-01-05 09:00, rotation: 1w, people: [first-responder]}}
  weekend: {{start: 2026-01-05 09:00, rotation: 1w, people: [substitute], hours: [{{weekdays: [saturday]}}]}}
hooks: {{restart: {{url: 'http://127.0.0.1:1/', {hook_options}}}}}
escalation_chains:
  default: {{receivers: [pager], steps: [{steps}], repeat: 1, fallback_receiver: fallback, acknowledgement_timeout: 1h}}
"
    )
}

const PRIMARY: &str = "{schedules: [weekend], wait: 1h}, {schedules: [primary], wait: 1m}";

fn acknowledge_page(holder: &mut SimulatedHolder) {
    let id = holder.state.active_pages.values().next().unwrap().id.clone();
    holder.update(|transaction, _| acknowledge(transaction, &id, "first-responder", None, None)).unwrap();
}

/// Returns an alert of an external Alertmanager, which is firing for `+a` and resolved for `-a`.
fn external_alert(text: &str) -> NotifiedAlert {
    NotifiedAlert {
        labels: labels(&format!("instance={}", &text[1..])),
        ends_at_ms: text.starts_with('-').then_some(START_MS),
        ..NotifiedAlert::default()
    }
}

fn post_webhook(
    holder: &mut SimulatedHolder,
    group_key: &str,
    sender: &str,
    alerts: Vec<NotifiedAlert>,
) -> Option<String> {
    let notification = WebhookNotification {
        sender: sender.to_owned(),
        content: GroupContent { group_key: group_key.to_owned(), alerts, ..GroupContent::default() },
        ..WebhookNotification::default()
    };
    holder.update(|transaction, _| receive_webhook(transaction, "default", notification)).unwrap()
}

/// Rewrites the active pages as release 0.3.0 does.
fn drop_progress(holder: &mut SimulatedHolder) {
    holder.update(|transaction, _| {
        for (id, page) in transaction.state.active_pages.clone().iter() {
            let page = Page { progress: PageProgress::default(), ..Page::clone(page) };
            transaction.state.active_pages.put(id, page);
        }
    });
}

#[test]
fn escalates_to_whoever_is_on_call_at_each_step_and_reports_the_end() {
    let mut holder = start(PRIMARY, "");
    holder.fire("alertname=Down instance=a");
    assert_eq!(holder.deliver_at(0), ["first/webhook[0] +a"], "the empty step must be skipped");
    let entry = ScheduleOverride {
        id: "cover".to_owned(),
        schedule: "primary".to_owned(),
        person: "substitute".to_owned(),
        replaces: Some("first-responder".to_owned()),
        start_ms: START_MS,
        end_ms: START_MS + 3_600_000,
        created_ms: 0,
        created_by: String::new(),
        comment: String::new(),
    };
    holder.update(|transaction, _| add_override(transaction, entry)).unwrap();
    assert_eq!(holder.deliver_at(1), ["second/webhook[0] +a"], "the substitute has come on call");
    assert_eq!(holder.deliver_at(59), NONE);
    assert_eq!(holder.deliver_at(60), ["second/webhook[0] +a"]);
    assert_eq!(holder.deliver_at(120), ["fallback/webhook[0] +a"]);
    assert_eq!(holder.deliver_at(1000), NONE);
    holder.post_for("alertname=Down instance=a", 0);
    assert_eq!(holder.deliver_at(1001), ["first/webhook[0] -a", "second/webhook[0] -a"]);
    assert_eq!((holder.state.active_pages.count(), holder.state.resolved_pages.count()), (0, 1));
}

#[test]
fn acknowledgement_holds_until_it_expires_or_the_severity_rises() {
    let mut holder = start(PRIMARY, "");
    holder.fire("alertname=Down instance=a severity=warning");
    assert_eq!(holder.deliver_at(0).len(), 1);
    acknowledge_page(&mut holder);
    holder.fire("alertname=Down instance=b severity=warning");
    assert_eq!(holder.deliver_at(3599), NONE);
    assert_eq!(holder.deliver_at(3600), ["first/webhook[0] +a +b"]);
    acknowledge_page(&mut holder);
    holder.fire("alertname=Down instance=c severity=critical");
    assert_eq!(holder.deliver_at(3601), ["first/webhook[0] +c +a +b"]);
    assert_eq!(
        holder.messages(EventKind::PageReopened),
        ["the acknowledgement expired", "the severity rose to critical"]
    );
}

#[test]
fn title_of_an_open_page_describes_an_unacknowledged_alert() {
    for is_acknowledged_first in [true, false] {
        let mut holder = start(PRIMARY, "");
        let alerts = ["+a", "+b"].map(|text| NotifiedAlert {
            labels: labels(&format!("alertname=Down instance={}", &text[1..])),
            annotations: labels(&format!("summary={}", &text[1..])),
            ..external_alert(text)
        });
        post_webhook(&mut holder, "group", "east", alerts[..1].to_vec());
        assert_eq!(holder.deliver_at(0).len(), 1);
        if is_acknowledged_first {
            acknowledge_page(&mut holder);
        }

        post_webhook(&mut holder, "group", "east", alerts.to_vec());
        let page = Arc::clone(holder.state.active_pages.values().next().unwrap());
        holder.tick_at(1);
        let shown = Some(page.progress.announced_revision);
        holder.update(|transaction, _| acknowledge(transaction, &page.id, "operator", shown, None)).unwrap();

        holder.tick_at(2);
        assert_eq!(holder.state.active_pages.values().next().unwrap().summary.title, "Down: b");
    }
}

#[test]
fn silence_suspends_the_escalation() {
    let mut holder = start(PRIMARY, "");
    holder.fire("alertname=Down instance=a");
    assert_eq!(holder.deliver_at(0).len(), 1);
    holder.silence("instance=a", 500);
    assert_eq!(holder.deliver_at(499), NONE);
    assert_eq!(holder.deliver_at(500), ["first/webhook[0] +a"]);
}

#[test]
fn hook_obeys_its_cooldown_and_run_limit() {
    let mut holder =
        start("{hook: restart, wait: 1m}, {people: [substitute], wait: 1m}", "cooldown: 10m, max_runs: 2");
    holder.fire("alertname=A instance=a");
    assert_eq!(holder.deliver_at(0), ["hook restart +a"]);
    assert_eq!(holder.deliver_at(60), ["second/webhook[0] +a"]);
    assert_eq!(
        holder.deliver_at(120),
        ["second/webhook[0] +a"],
        "a skipped hook must not delay the next step"
    );
    holder.fire("alertname=B instance=b");
    assert_eq!(holder.deliver_at(121), ["hook restart +b"]);
    holder.fire("alertname=C instance=c");
    assert_eq!(holder.deliver_at(122), ["second/webhook[0] +c"]);
    let reasons = ["the cooldown for this group has not passed", "the run limit of 2 is reached"];
    assert_eq!(holder.messages(EventKind::HookSkipped), reasons);
}

#[test]
fn hook_is_not_called_in_a_dry_run_or_without_a_quorum() {
    for (options, is_detached, kind) in
        [("dry_run: true", false, EventKind::HookDryRun), ("", true, EventKind::HookSkipped)]
    {
        let mut holder = start("{hook: restart}, {people: [substitute]}", options);
        holder.is_detached = is_detached;
        holder.fire("alertname=A instance=a");
        assert_eq!(holder.deliver_at(0), ["second/webhook[0] +a"]);
        assert_eq!(holder.messages(kind).len(), 1);
    }
}

#[test]
fn webhook_pages_end_by_notification_by_hand_or_by_timeout() {
    let mut holder = start(PRIMARY, "");
    let post = |holder: &mut SimulatedHolder, text: &str| {
        post_webhook(holder, &text[1..], "", vec![external_alert(text)])
    };
    let ids = ["+a", "+b", "+c"].map(|text| post(&mut holder, text).unwrap());
    assert_eq!(post(&mut holder, "+a").as_ref(), Some(&ids[0]), "a repeat must not open another page");
    assert_eq!(holder.deliver_at(0).len(), 3);
    post(&mut holder, "-a");
    assert_eq!(post(&mut holder, "-a"), None);
    holder.update(|transaction, _| resolve(transaction, &ids[1], "operator")).unwrap();
    assert_eq!(holder.deliver_at(1), ["first/webhook[0] -a", "first/webhook[0] -b"]);
    assert_eq!(holder.deliver_at(26 * 3600), NONE);
    assert_eq!(holder.state.active_pages.count(), 0);
}

#[test]
fn replicas_of_an_alertmanager_share_their_alerts_and_sites_do_not() {
    for (generators, west_fires, is_resolved) in [
        (["", ""], false, true),
        (["http://prometheus", "http://prometheus"], true, true),
        (["http://east", "http://west"], true, false),
        (["", ""], true, false),
    ] {
        let mut holder = start(PRIMARY, "");
        let alerts = |text: &str, index: usize| {
            vec![NotifiedAlert { generator_url: generators[index].to_owned(), ..external_alert(text) }]
        };
        post_webhook(&mut holder, "group", "east", alerts("+a", 0));
        assert_eq!(holder.deliver_at(0).len(), 1);
        if west_fires {
            post_webhook(&mut holder, "group", "west", alerts("+a", 1));
        }
        assert_eq!(holder.deliver_at(1), NONE);

        post_webhook(&mut holder, "group", "west", alerts("-a", 1));
        assert_eq!(holder.state.active_pages.count() == 0, is_resolved, "{generators:?}");
    }
}

#[test]
fn new_alerts_are_batched_without_delaying_older_ones() {
    let on_call = on_call_file("{people: [first-responder], wait: 1m}, {people: [substitute], wait: 1d}", "");
    let mut holder = SimulatedHolder::new(&ALERTMANAGER.replace("1h", "5m"), &on_call);
    holder.fire("alertname=Down instance=a");
    assert_eq!(holder.deliver_at(0), ["first/webhook[0] +a"]);
    holder.fire("alertname=Down instance=b");
    assert_eq!(holder.deliver_at(60), ["second/webhook[0] +a"]);

    acknowledge_page(&mut holder);
    holder.fire("alertname=Down instance=c");
    assert_eq!(holder.deliver_at(299), NONE);
    assert_eq!(holder.deliver_at(300), ["first/webhook[0] +b +c +a"]);
    assert_eq!(holder.deliver_at(360), ["second/webhook[0] +b +c +a"]);
}

#[test]
fn alert_that_ends_while_it_waits_is_announced_once() {
    let mut holder = SimulatedHolder::new(&ALERTMANAGER.replace("0s", "10s"), &on_call_file(PRIMARY, ""));
    holder.fire("alertname=Down instance=a");
    holder.tick_at(1);
    holder.post_for("alertname=Down instance=a", 0);
    assert_eq!(holder.deliver_at(10), ["first/webhook[0] +a", "first/webhook[0] -a"]);

    holder.tick_at(20);
    holder.fire("alertname=Down instance=b");
    assert_eq!(holder.deliver_at(30), ["first/webhook[0] +b"]);
    acknowledge_page(&mut holder);
    holder.tick_at(40);
    holder.fire("alertname=Down instance=c");
    holder.tick_at(41);
    holder.post_for("alertname=Down instance=c", 0);
    assert_eq!(holder.deliver_at(42), NONE);

    holder.post_for("alertname=Down instance=b", 0);
    assert_eq!(holder.deliver_at(43), ["first/webhook[0] +c", "first/webhook[0] -b -c"]);
    assert_eq!(holder.deliver_at(10_000), NONE);
}

#[test]
fn flapping_alert_pages_once_at_the_end_of_group_wait() {
    let check = |respond: Option<fn(&mut SimulatedHolder)>, expected: &[&str]| {
        let routes = ALERTMANAGER.replace("0s", "30s").replace("1h", "1m");
        let mut holder = SimulatedHolder::new(&routes, &on_call_file(PRIMARY, ""));
        if let Some(respond) = respond {
            holder.fire("alertname=Down instance=a");
            assert_eq!(holder.deliver_at(30).len(), 1);
            respond(&mut holder);
        }

        for second in [100, 110, 120] {
            assert_eq!(holder.deliver_at(second), NONE, "{expected:?}");
            holder.fire("alertname=Down instance=b");
            assert_eq!(holder.deliver_at(second + 5), NONE, "{expected:?}");
            holder.post_for("alertname=Down instance=b", 0);
        }
        assert_eq!(holder.deliver_at(130), expected);
    };

    check(None, &["first/webhook[0] +b", "first/webhook[0] -b"]);
    check(Some(acknowledge_page), &["first/webhook[0] +b +a"]);
    check(Some(|holder| holder.silence("instance=a", 1000)), &["first/webhook[0] +b"]);
}

#[test]
fn page_continues_from_the_fields_of_the_last_release() {
    let mut holder = start(PRIMARY, "");
    holder.fire("alertname=Down instance=a");
    post_webhook(&mut holder, "group", "east", vec![external_alert("+b")]);
    assert_eq!(holder.deliver_at(0).len(), 2);
    for (second, expected) in [(59, 0), (60, 2), (120, 2), (3719, 0), (3720, 2)] {
        drop_progress(&mut holder);
        assert_eq!(holder.deliver_at(second).len(), expected, "at {second}");
    }

    drop_progress(&mut holder);
    post_webhook(&mut holder, "group", "east", vec![external_alert("-b")]);
    acknowledge_page(&mut holder);
    assert_eq!(holder.deliver_at(4000), ["first/webhook[0] -b"]);

    // That release would have let the acknowledgement cover the new alert.
    drop_progress(&mut holder);
    holder.fire("alertname=Down instance=c");
    assert_eq!(holder.deliver_at(4001), ["first/webhook[0] +c +a"]);
}

#[test]
fn more_due_pages_than_fit_into_one_commit_all_escalate() {
    let mut holder = start(PRIMARY, "");
    (0..600).for_each(|index| holder.fire(&format!("alertname={index} instance=a")));
    assert_eq!([0, 60].map(|second| holder.deliver_at(second).len()), [600, 600]);
}

#[test]
fn webhook_page_cannot_outgrow_a_commit() {
    let mut holder = start(PRIMARY, "");
    let are_accepted = ["east", "west"].map(|site| {
        let alerts = (0..11_000).map(|index| external_alert(&format!("+{site}-{index}"))).collect();
        let notification = WebhookNotification {
            sender: site.to_owned(),
            content: GroupContent { group_key: "group".to_owned(), alerts, ..GroupContent::default() },
            ..WebhookNotification::default()
        };
        holder.update(|transaction, _| receive_webhook(transaction, "default", notification)).is_ok()
    });
    assert_eq!(are_accepted, [true, false]);
    assert_eq!(holder.deliver_at(0).len(), 1);
}

#[test]
fn alert_that_fires_again_pages_after_group_wait() {
    let mut holder = SimulatedHolder::new(&ALERTMANAGER.replace("0s", "10s"), &on_call_file(PRIMARY, ""));
    holder.fire("alertname=Down instance=a");
    assert_eq!([9, 10].map(|second| holder.deliver_at(second).len()), [0, 1]);
    holder.post_for("alertname=Down instance=a", 0);
    assert_eq!(holder.deliver_at(11), ["first/webhook[0] -a"]);
    holder.fire("alertname=Down instance=a");
    assert_eq!(holder.deliver_at(20), NONE);
    assert_eq!(holder.deliver_at(21), ["first/webhook[0] +a"]);
}

#[test]
fn acknowledged_page_survives_a_new_route_and_a_renamed_chain() {
    let mut holder = start(PRIMARY, "");
    holder.fire("alertname=Down instance=a");
    assert_eq!(holder.deliver_at(0).len(), 1);
    acknowledge_page(&mut holder);
    let routes = ALERTMANAGER.replace("1h}", "1h, routes: [{matchers: [instance=a]}]}");
    holder.config =
        Arc::new(parse_config(&routes, &on_call_file(PRIMARY, "").replace("default:", "renamed:")));
    assert_eq!(holder.deliver_at(1), NONE);
    assert_eq!(holder.state.active_pages.values().map(|page| &page.chain).collect::<Vec<_>>(), ["renamed"]);
    holder.post_for("alertname=Down instance=a", 0);
    holder.tick_at(2);
    let content = holder.state.messages.values().next().unwrap().unpack();
    assert_eq!(
        content.group_key, "{}:{alertname=\"Down\"}",
        "the receiver knows the incident by its old key"
    );
}

#[test]
fn page_of_a_removed_chain_goes_to_its_fallback_receiver() {
    let mut holder = start(PRIMARY, "");
    holder.fire("alertname=Down instance=a");
    assert_eq!(holder.deliver_at(0).len(), 1);
    holder.config = Arc::new(parse_config(ALERTMANAGER, ""));
    assert_eq!(holder.deliver_at(60), ["fallback/webhook[0] +a"]);
}

#[test]
fn people_who_share_a_receiver_do_not_wait_for_each_other() {
    let on_call = on_call_file("{people: [first-responder, substitute]}", "").replace("[second]", "[first]");
    let mut holder = SimulatedHolder::new(ALERTMANAGER, &on_call);
    holder.fire("alertname=Down instance=a");
    holder.tick_at(0);
    let keys: Vec<_> = holder.state.deliveries.values().map(|delivery| delivery.ordering_key()).collect();
    assert!(keys.len() == 2 && keys[0] != keys[1], "{keys:?}");
}

#[test]
fn escalation_continues_after_the_clock_is_set_back() {
    let mut holder = start("{people: [substitute], wait: 1m}", "");
    holder.fire("alertname=Down instance=a");
    assert_eq!([7200, 0, 59, 60].map(|second| holder.deliver_at(second).len()), [1, 0, 0, 1]);
}
