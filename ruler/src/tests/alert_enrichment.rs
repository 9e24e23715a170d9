//! Tests of the incident labels and hints that alerts get.

use std::collections::BTreeSet;

use serde_json::json;
use tricord_alertmanager::Notification;
use tricord_notifications::NotifiedAlert;

use super::*;
use crate::enrichment::IncidentAssignments;

/// Evaluates the group once and returns the notifications.
async fn evaluate_and_notify(fixture: &Fixture, assignments: &mut IncidentAssignments) -> Vec<Notification> {
    evaluate_and_notify_at(fixture, &mut fixture.new_state(), assignments, now_ms()).await
}

async fn evaluate_and_notify_at(
    Fixture { ruler, evaluator, .. }: &Fixture,
    state: &mut Arc<GroupState>,
    assignments: &mut IncidentAssignments,
    time_ms: i64,
) -> Vec<Notification> {
    evaluate_once(evaluator, state, time_ms, false).await;
    let (state, settings) = (Arc::make_mut(state), ruler.context.settings());
    ruler.enricher.enriched_notifications(evaluator, state, assignments, &settings, time_ms).await
}

#[tokio::test]
async fn alerts_get_incident_labels_and_hints() {
    let service = ServiceAnnotations {
        service: "shop".to_owned(),
        owner: "Shop team".to_owned(),
        ..ServiceAnnotations::default()
    };
    let config = Config { incidents: true, services: vec![service], ..Config::default() };
    let fixture = Fixture::with_config(&config, DOWN_ALERT_GROUP);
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
    let pod_fixture = Fixture::with_config(&config, pod);
    let sent = evaluate_and_notify(&pod_fixture, &mut IncidentAssignments::default()).await;
    assert_eq!(
        (sent[0].labels["incident"].as_str(), sent[0].labels["incident_role"].as_str()),
        ("bank", "cause")
    );
    // The incident labels are stored for the next ruler, but not in `ALERTS`.
    assert_eq!(fixture.backend.count("tricord_alert_incident{incident=\"bank\",job=\"shop\"}"), 1);
    assert_eq!(fixture.backend.count("ALERTS{incident!=\"\"}"), 0);
}

#[tokio::test]
async fn only_firing_alerts_have_log_lines() {
    let config = Config { log_lines: 1, ..Config::default() };
    let fixture = Fixture::with_config(&config, "name: g\nrules: [{alert: Down, expr: up == 0}]\n");
    let mut state = fixture.new_state();
    let mut assignments = IncidentAssignments::default();

    // The series ends after two minutes.
    for (offset_ms, expected) in [(0, Some("no money")), (61_000, Some("no money")), (600_000, None)] {
        let sent = evaluate_and_notify_at(&fixture, &mut state, &mut assignments, now_ms() + offset_ms).await;
        assert_eq!(sent[0].annotations.get("log_lines").map(String::as_str), expected);
        assert!(sent[0].annotations.contains_key("logs_url"));
    }
}

#[tokio::test]
async fn first_notification_names_the_cause_of_its_own_fault() {
    let pending = "name: g\nrules: [{alert: Slow, expr: up == 0, for: 20s}]\n";

    // The analysis of an earlier alert blames mail. The failing calls lead to bank.
    for (analysis_age_ms, cause) in [(0, "mail"), (4 * 60_000, "bank")] {
        let fixture = Fixture::new(pending);
        let assignments = &mut IncidentAssignments::default();
        let time_ms = now_ms() - analysis_age_ms;
        assert!(
            evaluate_and_notify_at(&fixture, &mut fixture.new_state(), assignments, time_ms).await.is_empty()
        );
        eventually("the analysis", || fixture.backend.has_ranked.load(Ordering::Relaxed)).await;

        let group = RuleGroup::parse(DOWN_ALERT_GROUP).unwrap();
        fixture.groups.put(group_key("g"), Some(group), &Precondition::Unconditional).await.unwrap();
        let sent = evaluate_and_notify(&fixture, assignments).await;
        assert_eq!(sent[0].annotations["incident_cause"], cause);
    }
}

#[tokio::test]
async fn ranking_for_a_pending_alert_decides_the_incident() {
    let pending = "name: g\nrules: [{alert: Slow, expr: up == 0, for: 20s}]\n";
    let fixture = Fixture::with_config(&Config { incidents: true, ..Config::default() }, pending);
    assert!(evaluate_and_notify(&fixture, &mut IncidentAssignments::default()).await.is_empty());
    // The runtime has one thread, so the result is cached before this task sees the flag.
    eventually("the analysis", || fixture.backend.has_ranked.load(Ordering::Relaxed)).await;
    let group = RuleGroup::parse(DOWN_ALERT_GROUP).unwrap();
    fixture.groups.put(group_key("g"), Some(group), &Precondition::Unconditional).await.unwrap();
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
    let Fixture { ruler, backend, .. } = Fixture::with_config(
        &Config { services: vec![service], log_lines: 1, ..Config::default() },
        DOWN_ALERT_GROUP,
    );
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
    let fixture = Fixture::new(DOWN_ALERT_GROUP);
    let (enricher, sender) = (&fixture.ruler.enricher, &fixture.ruler.context.sender);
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
    let Fixture { ruler, backend, .. } = Fixture::new(DOWN_ALERT_GROUP);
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
    let fixture = Fixture::with_config(&Config { incidents: true, ..Config::default() }, DOWN_ALERT_GROUP);
    fixture.backend.hangs_on_lookups.store(true, Ordering::Relaxed);
    let sent = tokio::time::timeout(
        TEST_TIMEOUT,
        evaluate_and_notify(&fixture, &mut IncidentAssignments::default()),
    )
    .await
    .unwrap();
    assert_eq!((sent.len(), sent[0].labels["incident"].as_str()), (1, "bank"));
    // With incidents and hints disabled, alerts are the same as in Prometheus.
    let fixture = Fixture::with_config(&Config { hints: false, ..Config::default() }, DOWN_ALERT_GROUP);
    let sent = evaluate_and_notify(&fixture, &mut IncidentAssignments::default()).await;
    assert_eq!((sent[0].labels.len(), sent[0].annotations.len()), (2, 1), "{sent:?}");
}
