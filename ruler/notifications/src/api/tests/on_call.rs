//! Tests of the on-call API.

use std::sync::atomic::Ordering;

use axum::extract::Request;
use serde_json::{Value, json};
use tricord_auth::ClientName;

use super::{TestApi, alertmanager_path, hours_from_now, on_call_path, pluck, webhook_body};

async fn post_data(api: &TestApi, route: &str, body: &Value) -> Value {
    api.post(&on_call_path(route), body).await.check(200, "success").json()["data"].take()
}

#[tokio::test]
async fn webhook_opens_and_resolves_a_page() {
    let api = TestApi::start(false).await;
    assert_eq!(post_data(&api, "webhook/default", &webhook_body("Down", "resolved")).await, json!({}));
    let id = api.post_webhook("Down", "firing").await;
    let (page, labels) = (api.get_data(&format!("pages/{id}")).await, json!({ "alertname": "Down" }));
    let expected = json!({
        "id": id, "state": "open", "source": "webhook", "chain": "default", "receiver": "external",
        "title": "Down", "labels": labels, "common_labels": labels, "alert_count": 3, "alertnames": ["Down"],
        "opened_at": page["opened_at"], "next_escalation_at": page["opened_at"], "step": 0, "is_muted": false,
        "notified": [], "revision": page["revision"].as_u64().unwrap(),
        "alerts": [{
            "labels": labels, "annotations": {}, "status": "firing", "starts_at": "2026-01-05T09:00:00Z",
            "generator_url": "http://example.com/graph",
        }],
    });
    assert_eq!(page, expected);
    assert_eq!(api.post_webhook("Down", "resolved").await, id);
    assert_eq!(api.get_data(&format!("pages/{id}")).await["state"], "resolved");
}

#[tokio::test]
async fn pages_omit_quoted_text() {
    let api = TestApi::start(false).await;
    for (name, annotation) in [("TricordIncident", "summary"), ("Down", "incident_evidence")] {
        let mut body = webhook_body(name, "firing");
        body["alerts"][0]["annotations"] = json!({ annotation: r#"a logs "secret""#, "log_lines": "secret" });
        post_data(&api, "webhook/default", &body).await;
    }

    let list = api.get_data("pages").await;
    assert_eq!(list["total"], 2);
    for listed in list["pages"].as_array().unwrap() {
        let page = api.get_data(&format!("pages/{}", listed["id"].as_str().unwrap())).await.to_string();
        assert!(page.contains("a logs") && !page.contains("secret"), "{page}");
    }
}

#[tokio::test]
async fn pages_change_state_and_are_listed_by_it() {
    let api = TestApi::start(false).await;
    let (acknowledged, resolved) =
        (api.post_webhook("A", "firing").await, api.post_webhook("R", "firing").await);
    let page = post_data(&api, &format!("pages/{resolved}/resolve"), &json!({ "by": "team-lead" })).await;
    assert_eq!(page["resolved_by"], "team-lead");
    api.post(&on_call_path(&format!("pages/{resolved}/acknowledge")), &json!({}))
        .await
        .check(409, "conflict");
    let page =
        post_data(&api, &format!("pages/{acknowledged}/acknowledge"), &json!({ "duration": "2h" })).await;
    let time = |field: &str| page[field].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    assert_eq!(time("acknowledged_until").duration_since(time("acknowledged_at")).as_hours(), 2);

    for (query, titles, total) in [
        ("", json!(["A", "R"]), 2),
        ("limit=1", json!(["A"]), 2),
        ("state=active", json!(["A"]), 1),
        ("state=resolved", json!(["R"]), 1),
        ("state=open&state=resolved", json!(["R"]), 1),
        ("state=open", json!([]), 0),
    ] {
        let data = api.get_data(&format!("pages?{query}")).await;
        assert_eq!((pluck(&data["pages"], "/title"), &data["total"]), (titles, &json!(total)), "{query}");
    }
    api.get(&on_call_path("pages?status=open")).await.check(200, "ignored the unknown parameter");

    let without_body = Request::post(on_call_path(&format!("pages/{acknowledged}/unacknowledge")));
    api.send(without_body, "").await.check(200, r#""state":"open""#);
}

#[tokio::test]
async fn authenticated_name_takes_precedence() {
    let api = TestApi::start(false).await;
    let path = on_call_path(&format!("pages/{}/acknowledge", api.post_webhook("Down", "firing").await));
    let request = Request::post(path).extension(ClientName("substitute".to_owned()));
    api.send(request, r#"{"by":"team-lead"}"#).await.check(200, r#""acknowledged_by":"substitute""#);
}

#[tokio::test]
async fn status_reports_hook_runs_and_failing_deliveries() {
    let api = TestApi::start(true).await;
    let alerts = json!([{ "labels": { "alertname": "Down", "job": "pager" } }]);
    api.post(&alertmanager_path("alerts"), &alerts).await.check(200, "");
    let error = api.wait_for("status", "/receivers/2/integrations/0/last_error").await;
    assert!(error.to_string().contains("404") && !error.to_string().contains("secret-path"), "{error}");
    let status = api.get_data("status").await;
    assert_eq!(status["receivers"][2]["integrations"][0]["pending"], 1);
    assert_eq!(
        status["hooks"],
        json!([{ "name": "restart", "dry_run": true, "max_runs": 3, "recent_runs": 1 }])
    );
    assert_eq!(pluck(&status["chains"][0]["steps"], "/wait"), json!(["90s", "1h"]));
    assert_eq!(pluck(&status["people"], "/name"), json!(["first-responder", "substitute"]));

    let page = api.get_data("pages").await["pages"][0].take();
    assert_eq!(page["notified"], json!([{ "receiver": "phone", "person": "first-responder" }]));
    let path = on_call_path(&format!("pages/{}/resolve", page["id"].as_str().unwrap()));
    api.post(&path, &json!({})).await.check(409, "still firing");
}

#[tokio::test]
async fn override_changes_who_is_on_call() {
    let api = TestApi::start(false).await;
    let end = hours_from_now(1);
    let body = json!({ "schedule": "primary", "person": "substitute", "end": end, "by": "team-lead" });
    let entry = post_data(&api, "overrides", &body).await;
    assert_eq!(entry["created_by"], "team-lead");
    let schedule = async |query| api.get_data(&format!("schedules?{query}")).await["schedules"][0].take();
    let current = schedule("").await;
    assert_eq!(
        current["on_call"],
        json!({ "person": "substitute", "until": end, "override_id": entry["id"] })
    );
    assert_eq!(pluck(&current["shifts"], "/person"), json!(["substitute", "first-responder"]));
    assert_eq!(current["overrides"], json!([entry]));

    // The schedule starts during this range.
    let past = schedule("start=2026-01-05T00:00:00Z&end=2026-01-06T00:00:00Z").await;
    assert_eq!(past["gaps"], json!([{ "start": "2026-01-05T00:00:00Z", "end": "2026-01-05T09:00:00Z" }]));
    assert_eq!((&past["on_call"], &past["overrides"]), (&current["on_call"], &json!([])));

    let path = on_call_path(&format!("overrides/{}", entry["id"].as_str().unwrap()));
    api.send(Request::delete(&path), "").await.check(200, "success");
    api.send(Request::delete(&path), "").await.check(404, "not_found");
    assert_eq!(schedule("").await["on_call"], json!({ "person": "first-responder" }));
}

#[tokio::test]
async fn tests_report_each_integration_and_are_rate_limited() {
    let api = TestApi::start(false).await;
    let results = post_data(&api, "test", &json!({ "person": "substitute" })).await["results"].take();
    assert_eq!(pluck(&results, "/integration"), json!(["webhook[0]"]));
    assert!(results[0]["error"].to_string().contains("404"), "{results}");
    for _ in 0..100 {
        let response = api.post(&on_call_path("test"), &json!({ "receiver": "team" })).await;
        if response.status != 400 {
            return assert!(response.check(429, "rate limit").headers.contains_key("retry-after"));
        }
    }
    panic!("the rate limit was not reached");
}

#[tokio::test]
async fn history_and_noise_include_events_that_are_not_written_yet() {
    let api = TestApi::start(false).await;
    let id = api.post_webhook("Down", "firing").await;
    api.post_webhook("Slow", "firing").await;
    post_data(&api, "feedback", &json!({ "verdict": "false", "page": id })).await;
    for (query, expected) in [
        (format!("page={id}"), json!(["feedback", "page_opened"])),
        ("event=feedback&event=page_resolved".to_owned(), json!(["feedback"])),
        ("alertname=Slow".to_owned(), json!(["page_opened"])),
        ("end=1000".to_owned(), json!([])),
    ] {
        assert_eq!(
            pluck(&api.get_data(&format!("history?{query}")).await["events"], "/event"),
            expected,
            "{query}"
        );
    }
    assert_eq!(pluck(&api.get_data("history?limit=2").await["events"], "/id").as_array().unwrap().len(), 2);
    let rules = api.get_data("noise").await["rules"].take();
    assert_eq!(pluck(&rules, "/alertname"), json!(["Down", "Slow"]));
    assert_eq!(pluck(&rules, "/feedback/false"), json!([1, 0]));

    api.data.is_unavailable.store(true, Ordering::SeqCst);
    api.get(&on_call_path("history")).await.check(200, "the newest events may be missing");
}

#[tokio::test]
async fn invalid_requests_get_a_clear_error() {
    let api = TestApi::start(false).await;
    for (route, status, fragment) in [
        ("pages?state=new", 400, "invalid state"),
        ("pages/unknown", 404, "page not found"),
        ("history?limit=5001", 400, "from 1 to 5000"),
        ("history?event=paged", 400, "page_opened"),
        ("noise?start=yesterday", 400, "start: invalid time"),
        ("schedules?start=2&end=1", 400, "end must be after start"),
        ("schedules?start=0&end=34560001", 400, "400 days"),
    ] {
        api.get(&on_call_path(route)).await.check(status, fragment).check(status, r#""status":"error""#);
    }
    for (route, body, status, fragment) in [
        ("pages/1/acknowledge", json!({ "duration": "soon" }), 400, "not a duration"),
        ("pages/1/acknowledge", json!({ "for": "1h" }), 400, "unknown field"),
        ("overrides", json!({ "schedule": "primary", "person": "substitute" }), 400, "missing field `end`"),
        ("test", json!({}), 400, "either receiver or person"),
        ("test", json!({ "person": "team-lead" }), 404, "team-lead"),
        ("feedback", json!({ "verdict": "bad", "alertname": "Down" }), 400, "not_actionable"),
        ("webhook/other", webhook_body("Down", "firing"), 404, "escalation chain"),
        ("webhook/default", json!({ "alerts": [] }), 400, "groupKey"),
    ] {
        api.post(&on_call_path(route), &body).await.check(status, fragment);
    }
}
