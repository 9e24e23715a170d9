//! Tests of the Alertmanager file.

use tricord_alert_routing::{Fingerprint, Inhibitor, LabelSet};

use super::*;

/// Every secret contains `hunter2`.
const FILE: &str = "\
# The previous password was hunter2.
global:
  resolve_timeout: 90s
  smtp_smarthost: 127.0.0.1:1
  smtp_from: alerts@example.com
  smtp_auth_username: alerts
  smtp_auth_password: &password hunter2
templates: [mail/*.tmpl, /etc/chat.tmpl]
route:
  receiver: mail
  group_by: [alertname]
  routes:
    - &errors
      match: {code: 500, canary: true, version: 1.10, team: }
      receiver: chat
      continue: yes
      mute_time_intervals: [weekend]
    - <<: *errors
      receiver: 'null'
      group_wait:
      mute_time_intervals:
      active_time_intervals: [office]
    - match_re: {service: shop|cart}
      matchers: ['{env != dev, }']
      group_by: ['...']
      routes:
inhibit_rules:
  - name: outage
    source_match: {severity: critical}
    target_match_re: {severity: warning|info}
    equal: [service]
mute_time_intervals:
  - {name: weekend, time_intervals: [{weekdays: [saturday, sunday]}]}
time_intervals:
  - name: office
    time_intervals:
      - times:
          - start_time: 09:00
            end_time: 17:00
        years: [1970]
        location: Europe/Berlin
receivers:
  - name: 'null'
  - name: mail
    email_configs: [{to: team@example.com, send_resolved: on}]
  - name: chat
    webhook_configs:
      - url: http://127.0.0.1:1/hook?token=hunter2
        http_config: {basic_auth: {username: alerts, password: *password}}
tracing: {endpoint: '127.0.0.1:1', headers: {token: hunter2}}
";

fn source(text: &str) -> ConfigSource {
    ConfigSource { text: text.to_owned(), dir: PathBuf::from("/config") }
}

fn parse(text: &str) -> Result<AlertmanagerConfig, String> {
    AlertmanagerConfig::parse(&source(text), &[], ConfigOrigin::File)
}

fn labels(pairs: &[(&str, &str)]) -> LabelSet {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Checks that `config` routes, mutes and inhibits as [`FILE`] specifies.
#[track_caller]
fn check_behavior(config: &AlertmanagerConfig) {
    let describe = |alert: LabelSet| -> Vec<String> {
        let describe_route = |route: &Arc<RouteOptions>| {
            // Saturday, 1970-01-03, at 09:30 in Berlin.
            let muted_by = config.time_intervals.muted_by(route, (2 * 24 * 60 + 8 * 60 + 30) * 60_000);
            format!("{} {} {muted_by:?}", route.receiver, route.group_key(&route.group_labels(&alert)))
        };
        config.routes.matching(&alert).into_iter().map(describe_route).collect()
    };
    assert_eq!(
        describe(labels(&[("code", "500"), ("canary", "true"), ("version", "1.10")])),
        [
            r#"chat {}/{canary="true",code="500",team="",version="1.10"}:{} ["weekend"]"#,
            r#"null {}/{canary="true",code="500",team="",version="1.10"}:{} []"#,
        ]
    );
    assert_eq!(
        describe(labels(&[("service", "cart")])),
        [r#"mail {}/{env!="dev",service=~"^(?:shop|cart)$"}:{service="cart"} []"#]
    );
    let outage = labels(&[("service", "cart"), ("severity", "critical")]);
    let inhibitor = Inhibitor::new(&config.inhibit_rules, [(Fingerprint(1), &outage)].into_iter());
    let inhibited_by =
        |service| inhibitor.inhibited_by(&labels(&[("service", service), ("severity", "info")]));
    assert_eq!((inhibited_by("cart"), inhibited_by("shop")), (Some(Fingerprint(1)), None));
    assert_eq!(config.resolve_timeout_ms, 90_000);
}

/// Checks the error for [`FILE`] with the first `from` replaced by `to`.
#[track_caller]
fn check_error(from: &str, to: &str, expected: &[&str]) {
    assert!(FILE.contains(from), "{from}");
    let error = parse(&FILE.replacen(from, to, 1)).err().expect("the file is accepted");
    assert!(expected.iter().all(|part| error.contains(part)) && !error.contains("hunter2"), "{error}");
}

#[test]
fn reads_anchors_nulls_and_unquoted_values() {
    check_behavior(&parse(FILE).unwrap());
    check_behavior(&parse(&FILE.replace("name: 'null'", "name: null")).unwrap());
}

#[test]
fn reads_files_saved_on_windows() {
    check_behavior(&parse(&format!("\u{feff}{}", FILE.replace('\n', "\r\n"))).unwrap());
}

#[test]
fn redacted_text_routes_alike_and_has_no_secrets() {
    let text = parse(FILE).unwrap().redacted_text;
    assert!(!text.contains("hunter2") && !text.contains("_configs"), "{text}");
    check_behavior(&parse(&text).unwrap());
}

#[test]
fn template_patterns_are_relative_to_the_file() {
    let expected = ["/config/mail/*.tmpl", "/etc/chat.tmpl"].map(PathBuf::from);
    assert_eq!(template_patterns(&source(FILE)).unwrap(), expected);
    assert!(template_patterns(&source("templates:\n")).unwrap().is_empty());
}

#[test]
fn errors_name_the_problem_and_its_line() {
    assert_eq!(parse("").err().unwrap(), "invalid Alertmanager file: missing field `route`");
    check_error("receiver: chat", "receiver: sms", &["undefined receiver \"sms\"", "line 14 "]);
    check_error("[office]", "[night]", &["undefined time interval \"night\"", "line 18 "]);
    check_error("name: office", "name: weekend", &["duplicate time interval \"weekend\"", "line 35 "]);
    check_error("name: chat", "name: mail", &["duplicate receiver \"mail\"", "line 46 "]);
    check_error("env != dev", "env", &["invalid matcher `env`", "line 24 "]);
    check_error("group_wait:", "group_delay:", &["unknown field `group_delay`", "line 20 "]);
    check_error("inhibit_rules:", "inhibitions:", &["unknown field `inhibitions`", "line 27 "]);
    check_error("group_by: [alertname]", "receiver: chat", &["duplicate key receiver", "line 11 "]);
    check_error("email_configs", "sns_configs", &["sns_configs", "not supported"]);
}

#[test]
fn errors_do_not_quote_misplaced_secrets() {
    check_error("[{to: team@example.com, send_resolved: on}]", "[hunter2]", &["invalid type", "line 45 "]);
    check_error("{username: alerts, password: *password}", "*password", &["basic_auth"]);
    check_error("password: *password", "password:hunter2", &["unknown field"]);
    check_error("url: http://", "url: ftp://", &["url"]);
    check_error("receiver: chat", "receiver: http://127.0.0.1:1/hunter2", &["undefined receiver"]);
}

#[test]
fn all_problems_are_reported_in_one_error() {
    let text = "\
event_recorder: {}
route:
  receiver: nobody
  routes:
    - group_interval: 0s
      routes:
        - {receiver: nobody-else}
    - {match: {team: shop}}
receivers:
  - name: team
    sns_configs: [{topic_arn: hunter2}]
    webhook_configs:
      - {url: 'ftp://hunter2', payload: {}}
    discord_configs:
      - webhook_url_file: url
        titel: a
        title: '{{'
        message: '{{'
";
    let expected = [
        ("event_recorder is not supported: remove it", 1),
        ("sns_configs is not supported; use webhook_configs", 11),
        ("url must be an http or https URL", 13),
        ("payload is not supported: remove it", 13),
        ("unknown field `titel`", 16),
        ("receiver \"team\": title: ", 17),
        ("receiver \"team\": message: ", 18),
        ("undefined receiver \"nobody\"", 2),
        ("group_interval must be greater than 0", 5),
        ("undefined receiver \"nobody-else\"", 7),
    ];

    let error = parse(text).err().unwrap();

    let lines: Vec<&str> = error.lines().skip(1).collect();
    assert!(lines.len() == expected.len() && !error.contains("hunter2"), "{error}");
    for (line, (message, number)) in lines.iter().zip(expected) {
        assert!(line.contains(message) && line.contains(&format!(" at line {number} ")), "{error}");
    }
}
