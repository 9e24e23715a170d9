use tricord_ingest_types::OtlpSignal;

use super::*;

fn parse(text: &str) -> Result<KafkaConfig, ConfigError> {
    let read_file = |path: &Path| match path.to_str() {
        Some("password") => Ok(" secret\r\n".to_owned()),
        Some("text") => Ok("not a certificate".to_owned()),
        _ => Err(format!("cannot read {}", path.display())),
    };
    let config = KafkaConfig::parse(text, &read_file)?;
    config.validate()?;
    Ok(config)
}

#[test]
fn empty_file_selects_the_collector_topics() {
    let config = parse("# No settings.\n").unwrap();
    let names: Vec<&str> = config.topics.iter().map(|topic| topic.name.as_str()).collect();

    assert_eq!(names, ["otlp_metrics", "otlp_logs", "otlp_spans"]);
    assert_eq!(config.client_config().get("group.id"), Some("tricord"));
}

#[test]
fn signal_follows_from_a_default_topic_or_a_log_encoding() {
    let config = parse("topics: [{name: otlp_spans, tenant: shop}, {name: app, encoding: raw}]").unwrap();

    assert_eq!(config.topics[0].format, MessageFormat::OtlpProtobuf(OtlpSignal::Traces));
    assert_eq!(config.topics[0].tenant.as_str(), "shop");
    assert_eq!(config.topics[1].format, MessageFormat::RawLogs);
}

#[test]
fn sections_become_properties() {
    let text = "group: eu\ntls:\nsasl: {mechanism: scram-sha-512, username: me, password_file: password}\n\
                properties: {session.timeout.ms: 30000}";
    let config = parse(text).unwrap().client_config();

    assert_eq!(config.get("group.id"), Some("eu"));
    assert_eq!(config.get("security.protocol"), Some("sasl_ssl"));
    assert_eq!(config.get("sasl.mechanisms"), Some("SCRAM-SHA-512"));
    assert_eq!(config.get("sasl.password"), Some(" secret"));
    assert_eq!(config.get("session.timeout.ms"), Some("30000"));
}

#[test]
fn invalid_files_are_explained() {
    let cases = [
        ("commit_interval: 1m", "must not exceed 2s"),
        ("topics: []", "topics is empty"),
        ("topics: [{name: a}]", "topic \"a\": set signal"),
        ("topics: [{name: '^a.*', signal: logs}]", "patterns are not supported"),
        ("topics: [{name: otlp_logs}, {name: otlp_logs}]", "listed twice"),
        ("topics: [{name: a, signal: traces, encoding: json}]", "only for logs"),
        ("topics: [{name: a, encoding: avro}]", "otlp_proto"),
        ("topics: [{name: otlp_logs, tenant: tricord}]", "reserved"),
        ("topics: [{name: otlp_logs, labels: {a: b}}]", "labels requires"),
        ("topics: [{name: a, encoding: text, labels: {a.b: c}}]", "invalid label name"),
        ("topics: [{name: a, encoding: text, fields: {}}]", "fields requires"),
        ("tls: {cert_file: text}", "must be set together"),
        ("tls: {ca_file: missing}", "tls: cannot read missing"),
        ("tls: {ca_file: text}", "ssl.ca.pem"),
        ("sasl: {mechanism: GSSAPI, username: a, password: b}", "unsupported mechanism"),
        ("sasl: {mechanism: PLAIN, username: a}", "either password or password_file"),
        ("properties: {enable.auto.commit: true}", "cannot be set"),
        ("properties: {ssl.key.pasword: secret}", "ssl.key.pasword"),
    ];

    for (text, expected) in cases {
        let error = parse(text).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(error.contains(expected) && !error.contains("secret"), "{text}: {error}");
    }
}

#[test]
fn consumer_protocol_omits_the_classic_defaults() {
    let config = parse("properties: {group.protocol: consumer}").unwrap();

    assert_eq!(config.client_config().get("session.timeout.ms"), None);
}

#[test]
fn fetch_size_follows_the_memory_limit() {
    for (text, max_bytes, expected) in [
        ("{}", 1032 * 200_000, "200000"),
        ("{}", 1 << 20, "65536"),
        ("{}", 1 << 40, "4194304"),
        ("properties: {fetch.max.bytes: 100000}", 1 << 40, "100000"),
    ] {
        let mut config = parse(text).unwrap();
        config.limit_fetches(max_bytes);

        config.validate().unwrap();
        assert_eq!(config.client_config().get("fetch.max.bytes"), Some(expected));
    }
}
