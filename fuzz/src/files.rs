//! Targets for configuration files and the backup manifest.

use std::collections::BTreeMap;
use std::fs;

use tricord::config::{
    self, AccessFile, FileContent, LogRulesFile, SettingsSources, TraceRulesFile, WatchedFile, WebConfigFile,
};
use tricord_backup::decode_manifest_body;

use crate::target::{FuzzTarget, scratch_dir, text_seeds};

pub(crate) const TARGETS: &[FuzzTarget] = &[
    FuzzTarget::new("settings", || text_seeds(&[SETTINGS]), fuzz_settings).with_cost(3),
    FuzzTarget::new(
        "web-config",
        || text_seeds(&[WEB_CONFIG, WEB_CONFIG_WITHOUT_TLS]),
        |input| fuzz_file(input, WebConfigFile::load),
    ),
    FuzzTarget::new("access", || text_seeds(&[ACCESS]), |input| fuzz_file(input, AccessFile::load)),
    FuzzTarget::new("log-rules", || text_seeds(&[LOG_RULES]), |input| fuzz_file(input, LogRulesFile::load)),
    FuzzTarget::new(
        "trace-rules",
        || text_seeds(&[TRACE_RULES]),
        |input| fuzz_file(input, TraceRulesFile::load),
    ),
    FuzzTarget::new(
        "backup-manifest",
        || text_seeds(&[MANIFEST]),
        |input| {
            let _ = decode_manifest_body(input);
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

const WEB_CONFIG: &str = "\
tls_server_config:
  cert: &text a
  key: *text
  client_auth_type: VerifyClientCertIfGiven
  client_allowed_sans: [a, b]
  min_version: TLS12
  cipher_suites: [TLS_AES_128_GCM_SHA256]
";

const WEB_CONFIG_WITHOUT_TLS: &str = "\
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

fn fuzz_settings(input: &[u8]) {
    let path = scratch_dir().join("settings.yaml");
    fs::write(&path, input).unwrap();
    let loaded =
        config::load(&SettingsSources { file: Some(&path), environment: &|_| None, flags: BTreeMap::new() });
    if let Ok(settings) = loaded {
        // The printed settings must load as a settings file.
        let printed = settings.to_yaml().unwrap();
        fs::write(&path, &printed).unwrap();
        let reloaded = config::load(&SettingsSources {
            file: Some(&path),
            environment: &|_| None,
            flags: BTreeMap::new(),
        });
        assert_eq!(reloaded.expect("cannot load the printed settings").to_yaml().unwrap(), printed);
    }
}

fn fuzz_file<C: FileContent>(input: &[u8], load: fn(&std::path::Path) -> anyhow::Result<WatchedFile<C>>) {
    let path = scratch_dir().join("rules.yaml");
    fs::write(&path, input).unwrap();
    let _ = load(&path);
}
