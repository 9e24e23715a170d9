//! Tests of defaults, inheritance and validation.

use tricord_ingest_types::{ExpositionFormat, ExpositionOptions};

use super::*;

fn parse(text: &str) -> Result<ScrapeConfig, String> {
    ScrapeConfig::parse(text, Path::new("conf")).map_err(|error| error.0)
}

fn file(global: &str, job: &str) -> String {
    format!("global: {{{global}}}\nscrape_configs:\n- {{job_name: j, {job}}}\n")
}

fn parse_job(global: &str, job: &str) -> Arc<ScrapeJob> {
    parse(&file(global, job)).unwrap().jobs.remove(0)
}

#[test]
fn empty_values_select_the_defaults() {
    let text = "global:\nalerting:\nrule_files:\n  # - a.yml\nremote_write:\nscrape_configs:\n\
                - job_name: j\n  scheme:\n  params:\n  sample_limit:\n  static_configs:\n";
    let config = parse(text).unwrap();
    assert!(config.ignored_keys().is_empty());
    let (job, settings) = (&config.jobs[0], &config.jobs[0].settings);
    assert_eq!((job.scheme.as_str(), job.metrics_path.as_str()), ("http", "/metrics"));
    assert!(settings.honor_timestamps && settings.enable_compression);
    assert!(!settings.honor_labels && !settings.track_timestamps_staleness && !settings.extra_scrape_metrics);
    assert_eq!((settings.sample_limit, settings.fallback_format), (0, None));
    assert_eq!(settings.exposition, ExpositionOptions::default());
    assert_eq!(parse("scrape_configs:\n").unwrap().job_count(), 0);
}

#[test]
fn null_is_the_zero_value_where_prometheus_has_another_default() {
    let job = parse_job(
        "",
        "scheme: '', metrics_path: ~, honor_timestamps: null, enable_compression: ~, params: {a: [~]}, \
         tls_config: {insecure_skip_verify: ~}, relabel_configs: [{target_label: a, modulus: ~}]",
    );
    assert_eq!((job.scheme.as_str(), job.metrics_path.as_str()), ("http", ""));
    assert!(!job.settings.honor_timestamps && !job.settings.enable_compression);
    assert_eq!(job.params["a"], [""]);
}

#[test]
fn job_can_turn_off_the_histogram_conversion_of_global() {
    let [on, off] = [true, false].map(|value| format!("convert_classic_histograms_to_nhcb: {value}"));
    assert_eq!(parse(&file(&on, &off)).unwrap().job_count(), 1);
}

#[test]
fn reports_all_errors_without_their_consequences() {
    let lines = [
        ("global:", ""),
        ("  scrape_timeout: 2m", "global: scrape_timeout 2m"),
        ("scrape_configs:", ""),
        ("- text", "scrape_configs[0]: invalid type"),
        ("- job_name: a", ""),
        ("  azure_sd_configs: []", "`azure_sd_configs`"),
        ("  scheme: ftp", "scrape_configs[1]: job \"a\": scheme must be"),
        ("  relabel_configs: [{target_lable: b}]", "`target_lable`"),
        ("  file_sd_configs: [{file: [a.json]}]", "`file`"),
        ("  dns_sd_configs: [{}]", "names must not be empty"),
        ("  convert_classic_histograms_to_nhcb: true", "set it to false"),
        ("- job_name: a", "already used"),
        ("  sample_limit: many", "scrape_configs[2].sample_limit"),
    ];
    let error = parse(&lines.map(|(text, _)| text).join("\n")).unwrap_err();

    let mut reported = error.lines();
    for (number, (_, expected)) in (1..).zip(lines).filter(|(_, (_, expected))| !expected.is_empty()) {
        let line = reported.next().unwrap_or_default();
        assert!(
            line.contains(expected) && line.contains(&format!("at line {number} ")),
            "{expected}: {error}"
        );
    }
    assert_eq!(reported.next(), None);
}

#[test]
fn inherited_timeout_is_capped_at_the_interval() {
    for (global, job, expected) in [
        ("", "", "1m 10s"),
        ("scrape_interval: 5s", "", "5s 5s"),
        ("scrape_interval: 5s", "scrape_interval: 1m", "1m 5s"),
        ("scrape_timeout: 30s", "scrape_interval: 20s", "20s 20s"),
        ("scrape_interval: 15s", "scrape_interval: 0s, scrape_timeout: 12s", "15s 12s"),
    ] {
        let timing = parse_job(global, job).timing;
        assert_eq!(format!("{} {}", timing.interval, timing.timeout), expected, "{global}; {job}");
    }
}

#[test]
fn jobs_inherit_and_override_global_settings() {
    let job = parse_job(
        "body_size_limit: 2MB, sample_limit: 1, target_limit: 2, label_limit: 3, keep_dropped_targets: 4, \
         label_name_length_limit: 5, label_value_length_limit: 6, extra_scrape_metrics: true, \
         scrape_native_histograms: true",
        "sample_limit: 7, target_limit: 0, extra_scrape_metrics: false, honor_labels: yes, \
         scrape_classic_histograms: true, native_histogram_bucket_limit: 8, \
         native_histogram_min_bucket_factor: 1.1, fallback_scrape_protocol: OpenMetricsText1.0.0",
    );
    let settings = &job.settings;
    assert_eq!((settings.body_size_limit, settings.sample_limit, settings.target_limit), (2 << 20, 7, 2));
    assert_eq!((settings.label_limit, settings.keep_dropped_targets), (3, 4));
    assert_eq!((settings.label_name_length_limit, settings.label_value_length_limit), (5, 6));
    assert!(settings.honor_labels && !settings.extra_scrape_metrics);
    assert_eq!(settings.fallback_format, Some(ExpositionFormat::OpenMetrics));
    let expected = ExpositionOptions {
        native_histograms: true,
        always_scrape_classic_histograms: true,
        native_histogram_bucket_limit: 8,
        native_histogram_max_schema: Some(2),
    };
    assert_eq!(settings.exposition, expected);
}

#[test]
fn accept_header_follows_protocols_and_name_schemes() {
    let text = "scrape_protocols: [PrometheusText1.0.0]";
    let dots = "metric_name_escaping_scheme: dots";
    for (global, job, prefix) in [
        ("", "", "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,application/openm"),
        ("", "scrape_native_histograms: true", "application/vnd.google.protobuf;"),
        (
            text,
            "scrape_native_histograms: true",
            "text/plain;version=1.0.0;escaping=allow-utf-8;q=0.6,*/*;q=0.5",
        ),
        (text, "metric_name_validation_scheme: legacy", "text/plain;version=1.0.0;escaping=underscores;"),
        (dots, text, "text/plain;version=1.0.0;escaping=dots;"),
        (
            dots,
            "metric_name_validation_scheme: utf8",
            "application/openmetrics-text;version=1.0.0;escaping=allow",
        ),
    ] {
        let accept = parse_job(global, job).settings.accept.clone();
        assert!(accept.to_str().unwrap().starts_with(prefix), "{global}; {job}: {accept:?}");
    }
}

#[test]
fn settings_are_equal_unless_a_rule_changes() {
    let settings = |regex: &str| {
        let job = parse_job("", &format!("metric_relabel_configs: [{{regex: {regex}, action: labeldrop}}]"));
        Arc::clone(&job.settings)
    };
    assert_eq!(settings("a"), settings("a"));
    assert_ne!(settings("a"), settings("b"));
}

#[test]
fn lists_each_ignored_key_once() {
    let text = file("query_log_file: q, scrape_failure_log_file: f", "scrape_failure_log_file: g")
        + "remote_read: [{url: u}]\nstorage: {tsdb: {}, exemplars: {}}\nruntime: {gogc: 50}\nrule_files: [r]\n";
    let expected = ["query_log_file", "remote_read", "runtime", "scrape_failure_log_file"];
    assert_eq!(parse(&text).unwrap().ignored_keys(), expected);
}

#[test]
fn remote_write_is_rejected() {
    let error = parse("remote_write: [{url: u}]\n").unwrap_err();
    assert!(error.contains("remote_write is not supported"), "{error}");
}

#[test]
fn included_files_inherit_defaults_and_share_job_names() {
    let mut config = parse(&file("sample_limit: 9", "")).unwrap();
    let mut include = |text: &str| config.include(text, Path::new("conf/jobs")).map_err(|error| error.0);
    include("scrape_configs: [{job_name: k}]").unwrap();
    assert!(include("scrape_configs: [{job_name: j}]").unwrap_err().contains("already used"));
    assert!(include("global: {}").unwrap_err().contains("`global`"));
    assert_eq!((config.job_count(), config.jobs[1].settings.sample_limit), (2, 9));
}

#[test]
fn errors_have_the_key_and_line_but_no_secrets() {
    let conversion = "convert_classic_histograms_to_nhcb: true";
    for (global, job, expected, line) in [
        ("scrape_intervall: 1s", "", "`scrape_intervall`", 1),
        ("scrape_timeout: 2m", "", "global: scrape_timeout 2m is greater than scrape_interval 1m", 1),
        ("scrape_protocols: []", "", "scrape_protocols must not be empty", 1),
        (conversion, "", "convert_classic_histograms_to_nhcb is not supported", 3),
        ("", conversion, "job \"j\": convert_classic_histograms_to_nhcb is not supported", 3),
        ("", "azure_sd_configs: [{client_secret: hunter2}]", "`azure_sd_configs`", 3),
        ("", "scrape_interval: 1s, scrape_timeout: 2s", "scrape_timeout 2s", 3),
        ("", "scrape_interval: 15", "scrape_interval", 3),
        ("", "scrape_protocols: [PrometheusProto, PrometheusProto]", "duplicate protocol", 3),
        ("", "fallback_scrape_protocol: Json", "fallback_scrape_protocol", 3),
        (
            "",
            "metric_name_validation_scheme: legacy, metric_name_escaping_scheme: allow-utf-8",
            "requires",
            3,
        ),
        ("", "scheme: ftp", "scheme must be http or https", 3),
        ("", "body_size_limit: big", "body_size_limit", 3),
        ("", "relabel_configs: [{action: rename}]", "unknown relabel action", 3),
        ("", "static_configs: [{targets: ['http://ops:hunter2@h/?t=hunter2']}]", "HOST:PORT", 3),
        ("", "basic_auth: hunter2", "basic_auth", 3),
        ("", "basic_auth: {password:hunter2}", "`password`", 3),
        ("", "params: {token: hunter2}", "params.token", 3),
        ("", "bearer_token: hunter2, basic_auth: {username: u}", "job \"j\"", 3),
    ] {
        let error = parse(&file(global, job)).unwrap_err();
        assert!(error.contains(expected) && error.contains(&format!("at line {line} ")), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
    assert!(parse("scrape_configs: [{scheme: http}]").unwrap_err().contains("job_name is required"));
}
