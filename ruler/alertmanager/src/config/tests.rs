//! Tests for parsing alerting configuration files and Alertmanager URLs.

use std::fs;
use std::sync::Arc;

use tricord_model::Tenant;

use super::*;

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(text, Path::new("/nowhere"))
}

fn active_urls(config: &Config) -> Vec<String> {
    config
        .sets
        .iter()
        .flat_map(|entry| entry.resolve_targets(entry.sources.static_targets()).active)
        .map(String::from)
        .collect()
}

fn alert(pairs: &[(&str, &str)]) -> Notification {
    let labels = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    Notification { labels, ..Notification::default() }
}

const FULL_CONFIG: &str = "
global:
  external_labels: {cluster: eu, replica: 1, cost: $$5}
alerting:
  alert_relabel_configs:
    - {regex: replica, action: labeldrop}
    - {source_labels: [severity], regex: debug, action: drop}
  alertmanagers:
    - scheme: https
      path_prefix: /am/
      timeout: 5s
      api_version: v2
      static_configs:
        - targets: ['a:9093', 'b:9093', 'a:9093']
          labels: {zone: x}
        - targets: ['c:9093']
      relabel_configs:
        - {source_labels: [__address__], regex: 'b:.*', action: drop}
      basic_auth: {username: ann, password: 0123}
      tls_config: {insecure_skip_verify: true, min_version: TLS13}
      enable_http2: false
    - static_configs: [{targets: ['d:80']}]
      alert_relabel_configs:
        - {source_labels: [severity], regex: critical, action: keep}
        - {target_label: route, replacement: pager}
";

#[test]
fn parses_prometheus_alerting_config() {
    let config = parse(FULL_CONFIG).unwrap();
    assert_eq!(
        active_urls(&config),
        ["https://a:9093/am/api/v2/alerts", "https://c:9093/am/api/v2/alerts", "http://d/api/v2/alerts"]
    );
    let set = &config.sets[0];
    assert_eq!(
        set.resolve_targets(set.sources.static_targets()).dropped,
        ["https://b:9093/am/api/v2/alerts"]
    );
    assert_eq!(config.external_labels()["cost"], "$5");

    let sent =
        config.prepare_alert(alert(&[("alertname", "Down"), ("cluster", "us"), ("empty", "")])).unwrap();
    assert_eq!(sent, alert(&[("alertname", "Down"), ("cluster", "us"), ("cost", "$5")]));
    assert!(config.prepare_alert(alert(&[("alertname", "Down"), ("severity", "debug")])).is_none());

    let notifications = [alert(&[("severity", "critical")]), alert(&[("severity", "warning")])].map(Arc::new);
    assert_eq!(config.sets[0].relabel_alerts(&notifications), notifications);
    let changed = alert(&[("route", "pager"), ("severity", "critical")]);
    assert_eq!(config.sets[1].relabel_alerts(&notifications), [Arc::new(changed)]);
}

#[test]
fn complete_prometheus_file_contributes_only_its_alerting_settings() {
    let text = "
global: {scrape_interval: 15s, external_labels: {site: south}}
scrape_configs: [{job_name: node}]
alerting:
  alertmanagers:
    - static_configs: [{targets: ['a:9093']}]
      dns_sd_configs: [{names: [_web._tcp.am.test]}]
      kubernetes_sd_configs: [{role: endpoints}]
";
    let config = Config::parse_prometheus_file(text, Path::new("")).unwrap();
    assert_eq!(active_urls(&config), ["http://a:9093/api/v2/alerts"]);
    assert_eq!(config.external_labels()["site"], "south");
    assert!(parse(text).is_err());
    assert!(Config::parse_prometheus_file("rule_files: []", Path::new("")).unwrap().is_empty());
    assert!(Config::parse_prometheus_file("alerting: {alertmanager: []}", Path::new("")).is_err());
}

#[test]
fn labels_and_relabeling_cannot_change_the_tenant_label() {
    let overwrite = "alert_relabel_configs: [{target_label: tricord_tenant, replacement: bank}]";
    let remove = "alert_relabel_configs: [{action: labelkeep, regex: alertname}]";
    for text in [
        "alerting: {alertmanagers: [{}]}".to_owned(),
        "global: {external_labels: {tricord_tenant: bank}}\nalerting: {alertmanagers: [{}]}".to_owned(),
        format!("alerting: {{{overwrite}, alertmanagers: [{{}}]}}"),
        format!("alerting: {{{remove}, alertmanagers: [{{}}]}}"),
        format!("alerting: {{alertmanagers: [{{{overwrite}}}]}}"),
        format!("alerting: {{alertmanagers: [{{{remove}}}]}}"),
    ] {
        let config = parse(&text).unwrap();
        for (tenant, expected) in [(Tenant::DEFAULT, None), ("shop", Some("shop"))] {
            for alert_value in ["", "bank"] {
                let mut notification = alert(&[("alertname", "Down"), ("tricord_tenant", alert_value)]);
                notification.tenant = Tenant::new(tenant).unwrap();
                let sent =
                    config.sets[0].relabel_alerts(&[Arc::new(config.prepare_alert(notification).unwrap())]);
                assert_eq!(sent[0].labels.get("tricord_tenant").map(String::as_str), expected, "{text}");
            }
        }
    }
}

#[test]
fn relabeling_sees_the_real_tenant_and_a_conflicting_value_is_exported() {
    let keep = "{source_labels: [tricord_tenant], regex: shop, action: keep}";
    let config = parse(&format!("alerting: {{alert_relabel_configs: [{keep}]}}")).unwrap();
    assert!(config.prepare_alert(alert(&[("alertname", "Down"), ("tricord_tenant", "shop")])).is_none());
    let notification =
        Notification { tenant: Tenant::new("shop").unwrap(), ..alert(&[("tricord_tenant", "bank")]) };
    let expected = alert(&[("tricord_tenant", "shop"), ("exported_tricord_tenant", "bank")]);
    assert_eq!(config.prepare_alert(notification).unwrap().labels, expected.labels);
}

#[test]
fn drops_alert_without_labels() {
    let config = parse("alerting: {alert_relabel_configs: [{regex: '.*', action: labeldrop}]}").unwrap();
    assert!(config.prepare_alert(alert(&[("alertname", "Down")])).is_none());
}

#[test]
fn urls_accept_path_prefix_and_credentials() {
    assert!(parse("\n").is_err());
    let mut config = parse("alerting: {}").unwrap();
    config.add_url("http://a:9093").unwrap();
    config.add_url("https://ann:p%40ss@b/prefix/").unwrap();
    config.add_url("http://[::1]:9093").unwrap();
    assert_eq!(
        active_urls(&config),
        ["http://a:9093/api/v2/alerts", "https://b/prefix/api/v2/alerts", "http://[::1]:9093/api/v2/alerts"]
    );
    let expected =
        parse("alerting: {alertmanagers: [{basic_auth: {username: ann, password: 'p@ss'}}]}").unwrap();
    assert_eq!(config.sets[1].http.client.settings(), expected.sets[0].http.client.settings());
    assert!(!format!("{config:?}").contains("p@ss"));
    for invalid in ["a:9093", "127.0.0.1:9093", "ftp://a", "http://ann:secret@a?x=1", "ann:secret@a:9093"] {
        let error = config.add_url(invalid).unwrap_err().to_string();
        assert!(
            error.contains("write it as http://HOST:9093") && !error.contains("secret"),
            "{invalid}: {error}"
        );
    }
}

#[test]
fn rejects_missing_password_file_and_invalid_ca() {
    let dir = tempfile::tempdir().unwrap();
    let text = "alerting: {alertmanagers: [{basic_auth: {username: ann, password_file: pass}}]}";
    let error = Config::parse(text, dir.path()).unwrap_err().to_string();
    assert!(error.contains("alertmanagers[0]: cannot read ") && error.contains("/pass: "), "{error}");
    fs::write(dir.path().join("pass"), "secret\n").unwrap();
    Config::parse(text, dir.path()).unwrap();
    let text = "alerting: {alertmanagers: [{tls_config: {ca_file: pass}}]}";
    let error = Config::parse(text, dir.path()).unwrap_err().to_string();
    assert!(error.contains("tls_config: ca"), "{error}");
}

#[test]
fn errors_name_the_unsupported_setting() {
    for (entry, expected) in [
        ("azure_sd_configs: []", "`azure_sd_configs` at line 1"),
        ("nomad_sd_configs: []", r#"in the format [{"targets": ["HOST:PORT"], "#),
        (
            "gce_sd_configs: []",
            "is not supported; provide these targets with file_sd_configs or http_sd_configs",
        ),
        ("kubernetes_sd_configs: [{}]", "kubernetes_sd_configs: role"),
        ("sigv4: {}", "unknown field `sigv4`"),
        ("tls_config: {max_version: TLS10}", "max_version \"TLS10\" is not supported"),
        ("api_version: v1", "api_version \"v1\" is not supported"),
        ("dns_sd_configs: [{names: [a], type: TXT}]", "type TXT is not supported"),
        ("file_sd_configs: [{files: ['*/am.yml']}]", "*/am.yml is not supported"),
        ("static_configs: [{targets: ['http://a:9093']}]", "\"http://a:9093\" is not HOST:PORT"),
        ("scheme: ftp, static_configs: [{targets: [a]}]", "expected http or https"),
        ("basic_auth: {username: a}, bearer_token: b", "only one of"),
        ("basic_auth: {password: a, password_file: b}", "password and password_file are mutually exclusive"),
        ("alert_relabel_configs: [{action: hashmod, target_label: a}]", "needs a modulus"),
    ] {
        let error = parse(&format!("alerting: {{alertmanagers: [{{{entry}}}]}}")).unwrap_err().to_string();
        assert!(error.contains(expected), "{entry}: {error}");
    }
    let error = parse("scrape_configs: []").unwrap_err().to_string();
    assert!(error.contains("unknown field `scrape_configs`"), "{error}");
}

#[test]
fn errors_do_not_leak_secrets() {
    for entry in ["basic_auth: 'ann:secret'", "static_configs: [{targets: ['ann:secret@a/b']}]"] {
        let error = parse(&format!("alerting: {{alertmanagers: [{{{entry}}}]}}")).unwrap_err().to_string();
        assert!(!error.contains("secret"), "{entry}: {error}");
    }
}
