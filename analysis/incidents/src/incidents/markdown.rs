//! Formats an incident as Markdown, for a ticket or a postmortem.

use tricord_api::types::causes::CauseEvidence;
use tricord_api::types::incidents::Incident;
use tricord_correlation::wording::{describe_entity, format_date_and_time, format_percent, format_seconds};

use super::is_open;

/// Escapes text so that it stays one line of plain text, also in a table.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if "\\`*_[]<>|#&~!@$".contains(character) {
            escaped.push('\\');
        }
        escaped.push(if character.is_control() { ' ' } else { character });
    }
    escaped
}

fn format_time(time_s: i64) -> String {
    format_date_and_time(time_s * 1000)
}

fn format_evidence(evidence: &CauseEvidence) -> String {
    // An indented code block has no delimiter that a query could contain.
    let query = evidence.query.replace(char::is_control, " ");
    let [start, end] = [evidence.period.start_ms, evidence.period.end_ms].map(format_date_and_time);
    format!("- From {start} to {end}: {}\n\n      {query}\n", escape(&evidence.description))
}

/// Appends a section, unless it has no lines.
fn push_section(text: &mut String, heading: &str, lines: impl Iterator<Item = String>) {
    let lines: Vec<String> = lines.collect();
    if !lines.is_empty() {
        text.push_str(&format!("\n{heading}\n{}\n", lines.join("\n").trim_end()));
    }
}

/// Returns the summary of an incident, with its evidence and its timeline.
#[must_use]
pub fn format_markdown(incident: &Incident) -> String {
    let path = incident.cause.path.iter().map(describe_entity).collect::<Vec<_>>().join(" → ");
    let onset_label = if incident.cause_onset_s.is_some() { "First symptom" } else { "Onset" };
    let facts = [
        ("Status", Some(if is_open(incident) { "open" } else { "resolved" }.to_owned())),
        ("Severity", Some(incident.severity.as_str().to_owned())),
        ("Assignee", incident.assignee.clone()),
        ("Cause", Some(describe_entity(&incident.cause.entity))),
        ("Path", Some(path).filter(|path| !path.is_empty())),
        (onset_label, Some(format_time(incident.onset_s))),
        ("Onset of the cause", incident.cause_onset_s.map(format_time)),
        ("Recovered", incident.recovered_s.map(format_time)),
        ("Snapshot", incident.snapshot.clone()),
    ];

    let mut text = format!("# Incident {}\n", incident.id);
    let facts =
        facts.into_iter().filter_map(|(name, value)| Some(format!("- **{name}:** {}", escape(&value?))));
    push_section(&mut text, &format!("**Summary:** {}\n", escape(&incident.summary)), facts);

    let affected = incident.affected.iter().map(|one| {
        let [failed, added] = [format_percent(one.failed_share), format_seconds(one.added_seconds)];
        format!("| {} | {} | {failed} | {added} |", escape(&one.service.to_string()), escape(&one.endpoint))
    });
    let heading = "## Affected endpoints\n\n| Service | Endpoint | Failed or missing requests | Added time |\n|---|---|---|---|";
    push_section(&mut text, heading, affected);

    let findings = [&incident.cause].into_iter().chain(&incident.related);
    push_section(
        &mut text,
        "## Evidence\n",
        findings.flat_map(|finding| &finding.evidence).map(format_evidence),
    );
    push_section(&mut text, "## Profiles\n", incident.profiles.iter().map(format_evidence));

    let events = incident.timeline.iter().map(|event| {
        let author =
            if event.author.is_empty() { String::new() } else { format!(", {}", escape(&event.author)) };
        format!("- {}{author}: {}", format_time(event.time_s), escape(&event.text))
    });
    push_section(&mut text, "## Timeline\n", events);
    text
}
