//! Tests of the on-call file.

use std::path::Path;

use tricord_model::time_units::HOUR_MS;

use super::*;
use crate::config::TenantConfig;

const ALERTMANAGER_FILE: &str = "
route: {receiver: pager}
receivers:
  - name: pager
  - {name: chat, webhook_configs: [{url: 'http://127.0.0.1:1/chat'}]}
";

const ON_CALL_FILE: &str = "
link_secret: 0123456789abcdef
people:
  first-responder: {receivers: [chat]}
schedules:
  days:
    start: 1970-01-01
    rotation: 1w
    people: [first-responder]
    hours: [{times: [{start_time: '08:00', end_time: '18:00'}]}]
  evenings: {start: 1970-01-01, rotation: 1d, people: [first-responder], hours: [{times: [{start_time: '17:00', end_time: '22:00'}]}]}
hooks:
  restart: {url: 'http://127.0.0.1:1/restart'}
escalation_chains:
  default:
    receivers: [pager]
    steps:
      - {hook: restart, wait: 0s}
      - {schedules: [days, evenings]}
    repeat: 1
    fallback_receiver: chat
";

fn parse_in(dir: &Path, text: &str) -> Result<OnCallConfig, String> {
    let source = |text: &str| ConfigSource { text: text.to_owned(), dir: dir.to_owned() };
    let tenant = TenantConfig::parse(&source(ALERTMANAGER_FILE), &[], None).unwrap();
    OnCallConfig::parse(&source(text), &tenant.alertmanager.receivers)
}

/// Parses [`ON_CALL_FILE`] with the first `from` replaced by `to`.
fn parse_with(from: &str, to: &str) -> Result<OnCallConfig, String> {
    assert!(ON_CALL_FILE.contains(from), "{from}");
    parse_in(Path::new(""), &ON_CALL_FILE.replacen(from, to, 1))
}

#[test]
fn applies_defaults() {
    let config = parse_with("", "").unwrap();
    let (chain, hook) = (&config.chains["default"], &config.hooks["restart"]);
    assert_eq!(chain.steps.iter().map(|step| step.wait_ms).collect::<Vec<_>>(), [0, 300_000]);
    assert_eq!((chain.acknowledgement_timeout_ms, chain.webhook_timeout_ms), (4 * HOUR_MS, 25 * HOUR_MS));
    assert_eq!((hook.cooldown_ms, hook.snapshot_range_ms), (HOUR_MS / 2, HOUR_MS / 2));
    assert_eq!(hook.timeout.as_secs(), 300);
    assert_eq!((hook.max_runs, hook.max_runs_period_ms, hook.dry_run), (3, 24 * HOUR_MS, false));
    assert_eq!(config.schedules["days"].time_zone(), "UTC");
    assert_eq!(
        (config.chain_for_receiver("pager"), config.chain_for_receiver("chat")),
        (Some("default"), None)
    );
}

#[test]
fn rejects_an_empty_file_unless_it_is_explicit() {
    for text in ["", "\n", "# comment\n", "---\n"] {
        assert!(parse_in(Path::new(""), text).err().unwrap().contains("the file is empty"), "{text:?}");
    }
    assert!(parse_in(Path::new(""), "{}").unwrap().chains.is_empty());
}

#[test]
fn ranks_severities() {
    let ranks = |config: OnCallConfig| {
        ["info", "critical", "page"].map(|severity| {
            config.severity_rank(&LabelSet::from([("severity".to_owned(), severity.to_owned())]))
        })
    };
    assert_eq!(ranks(OnCallConfig::default()), [1, 3, 0]);
    assert_eq!(ranks(parse_with("people:", "severities: [critical, page]\npeople:").unwrap()), [0, 1, 2]);
    assert_eq!(OnCallConfig::default().severity_rank(&LabelSet::new()), 0);
}

#[test]
fn reads_the_link_secret_relative_to_the_file() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("key"), "fedcba9876543210\n").unwrap();
    let config = parse_in(dir.path(), "link_secret_file: key").unwrap();
    assert_eq!(config.link_secret.unwrap().0, "fedcba9876543210");
    let error = parse_in(dir.path(), "link_secret_file: missing").err().unwrap();
    assert!(error.contains("cannot read link_secret_file"), "{error}");
}

#[test]
fn a_chain_has_gaps_when_no_step_reaches_anyone() {
    let gap_hours = |config: &OnCallConfig, overrides: &[&ScheduleOverride]| -> Vec<(i64, i64)> {
        let gaps = config.chain_gaps(&config.chains["default"], overrides, 0..24 * HOUR_MS);
        gaps.iter().map(|gap| (gap.start / HOUR_MS, gap.end / HOUR_MS)).collect()
    };
    let night = |person: &str| ScheduleOverride {
        id: "1".to_owned(),
        schedule: "days".to_owned(),
        person: person.to_owned(),
        replaces: None,
        start_ms: 0,
        end_ms: 6 * HOUR_MS,
        created_ms: 0,
        created_by: String::new(),
        comment: String::new(),
    };
    let config = parse_with("", "").unwrap();
    assert_eq!(gap_hours(&config, &[]), [(0, 8), (22, 24)]);
    assert_eq!(gap_hours(&config, &[&night("first-responder")]), [(6, 8), (22, 24)]);
    assert_eq!(gap_hours(&config, &[&night("removed")]), [(0, 8), (22, 24)]);
    assert_eq!(gap_hours(&parse_with("hook: restart", "people: [first-responder]").unwrap(), &[]), []);
    assert_eq!(gap_hours(&parse_with("schedules: [days, evenings]", "hook: restart").unwrap(), &[]), []);
}

#[test]
fn rejects_unknown_names_and_exceeded_limits() {
    let many_steps = "- {hook: restart}\n      ".repeat(19) + "- {hook";
    let long_name = format!("{}:", "x".repeat(65));
    let second_chain =
        "chains:\n  a: {receivers: [pager], steps: [{hook: restart}], fallback_receiver: chat}";
    for (from, to, expected) in [
        (
            "[days, evenings]",
            "[nights]",
            "escalation_chains.default.steps.1.schedules: unknown schedule \"nights\"; \
             expected one of days, evenings at line 19 column 10",
        ),
        ("people: [first-responder]", "people: [nobody]", "schedules.days.people: unknown person \"nobody\""),
        ("hook: restart", "people: [nobody]", "steps.0.people: unknown person"),
        ("hook: restart", "hook: reboot", "unknown hook \"reboot\"; expected one of restart"),
        ("hook: restart", "receivers: [pager]", "receiver \"pager\" has no integration"),
        ("[chat]", "[mail]", "people.first-responder.receivers: unknown receiver \"mail\""),
        ("[chat]", "[chat, pager]", "receiver \"pager\" has no integration"),
        ("[chat]", "[]", "the list is empty"),
        ("[pager]", "[mail]", "default.receivers: unknown receiver"),
        ("fallback_receiver: chat", "fallback_receiver: pager", "has no integration"),
        ("fallback_receiver: chat", "", "missing field `fallback_receiver`"),
        ("chains:", second_chain, "already listed in chain \"a\""),
        ("hook: restart, ", "", "the step does nothing"),
        ("hook: restart", "hook: restart, receivers: [chat]", "cannot both call a hook and notify"),
        ("- {hook", &many_steps, "too many entries: 21; the limit is 20"),
        ("repeat: 1", "repeat: 21", "use a value from 0 to 20"),
        ("evenings]}", "evenings], wait: 0s}", "all rounds would run at once"),
        ("repeat: 1", "acknowledgement_timeout: 0s", "use a value from 1s to 30d"),
        ("wait: 0s", "wait: 1y", "365d is out of range"),
        ("/restart'", "/restart', max_runs: 0", "max_runs: 0 is out of range"),
        ("/restart'", "/restart', snapshot_range: 0s, require_snapshot: true", "needs a snapshot_range"),
        ("rotation: 1w", "rotation: 90m", "schedules.days: invalid rotation 90m"),
        ("default:", "a/b:", "invalid name"),
        ("default:", "'..':", "invalid name"),
        ("default:", &long_name, "invalid name"),
        ("people:", "severities: [low, low]\npeople:", "\"low\" is listed twice"),
        ("people:", "link_secret_file: key\npeople:", "mutually exclusive"),
    ] {
        let error = parse_with(from, to).err().unwrap_or_default();
        assert!(error.contains(expected), "{to}: {error}");
    }
}

#[test]
fn errors_do_not_quote_secrets() {
    for (from, to) in [
        ("0123456789abcdef", "hunter2"),
        ("{url: 'http://127.0.0.1:1/restart'}", "hunter2"),
        ("http://127.0.0.1:1/restart", "ftp://example.com/hunter2"),
        ("url: 'http://127.0.0.1:1/restart'", "url:https://example.com/hunter2"),
        ("/restart'", "/restart', http_config: {bearer_token:hunter2}"),
        ("/restart'", "/restart', http_config: {basic_auth: hunter2}"),
        ("restart: {", "'https://example.com/hunter2': {"),
        ("hook: restart", "hook: 'https://example.com/hunter2'"),
        ("[chat]", "['https://example.com/hunter2']"),
    ] {
        let error = parse_with(from, to).err().unwrap();
        assert!(!error.contains("hunter2"), "{error}");
    }
}
