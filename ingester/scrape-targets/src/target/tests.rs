//! Tests of target labels, URLs and validation.

use std::path::Path;

use super::*;
use crate::config::ScrapeConfig;

fn job(keys: &str) -> Arc<ScrapeJob> {
    let text = format!("scrape_configs: [{{job_name: j, {keys}}}]");
    ScrapeConfig::parse(&text, Path::new("")).unwrap().jobs.remove(0)
}

fn labels(yaml: &str) -> LabelSet {
    tricord_yaml::from_str(&format!("{{{yaml}}}")).unwrap()
}

#[test]
fn discovered_labels_take_precedence_over_the_job() {
    let job = job("scrape_interval: 90s, params: {a: [x, y], b: [z], c: []}");
    let expected = labels(
        "__address__: h, job: other, __scheme__: http, __metrics_path__: /metrics, \
         __scrape_interval__: 1m30s, __scrape_timeout__: 10s, __param_a: x, __param_b: own",
    );
    let discovered = labels("__address__: h, job: other, __param_b: own, __scheme__: '', empty: ''");
    assert_eq!(discovered_labels(&job, &discovered), expected);
}

#[test]
fn builds_url_and_labels() {
    let probe = "metrics_path: /probe, params: {module: [a, b]}, relabel_configs: [\
        {source_labels: [__address__], target_label: __param_target}, \
        {source_labels: [__address__], target_label: instance}, \
        {target_label: __param_module, replacement: c}, \
        {target_label: __address__, replacement: 'prober:9115'}]";
    for (keys, discovered, url, expected) in [
        ("", "__address__: 'h:1', __meta_a: b, __tmp: c", "http://h:1/metrics", "instance: 'h:1'"),
        ("scheme: https", "__address__: h", "https://h/metrics", "instance: h"),
        ("", "__address__: '[::1]:1', instance: i", "http://[::1]:1/metrics", "instance: i"),
        ("", "__address__: ':1', größe.x: y", "http://localhost:1/metrics", "instance: ':1', größe.x: y"),
        ("metrics_path: 'a b?c%'", "__address__: h", "http://h/a%20b%3Fc%25", "instance: h"),
        (
            probe,
            "__address__: 'https://s/?a&b'",
            "http://prober:9115/probe?module=c&module=b&target=https%3A%2F%2Fs%2F%3Fa%26b",
            "instance: 'https://s/?a&b'",
        ),
    ] {
        let target = build_target(&job(keys), &labels(discovered)).unwrap().unwrap();
        assert_eq!(target.url.as_str(), url);
        assert_eq!(target.labels, labels(&format!("job: j, {expected}")));
    }
}

#[test]
fn labels_override_timing_and_relabeling_drops_targets() {
    let job = job("relabel_configs: [{source_labels: [skip], regex: .+, action: drop}]");
    let discovered = labels("__address__: h, __scrape_interval__: 2s, __scrape_timeout__: 1s500ms");
    let target = build_target(&job, &discovered).unwrap().unwrap();
    assert_eq!((target.interval, target.timeout), (Duration::from_secs(2), Duration::from_millis(1_500)));
    assert_eq!(build_target(&job, &labels("skip: x")), Ok(None));
}

#[test]
fn rejects_invalid_targets_without_leaking_secrets() {
    for (discovered, expected) in [
        ("a: b", "no __address__"),
        ("__address__: 'http://h/metrics?token=hunter2'", "HOST:PORT"),
        ("__address__: 'ops:hunter2@h'", "HOST:PORT"),
        ("__address__: 'h:99999'", "invalid address"),
        ("__address__: h, __scheme__: ftp", "http or https"),
        ("__address__: h, __scrape_interval__: 0s", "__scrape_interval__ \"0s\""),
        ("__address__: h, __scrape_timeout__: soon", "__scrape_timeout__ \"soon\""),
        ("__address__: h, __scrape_interval__: 5s", "timeout 10s is greater than scrape interval 5s"),
        ("__address__: h, __unix_socket__: s", "__unix_socket__"),
        ("__address__: h, __scrape_native_histograms__: 'true'", "__scrape_native_histograms__"),
    ] {
        let error = build_target(&job(""), &labels(discovered)).unwrap_err().0;
        assert!(error.contains(expected) && !error.contains("hunter2"), "{discovered}: {error}");
    }
}
