//! Probes a target, and describes the result with the metric names of the blackbox exporter.
//!
//! The result takes the place of a scrape's response. As with that exporter, `up` is 1 even if the probe fails, so an
//! outage is reported once, by `probe_success`. No response body is read.

use std::fmt::Write;

use bytes::Bytes;
use tokio::time::Instant;
use tricord_http_client::{HttpClient, RequestTrace};
use tricord_scrape_targets::{ProbeKind, ProbeSettings, ScrapeTarget};

use super::fetch::ScrapeBody;
use crate::decode::exposition::ExpositionFormat;
use crate::receive::body::ContentEncoding;

/// Returns the metrics of one probe, and the reason if it has failed.
pub(super) async fn run(
    client: &HttpClient,
    target: &ScrapeTarget,
    settings: &ProbeSettings,
) -> (ScrapeBody, Option<String>) {
    let started = Instant::now();
    let trace = RequestTrace::default();
    let attempt = async {
        match settings.kind {
            ProbeKind::Http => client.fetch_status(&target.url, &trace).await.map(Some),
            ProbeKind::Tcp => client.connect(&target.url, false, &trace).await.map(|()| None),
            ProbeKind::Certificate => client.connect(&target.url, true, &trace).await.map(|()| None),
        }
    };

    let (status, error) = match tokio::time::timeout(target.timeout, attempt).await {
        Ok(Ok(status)) => {
            let invalid = status.filter(|status| !settings.is_valid_status(*status));
            (status, invalid.map(|status| format!("server returned HTTP status {status}")))
        }
        Ok(Err(error)) => (None, Some(error.0)),
        Err(_) => (None, Some(format!("probe timed out after {:?}", target.timeout))),
    };

    let summary = trace.summary();
    let mut gauges = vec![
        ("probe_success", f64::from(error.is_none())),
        ("probe_duration_seconds", started.elapsed().as_secs_f64()),
    ];
    gauges.extend(summary.earliest_expiry_s.map(|time_s| ("probe_ssl_earliest_cert_expiry", time_s as f64)));
    if settings.kind == ProbeKind::Http {
        gauges.extend([
            ("probe_http_status_code", f64::from(status.unwrap_or(0))),
            ("probe_http_redirects", summary.redirects as f64),
            ("probe_http_ssl", f64::from(summary.is_https)),
        ]);
    }
    (format_gauges(&gauges), error)
}

fn format_gauges(gauges: &[(&str, f64)]) -> ScrapeBody {
    let mut text = String::new();
    for (name, value) in gauges {
        let _ = writeln!(text, "# TYPE {name} gauge\n{name} {value}");
    }

    ScrapeBody {
        max_bytes: text.len(),
        bytes: Bytes::from(text),
        encoding: ContentEncoding::None,
        format: ExpositionFormat::Text,
    }
}
