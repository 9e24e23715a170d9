//! Tests of how findings open, join and resolve incidents.

use tricord_api::types::causes::{AffectedEndpoint, CauseEvidence, EvidenceKind};
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_api::types::inspection::{Finding, InspectionReport, Severity};

use super::*;
use crate::frozen_baselines::FrozenBaselines;

const START_S: i64 = 1_800_000_000;

fn service(name: &str) -> EntityId {
    EntityId { name: name.to_owned(), ..EntityId::default() }
}

/// Returns a critical finding. `path` has the names of its entities, and ends with its own.
fn finding(kind: FindingKind, path: &str, symptom: &str, onset_minute: i64) -> Finding {
    let path: Vec<EntityId> = path.split(' ').map(service).collect();
    Finding {
        kind,
        entity: path.last().unwrap().clone(),
        severity: Severity::Critical,
        summary: symptom.to_owned(),
        symptom: symptom.to_owned(),
        onset_s: Some(START_S + onset_minute * 60),
        harm: (kind == FindingKind::Harm).then_some(0.1),
        path,
        ..Finding::default()
    }
}

fn harm(path: &str, symptom: &str, onset_minute: i64) -> Finding {
    finding(FindingKind::Harm, path, symptom, onset_minute)
}

#[derive(Default)]
struct History(Vec<Incident>);

impl History {
    /// Applies the same findings once per minute.
    fn inspect(&mut self, minutes: std::ops::RangeInclusive<i64>, findings: &[Finding]) {
        self.inspect_with_gaps(minutes, findings, InspectionGaps::default());
    }

    fn inspect_with_gaps(
        &mut self,
        minutes: std::ops::RangeInclusive<i64>,
        findings: &[Finding],
        gaps: InspectionGaps<'_>,
    ) {
        for minute in minutes {
            let end_ms = (START_S + minute * 60) * 1000;
            let window = Period { start_ms: end_ms - 120_000, end_ms };
            let report = InspectionReport {
                window,
                baseline: window,
                findings: findings.to_vec(),
                checked: Vec::new(),
            };
            tracker::track(&mut self.0, &report, gaps);
        }
    }

    /// Compares the cause and the state of each incident, in the order of opening.
    #[track_caller]
    fn check(&self, expected: &[&str]) {
        let describe = |incident: &Incident| {
            let state = match incident.recovered_s {
                _ if !is_open(incident) => "resolved",
                Some(_) => "recovering",
                None => "open",
            };
            format!("{} {} {state}", incident.cause.entity.name, incident.summary)
        };
        assert_eq!(self.0.iter().map(describe).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn an_incident_is_resolved_after_ten_minutes_and_reopened_within_thirty() {
    let mut history = History::default();
    history.inspect(1..=5, &[harm("web pay", "errors", 0)]);
    history.inspect(6..=15, &[]);
    history.check(&["pay errors recovering"]);
    history.inspect(16..=45, &[]);
    history.check(&["pay errors resolved"]);

    history.inspect(46..=46, &[harm("web pay", "errors", 45)]);
    history.check(&["pay errors open"]);
    history.inspect(47..=90, &[]);
    history.inspect(91..=91, &[harm("web pay", "errors", 90)]);
    history.check(&["pay errors resolved", "pay errors open"]);
}

#[test]
fn a_reopened_incident_shows_the_current_cause() {
    let mut history = History::default();
    history.inspect(1..=5, &[harm("web db", "slowness", 0)]);
    history.inspect(6..=20, &[]);

    let milder = Finding {
        summary: "scans".to_owned(),
        severity: Severity::Warning,
        harm: Some(0.01),
        ..harm("web db", "slowness", 20)
    };
    history.inspect(21..=21, std::slice::from_ref(&milder));
    history.check(&["db scans open"]);
    assert_eq!((history.0[0].severity, history.0[0].cause_onset_s), (milder.severity, milder.onset_s));
}

#[test]
fn an_unchanged_problem_causes_no_write() {
    let mut history = History::default();
    history.inspect(1..=1, &[harm("web pay", "errors", 0)]);
    let before = serde_json::to_string(&history.0).unwrap();

    history.inspect(2..=30, &[Finding { harm: Some(0.11), ..harm("web pay", "errors", 0) }]);
    assert_eq!(serde_json::to_string(&history.0).unwrap(), before);
}

#[test]
fn simultaneous_and_successive_problems_get_their_own_incidents() {
    let mut history = History::default();
    history.inspect(1..=3, &[harm("web pay", "errors", 0), harm("web search", "slowness", 0)]);
    history.inspect(4..=4, &[harm("web search", "slowness", 0)]);
    history.inspect(5..=5, &[harm("web search", "slowness", 0), harm("web pay", "slowness", 4)]);
    history.check(&["pay errors recovering", "search slowness open", "pay slowness open"]);
}

#[test]
fn a_revised_cause_keeps_the_incident() {
    let mut history = History::default();
    history.inspect(1..=1, &[finding(FindingKind::Forecast, "pay", "memory", 0)]);
    history.inspect(20..=20, &[harm("web pay", "slowness", 19)]);
    history.inspect(
        21..=21,
        &[harm("web pay", "errors", 20), finding(FindingKind::Unavailable, "pay", "down", 20)],
    );
    history.check(&["pay errors open"]);
    assert_eq!(history.0[0].related.len(), 3);

    let mut history = History::default();
    history.inspect(1..=1, &[harm("web pay", "errors", 0)]);
    history.inspect(2..=2, &[harm("web pay db", "errors", 0)]);
    history.check(&["db errors open"]);
}

#[test]
fn the_endpoint_with_the_most_failures_is_first() {
    let endpoint = |name: &str, failed_share| AffectedEndpoint {
        service: ServiceId::default(),
        endpoint: name.to_owned(),
        failed_share,
        missing_share: 0.0,
        added_seconds: 0.0,
    };
    let names = |history: &History| -> Vec<String> {
        history.0[0].affected.iter().map(|affected| affected.endpoint.clone()).collect()
    };
    let mut history = History::default();

    let affected = vec![endpoint("list", 0.0), endpoint("search", 0.1)];
    history.inspect(1..=1, &[Finding { affected, ..harm("web db", "timeouts", 0) }]);
    assert_eq!(names(&history), ["search", "list"]);

    let affected = vec![endpoint("pay", 1.0)];
    history.inspect(7..=7, &[Finding { affected, ..harm("web db", "errors", 6) }]);
    assert_eq!(names(&history), ["pay", "search", "list"]);
}

#[test]
fn a_finding_joins_the_incident_whose_evidence_names_its_entity() {
    let mut cause = harm("web pay", "errors", 0);
    cause.evidence.push(CauseEvidence {
        kind: EvidenceKind::Errors,
        description: "cannot connect to broker:5672 from pay-cache".to_owned(),
        language: tricord_correlation::QueryLanguage::Traceql,
        query: String::new(),
        period: Period { start_ms: 0, end_ms: 1 },
        count: None,
    });
    let down = |name: &str| finding(FindingKind::Unavailable, name, "down", 0);

    let mut history = History::default();
    history.inspect(3..=3, &[cause, down("broker"), down("cache")]);
    history.check(&["pay errors open", "cache down open"]);
}

#[test]
fn redaction_removes_every_copy_of_a_quote_but_no_note() {
    let text = r#"pay logs "user "swordfish" is locked" often"#;
    let mut cause = Finding { summary: text.to_owned(), ..harm("web pay", "errors", 0) };
    cause.evidence.push(CauseEvidence {
        kind: EvidenceKind::ErrorLogs,
        description: text.to_owned(),
        language: tricord_correlation::QueryLanguage::Logql,
        query: r#"{app="pay"} |= "user" |= "swordfish""#.to_owned(),
        period: Period { start_ms: 0, end_ms: 1 },
        count: Some(5),
    });
    let mut history = History::default();
    history.inspect(3..=3, &[cause.clone(), Finding { kind: FindingKind::Anomaly, ..cause }]);

    let incident = &mut history.0[0];
    add_event(incident, START_S, IncidentEventKind::Note, r#"see "runbook""#, "on-call");
    assert!(crate::quotes::quotes_before(incident, 1) && !crate::quotes::quotes_before(incident, 0));
    crate::quotes::redact(incident);

    let json = serde_json::to_string(incident).unwrap();
    assert!(!json.contains("swordfish") && json.contains("runbook"), "{json}");
    assert_eq!(incident.summary, r#"pay logs "…" often"#);
    assert_eq!(incident.cause.evidence[0].query, r#"{app="pay"}"#);
    assert_eq!(crate::quotes::quoted_period(incident), None);
}

#[test]
fn an_inspection_of_an_earlier_time_changes_nothing() {
    let mut history = History::default();
    history.inspect(3..=5, &[harm("web pay", "errors", 0)]);
    history.inspect(2..=2, &[harm("web pay", "errors", 0)]);
    history.inspect(1..=1, &[]);
    history.check(&["pay errors open"]);
}

#[test]
fn targets_on_one_host_share_an_incident() {
    let down = |path: &str| finding(FindingKind::Unavailable, path, "down", 0);
    let mut history = History::default();
    history.inspect(3..=3, &[down("host-1 node"), down("host-1 web"), down("host-2 search")]);
    history.check(&["node down open", "search down open"]);
}

#[test]
fn a_burning_budget_neither_prolongs_nor_repeats_its_incident() {
    let burn = |onset_minute| Finding {
        path: vec![service("web")],
        ..finding(FindingKind::SloBurn, "slo", "burn", onset_minute)
    };
    let mut history = History::default();
    history.inspect(1..=5, &[burn(-30), harm("web pay", "errors", 0)]);
    history.inspect(6..=34, &[burn(4)]);
    history.check(&["pay errors resolved"]);

    history.inspect(40..=40, &[burn(10)]);
    history.check(&["pay errors resolved", "slo burn open"]);
}

#[test]
fn an_outage_of_ingestion_neither_opens_nor_resolves_other_incidents() {
    let entity = EntityId { kind: EntityKind::Pipeline, ..service("all signals") };
    let outage = Finding { entity, ..finding(FindingKind::IngestionOutage, "all", "no data", 10) };
    let mut history = History::default();
    history.inspect(1..=10, &[harm("web pay", "errors", 0)]);
    history.inspect(13..=60, &[outage, harm("web search", "errors", 12)]);
    history.check(&["pay errors open", "all signals no data open"]);
}

#[test]
fn an_expected_problem_opens_an_incident_only_if_it_doubles_or_the_mark_ends() {
    let edit = |history: &mut History, edit| {
        apply_edit(&mut history.0[0], edit, &IncidentNote::default(), START_S + 60).unwrap()
    };
    let mut history = History::default();
    history.inspect(1..=1, &[harm("web pay", "slowness", 0)]);
    edit(&mut history, IncidentEdit::MarkExpected);
    history.inspect(2..=2, &[harm("web pay", "slowness", 0)]);
    history.check(&["pay slowness resolved"]);

    edit(&mut history, IncidentEdit::UnmarkExpected);
    history.inspect(3..=3, &[harm("web pay", "slowness", 0)]);
    history.check(&["pay slowness open"]);

    edit(&mut history, IncidentEdit::MarkExpected);
    history.inspect(1440..=1440, &[harm("web pay", "slowness", 1439)]);
    history.check(&["pay slowness resolved"]);
    history.inspect(1441..=1441, &[Finding { harm: Some(0.3), ..harm("web pay", "slowness", 1439) }]);
    history.check(&["pay slowness resolved", "pay slowness open"]);
}

#[test]
fn the_baseline_of_the_involved_services_is_frozen_while_the_incident_is_open() {
    let mut history = History::default();
    history.inspect(1..=1, &[harm("web pay", "errors", 0)]);
    let frozen = [10, 60, 1441].map(|minute| FrozenBaselines::new(&history.0, START_S + minute * 60));
    assert_eq!(
        frozen.map(|frozen| (frozen.of_services.len(), frozen.of_tenant)),
        [(0, None), (2, None), (2, None)]
    );
}

#[test]
fn markdown_separates_the_onset_of_a_later_cause() {
    let mut history = History::default();
    history.inspect(1..=1, &[Finding { severity: Severity::Warning, ..harm("web db", "slowness", 0) }]);
    let markdown = format_markdown(&history.0[0]);
    assert!(markdown.contains("- **Onset:** 2027-01-15 08:00 UTC"), "{markdown}");
    assert_eq!(history.0[0].cause_onset_s, None);

    history.inspect(2..=2, &[Finding { onset_s: Some(START_S + 15), ..harm("web db", "slowness", 0) }]);
    assert_eq!(history.0[0].cause.onset_s, Some(START_S + 15));
    assert_eq!(history.0[0].cause_onset_s, None);

    history.inspect(7..=7, &[harm("web db", "errors", 6)]);
    let markdown = format_markdown(&history.0[0]);
    assert!(markdown.contains("- **First symptom:** 2027-01-15 08:00 UTC"), "{markdown}");
    assert!(markdown.contains("- **Onset of the cause:** 2027-01-15 08:06 UTC"), "{markdown}");
}

#[test]
fn markdown_keeps_text_as_text() {
    let mut history = History::default();
    history.inspect(1..=1, &[harm("web pay", "<img src=x> [a](b)\n# c | `d`", 0)]);
    let markdown = format_markdown(&history.0[0]);
    assert!(markdown.contains(r"**Summary:** \<img src=x\> \[a\](b) \# c \| \`d\`"), "{markdown}");
    assert!(markdown.contains("- **Path:** web → pay"), "{markdown}");
}

#[test]
fn an_aftermath_does_not_pull_the_next_problem_into_a_recovered_incident() {
    let mut history = History::default();
    history.inspect(1..=1, &[harm("web pay", "timeouts", 0)]);
    history.inspect(2..=2, &[]);

    let aftermath = Finding { harm: Some(0.003), ..harm("web", "errors", 1) };
    history.inspect(3..=3, &[aftermath, harm("web pay", "KeyError", 2)]);
    assert_eq!(
        Vec::from_iter(history.0.iter().map(|incident| &incident.cause.symptom)),
        ["timeouts", "KeyError"]
    );
}

#[test]
fn only_an_abrupt_problem_recovers_while_the_history_is_unreadable() {
    let mut history = History::default();
    history.inspect(31..=32, &[harm("gradual", "errors", 0), harm("abrupt", "errors", 30)]);
    history.inspect_with_gaps(
        33..=50,
        &[],
        InspectionGaps { lacks_history: true, ..InspectionGaps::default() },
    );
    history.check(&["gradual errors open", "abrupt errors resolved"]);
}

#[test]
fn findings_beyond_the_limit_share_one_incident_until_there_is_room() {
    let down =
        |index: i64| finding(FindingKind::Unavailable, &format!("service-{index}"), "down", index - 100);
    let findings = Vec::from_iter((0..80).map(down));
    let mut history = History::default();
    history.inspect(1..=1, &findings[..79]);
    history.inspect(2..=2, &findings);

    let overflow = &history.0[50];
    assert_eq!((history.0.len(), overflow.severity, overflow.related.len()), (51, Severity::Critical, 30));
    assert!(
        overflow.summary.contains("30 further problems. Newest first: service-79,"),
        "{}",
        overflow.summary
    );

    let before = serde_json::to_string(&history.0).unwrap();
    history.inspect(3..=3, &findings);
    assert_eq!(serde_json::to_string(&history.0).unwrap(), before);

    history.inspect(4..=30, &findings[50..]);
    let open = history.0.iter().filter(|incident| is_open(incident));
    assert!(
        open.map(|incident| &incident.cause.entity).eq(findings[50..].iter().map(|finding| &finding.entity))
    );
}

#[test]
fn a_resolved_silence_reopens_only_after_its_source_has_returned() {
    let silence = |onset_minute| Finding {
        check: "missing data".to_owned(),
        ..finding(FindingKind::Silence, "pay", "missing data", onset_minute)
    };
    let mut history = History::default();
    history.inspect(3..=3, &[silence(0)]);
    apply_edit(&mut history.0[0], IncidentEdit::Resolve, &IncidentNote::default(), START_S + 240).unwrap();

    history.inspect(5..=10, &[silence(0)]);
    history.check(&["pay missing data resolved"]);
    history.inspect(20..=20, &[silence(15)]);
    history.check(&["pay missing data open"]);
}
