//! Targets for configuration files and the backup manifest.

use std::collections::BTreeMap;
use std::fs;

use tricord::config::{
    self, AccessFile, Content, LogRulesFile, RulesFile, Sources, TraceRulesFile, WebConfigFile,
};
use tricord_backup::read_under_checksum;

use crate::target::{Target, scratch, texts};

pub(crate) const TARGETS: &[Target] = &[
    Target::new("settings", || texts(&[SETTINGS]), settings).with_cost(3),
    Target::new("web-config", || texts(&[WEB, WEB_WITHOUT_TLS]), |input| rules(input, WebConfigFile::load)),
    Target::new("access", || texts(&[ACCESS]), |input| rules(input, AccessFile::load)),
    Target::new("log-rules", || texts(&[LOG_RULES]), |input| rules(input, LogRulesFile::load)),
    Target::new("trace-rules", || texts(&[TRACE_RULES]), |input| rules(input, TraceRulesFile::load)),
    Target::new(
        "backup-manifest",
        || texts(&[MANIFEST]),
        |input| {
            let _ = read_under_checksum(input);
        },
    ),
];

const SETTINGS: &str = "\
http_listen: 127.0.0.1:7300
retention: 30d
retention_classes: {short: 3d, long: 400d}
retention_logs: [{selector: '{app=\"shop\"}', period: 7d}]
memory_limit: 4GiB
metadata: [a:1, b:2]
own_telemetry: false
ingester:
  max_body_bytes: 64MiB
  request_timeout: 30s
querier:
  snapshot_bytes_per_s: 64MiB
";

const WEB: &str = "\
tls_server_config:
  cert: &text a
  key: *text
  client_auth_type: VerifyClientCertIfGiven
  client_allowed_sans: [a, b]
  min_version: TLS12
  cipher_suites: [TLS_AES_128_GCM_SHA256]
";

const WEB_WITHOUT_TLS: &str = "\
http_server_config:
  http2: true
  headers: {Strict-Transport-Security: max-age=1, X-Frame-Options: deny}
basic_auth_users:
  ann: $2b$04$J3x4u.LTFnDuvPQ8dLNhS.DB5ktliRcfoovAeupe0T5dKhIr2PzTW
rate_limit: {interval: 1s, burst: 10}
";

const ACCESS: &str = "\
users:
  ann: {tenants: ['*'], rights: [read, write, admin]}
tokens:
  collector:
    sha256: [9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08]
    tenants: [shop]
    rights: [write]
";

const LOG_RULES: &str = "\
rules:
  - { name: noise, match: '{service_name=~\".+\"} |= \"noise\"', action: drop }
  - { name: some, tenants: [a], match: '{a=\"b\"}', action: { keep: 0.1 } }
  - { name: secrets, action: { mask: { find: 'password=(\\S+)', in: [line, user], replace: '$1' } } }
  - { name: labels, action: { set_labels: { a: b } } }
  - { name: pods, action: { labels_to_metadata: [pod] } }
";

const TRACE_RULES: &str = "\
dry_run: true
rules:
  - { name: errors, match: '{ status = error }', keep: 1 }
  - { name: rest, tenants: [a, b], keep: 0.05 }
";

const MANIFEST: &str = r#"{"created":"2023-11-14T22:13:20Z","build":"0.1.0","cluster_id":"c","shards":2,"replicas":1,"min_insync":1,
"missing":[1],"copies":[{"shard":0,"seq":7,"epoch":1,"node":1,"store_format":4,"window_ms":1800000,"retention_classes":["long"],
"files":[{"name":"shard-0-0.part","bytes":5,"xxh3_128":"00000000000000000000000000000000"}]}]}"#;

fn settings(input: &[u8]) {
    let path = scratch().join("settings.yaml");
    fs::write(&path, input).unwrap();
    let read = config::load(&Sources { file: Some(&path), environment: &|_| None, flags: BTreeMap::new() });
    if let Ok(settings) = read {
        // The printed settings must load as a settings file.
        let printed = settings.to_yaml().unwrap();
        fs::write(&path, &printed).unwrap();
        let again =
            config::load(&Sources { file: Some(&path), environment: &|_| None, flags: BTreeMap::new() });
        assert_eq!(again.expect("what is printed can be read").to_yaml().unwrap(), printed);
    }
}

fn rules<C: Content>(input: &[u8], load: fn(&std::path::Path) -> anyhow::Result<RulesFile<C>>) {
    let path = scratch().join("rules.yaml");
    fs::write(&path, input).unwrap();
    let _ = load(&path);
}
