//! Renders the responses of the causes and impact APIs as text.

use reqwest::Url;
use tricord_api::client::seconds_to_ms;
use tricord_api::time::TimeParam;
use tricord_api::types::causes::{
    AffectedEndpoint, Cause, CauseEvidence, CausesReport, CausesVerdict, SampledPeriod, loss_verb,
};
use tricord_api::types::correlation::{QueryLanguage, ServiceId};
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_api::types::impact::{EndpointImpact, ImpactReport};
use tricord_model::format_timestamp;
use tricord_model::period::Period;

use crate::table::{self, escape_control_chars, variant_name};

/// Maximum number of affected endpoints that are printed for one cause.
const MAX_AFFECTED_ENDPOINTS: usize = 3;

/// Renders the `data` fields of the responses. `impact` is `None` if the whole system was analyzed.
/// `client_flags` direct the evidence commands to the server. Evidence from profiles is a link to the screen at
/// `profiles_url`.
pub(super) fn render(
    causes: &CausesReport,
    impact: Option<&ImpactReport>,
    client_flags: &[String],
    profiles_url: &Url,
) -> String {
    let service = impact.map_or_else(|| "all".to_owned(), |impact| format_service(&impact.service, &[]));
    let mut out = format!("Service:  {service}\nVerdict:  {}\n", variant_name(&causes.verdict));
    out.push_str(&format!("Window:   {}\n", format_sampled_period(causes.window)));
    out.push_str(&format!("Baseline: {}\n", format_sampled_period(causes.baseline)));

    if causes.verdict == CausesVerdict::Inconclusive {
        out.push_str(&render_checked(&causes.checked));
    }

    for (index, cause) in causes.causes.iter().enumerate() {
        out.push_str(&render_cause(index + 1, cause));
        out.push_str(&render_evidence(&cause.evidence, causes.baseline.period, client_flags, profiles_url));
    }
    out.extend(impact.map(render_endpoints));
    out
}

fn format_sampled_period(SampledPeriod { period, traces }: SampledPeriod) -> String {
    match traces {
        0 => format_period(period),
        _ => format!("{}, {} analyzed", format_period(period), table::format_count(traces as u64, "trace")),
    }
}

fn render_cause(rank: usize, cause: &Cause) -> String {
    let suffix = format!(" Next: {}.", cause.next_step);
    let problem = cause.summary.strip_suffix(&suffix).unwrap_or(&cause.summary);
    let mut out = format!("\n{rank}. {}\n   {}\n", format_suspect(cause), escape_control_chars(problem));

    let onset = cause.onset.map(|seconds| format_timestamp(seconds_to_ms(seconds)));
    let names: Vec<&str> = cause.path.iter().map(|entity| entity.name.as_str()).collect();
    let path = if names.len() > 1 { names.join(" -> ") } else { String::new() };
    let mut fields =
        vec![("Next:", cause.next_step.clone()), ("Onset:", onset.unwrap_or_default()), ("Path:", path)];

    for (index, affected) in cause.affected.iter().take(MAX_AFFECTED_ENDPOINTS).enumerate() {
        fields.push((if index == 0 { "Affected:" } else { "" }, format_affected(affected)));
    }
    if cause.affected.len() > MAX_AFFECTED_ENDPOINTS {
        fields.push(("", format!("and {} more", cause.affected.len() - MAX_AFFECTED_ENDPOINTS)));
    }
    for (label, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        out.push_str(&format!("   {label:9} {}\n", escape_control_chars(value)));
    }
    out
}

/// Renders the list of the data that was checked, or nothing if it is empty.
pub(crate) fn render_checked(checked: &[String]) -> String {
    let mut out = String::from(if checked.is_empty() { "" } else { "\nChecked:\n" });
    for phrase in checked {
        out.push_str(&format!("  {}\n", escape_control_chars(phrase)));
    }
    out
}

/// Renders each piece of evidence with the command or link that shows its data.
pub(crate) fn render_evidence(
    pieces: &[CauseEvidence],
    baseline: Period,
    client_flags: &[String],
    profiles_url: &Url,
) -> String {
    let mut out = String::from(if pieces.is_empty() { "" } else { "   Evidence:\n" });
    for evidence in pieces {
        let query = match evidence.language {
            QueryLanguage::Pyroscope => format_diff_link(evidence, baseline, profiles_url),
            language => format_command(language, &evidence.query, evidence.period, client_flags),
        };
        out.push_str(&format!("     {}\n       {query}\n", escape_control_chars(&evidence.description)));
    }
    out
}

/// Formats the kind and the name of an entity, followed by its namespace, environment and parent, if they are set.
pub(crate) fn format_entity(entity: &EntityId) -> String {
    let EntityId { kind, environment, namespace, parent, name } = entity.clone();
    let name = format_service(&ServiceId { environment, namespace, name }, &[("of", Some(&parent))]);
    format!("{} {name}", variant_name(&kind))
}

/// Formats the kind and the name of the blamed entity.
fn format_suspect(cause: &Cause) -> String {
    let name = escape_control_chars(&cause.entity.name);
    match cause.entity.kind {
        EntityKind::Service => {
            let details = [
                ("instance", cause.instance.as_ref()),
                ("node", cause.node.as_ref()),
                ("version", cause.version.as_ref()),
            ];
            format!("service {}", format_service(&cause.service, &details))
        }
        EntityKind::External => format!("external API {name}"),
        kind => format!("{} {name}", variant_name(&kind)),
    }
}

/// Returns an unescaped text such as `web POST /buy, 11.0% fail, 250 ms slower`.
fn format_affected(affected: &AffectedEndpoint) -> String {
    let mut text = format!("{} {}", affected.service.name, affected.endpoint).trim_end().to_owned();
    if affected.failed_share > 0.0 {
        let verb = loss_verb(affected.failed_share, affected.missing_share);
        text.push_str(&format!(", {:.1}% {verb}", affected.failed_share * 100.0));
    }

    let added_ms = seconds_to_ms(affected.added_seconds);
    if added_ms > 0 {
        text.push_str(&format!(", {added_ms} ms slower"));
    }
    text
}

/// Renders the traced endpoints that call the service, or nothing if there are none.
fn render_endpoints(impact: &ImpactReport) -> String {
    let row = |endpoint: &EndpointImpact| {
        vec![
            format_service(&endpoint.service, &[]),
            escape_control_chars(&endpoint.name),
            endpoint.requests.affected.to_string(),
            endpoint.requests.total.to_string(),
            format!("{:.1}%", endpoint.requests.share * 100.0),
        ]
    };
    let rows: Vec<Vec<String>> = impact.endpoints.iter().map(row).collect();
    if rows.is_empty() {
        return String::new();
    }
    let endpoints = table::render(&["service", "endpoint", "affected", "total", "share"], &rows);
    format!("\nEndpoints whose requests reach the service:\n{endpoints}")
}

/// Returns the `tricord query` command that runs an evidence query.
pub(crate) fn format_command(
    language: QueryLanguage,
    query: &str,
    period: Period,
    client_flags: &[String],
) -> String {
    let arguments = [
        "--language".to_owned(),
        variant_name(&language),
        "--start".to_owned(),
        format_timestamp(period.start_ms),
        "--end".to_owned(),
        format_timestamp(period.end_ms),
        escape_control_chars(query),
    ];
    let words: Vec<String> = client_flags.iter().chain(&arguments).map(|word| shell_quote(word)).collect();
    format!("tricord query {}", words.join(" "))
}

/// Returns the URL of the flame graph that compares the profiles of an evidence query with `baseline`.
fn format_diff_link(evidence: &CauseEvidence, baseline: Period, profiles_url: &Url) -> String {
    let mut url = profiles_url.clone();
    url.query_pairs_mut().extend_pairs([
        ("query", escape_control_chars(&evidence.query)),
        ("from", TimeParam(evidence.period.start_ms).to_string()),
        ("to", TimeParam(evidence.period.end_ms).to_string()),
        ("baseline_start", TimeParam(baseline.start_ms).to_string()),
        ("baseline_end", TimeParam(baseline.end_ms).to_string()),
    ]);
    url.to_string()
}

/// Quotes a word for a POSIX shell. Always uses single quotes, so that the double quotes and backslashes of a
/// query stay readable.
fn shell_quote(word: &str) -> String {
    if !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:".contains(c)) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

pub(crate) fn format_period(period: Period) -> String {
    format!("{} to {}", format_timestamp(period.start_ms), format_timestamp(period.end_ms))
}

/// Formats the name of a service, followed by its namespace, its environment and `details`, if they are set.
pub(crate) fn format_service(service: &ServiceId, details: &[(&str, Option<&String>)]) -> String {
    let scope = [("namespace", Some(&service.namespace)), ("environment", Some(&service.environment))];
    let mut qualifiers = Vec::new();
    for (label, value) in scope.iter().chain(details) {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            qualifiers.push(format!("{label} {}", escape_control_chars(value)));
        }
    }

    let name = escape_control_chars(&service.name);
    if qualifiers.is_empty() { name } else { format!("{name} ({})", qualifiers.join(", ")) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tricord_api::client::decode;

    use super::*;

    fn evidence(description: &str, language: &str, query: &str) -> Value {
        json!({
            "kind": "errors", "description": description, "language": language, "query": query,
            "start": 1_777_629_300, "end": 1_777_629_600.5,
        })
    }

    fn profiles_url() -> Url {
        Url::parse("http://localhost/ui/profiles?tenant=a").unwrap()
    }

    fn impact(service: &str, namespace: &str, endpoints: &[Value]) -> ImpactReport {
        let report = json!({
            "service": service, "namespace": namespace, "window": { "start": 0, "end": 1 },
            "requests": endpoint("", ""), "endpoints": endpoints, "callers": [], "attributes": [],
        });
        decode(report.to_string().as_bytes()).unwrap()
    }

    fn endpoint(service: &str, name: &str) -> Value {
        json!({ "service": service, "name": name, "affected": 3, "total": 8, "share": 0.375, "query": "" })
    }

    fn cause(name: &str, evidence: &Value) -> Value {
        json!({
            "kind": "service", "service": name, "score": 1, "summary": name, "next_step": name,
            "evidence": [evidence],
        })
    }

    fn causes(verdict: &str, causes: &[Value]) -> CausesReport {
        let report = json!({
            "verdict": verdict, "causes": causes, "checked": ["spans of 5 services", "error logs"],
            "window": { "start": 1_777_629_300, "end": 1_777_629_600, "traces": 1 },
            "baseline": { "start": 1_777_622_400, "end": 1_777_626_000, "traces": 240 },
        });
        decode(report.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn renders_causes_with_commands_and_endpoints() {
        let cause = json!({
            "kind": "instance", "service": "pay", "instance": "pay-1", "score": 4.26,
            "entity": { "kind": "service", "name": "pay" }, "onset": 1_777_629_360,
            "summary": "charge fails. Next: restart pay-1.", "next_step": "restart pay-1",
            "path": [{ "kind": "service", "name": "web" }, { "kind": "service", "name": "pay" }],
            "affected": [
                { "service": "web", "endpoint": "POST /buy", "failed_share": 0.11, "added_seconds": 0 },
                { "service": "app", "failed_share": 0, "added_seconds": 0.25 },
                { "service": "feed", "failed_share": 0.5, "missing_share": 0.5, "added_seconds": 0 },
            ],
            "evidence": [evidence("charge fails", "traceql", "{ status = error }"), evidence("CPU rose", "promql", "cpu")],
        });
        let impact = impact("cart", "shop", &[endpoint("web", "POST /buy")]);
        let range = "--start 2026-05-01T09:55:00Z --end 2026-05-01T10:00:00.5Z";
        let expected = format!(
            "\
Service:  cart (namespace shop)
Verdict:  found
Window:   2026-05-01T09:55:00Z to 2026-05-01T10:00:00Z, 1 trace analyzed
Baseline: 2026-05-01T08:00:00Z to 2026-05-01T09:00:00Z, 240 traces analyzed

1. service pay (instance pay-1)
   charge fails.
   Next:     restart pay-1
   Onset:    2026-05-01T09:56:00Z
   Path:     web -> pay
   Affected: web POST /buy, 11.0% fail
             app, 250 ms slower
             feed, 50.0% are missing
   Evidence:
     charge fails
       tricord query --tenant a --language traceql {range} '{{ status = error }}'
     CPU rose
       tricord query --tenant a --language promql {range} cpu

Endpoints whose requests reach the service:
service  endpoint   affected  total  share
web      POST /buy  3         8      37.5%
"
        );
        let flags = ["--tenant", "a"].map(str::to_owned);
        assert_eq!(render(&causes("found", &[cause]), Some(&impact), &flags, &profiles_url()), expected);
    }

    #[test]
    fn links_to_the_diff_of_a_profile() {
        let cause = cause("pay", &evidence("hash grew", "pyroscope", "{a=\"b\"}"));
        let report = render(&causes("found", &[cause]), None, &[], &profiles_url());
        let link = "http://localhost/ui/profiles?tenant=a&query=%7Ba%3D%22b%22%7D&from=1777629300&to=1777629600.5\
                    &baseline_start=1777622400&baseline_end=1777626000\n";
        assert!(report.contains(link), "{report}");
    }

    #[test]
    fn lists_what_was_checked_if_the_verdict_is_inconclusive() {
        let impact = impact("cart", "", &[]);
        let report = render(&causes("inconclusive", &[]), Some(&impact), &[], &profiles_url());
        assert!(report.contains("Verdict:  inconclusive\n"), "{report}");
        assert!(report.ends_with("analyzed\n\nChecked:\n  spans of 5 services\n  error logs\n"), "{report}");
    }

    #[test]
    fn renders_an_analysis_of_the_whole_system_without_traces() {
        let mut cause = cause("pay", &evidence("calls fail", "promql", "failures"));
        cause["entity"] = json!({ "kind": "database", "name": "orders" });
        let mut causes = causes("found", &[cause]);
        (causes.window.traces, causes.baseline.traces) = (0, 0);

        let report = render(&causes, None, &[], &profiles_url());
        assert!(
            report.starts_with("Service:  all\n") && report.contains("\n1. database orders\n"),
            "{report}"
        );
        assert!(!report.contains("traces"), "{report}");
    }

    #[test]
    fn commands_pass_the_query_as_one_unchanged_word() {
        for query in [r#"{ name = "it's $HOME `a` \"b\" \\ !c; é" }"#, "'", "a*", ""] {
            let command =
                format_command(QueryLanguage::Traceql, query, Period { start_ms: 0, end_ms: 1 }, &[]);
            let words = shlex::split(&command).unwrap();
            assert_eq!(words[8..], [query], "{command}");
        }
        assert_eq!(shell_quote("$a'b"), r"'$a'\''b'");
    }

    #[test]
    fn escapes_control_characters() {
        let name = "a\u{1b}[2J\r\nb\u{9b}";
        let cause = cause(name, &evidence("", "logql", name));
        let impact = impact(name, "", &[endpoint(name, name)]);
        let report = render(&causes("found", &[cause]), Some(&impact), &[], &profiles_url());
        assert_eq!(report.matches(r"a\u001b[2J\u000d\u000ab\u009b").count(), 7, "{report}");
    }
}
