//! The startup banner: listen addresses and first steps.

use std::io::Write;

use crate::build_info;
use crate::config::Settings;

/// Prints the banner of a single process to stderr.
pub(super) fn print(
    settings: &Settings,
    http: &str,
    otlp_grpc: &str,
    otlp_http: &str,
    scheme: &str,
    has_passwords: bool,
) {
    let mut curl = "curl".to_owned();
    let mut query = "tricord query".to_owned();
    let mut notes = String::new();
    if scheme == "https" {
        curl.push_str(" --cacert CA");
        query.push_str(" --ca-file CA");
        notes.push_str(
            "\n  CA     the CA certificate file; omit the flag if this machine already trusts the CA",
        );
    }
    if has_passwords {
        curl.push_str(" --user NAME");
        notes.push_str("\n  NAME   a user from --web-config; curl prompts for the password");
    }
    let login = if has_passwords { "NAME:PASSWORD@" } else { "" };
    let self_monitoring = if settings.own_telemetry {
        format!(
            "\n  Self-monitoring data is in the tenant tricord:\n    {query} --url \
             {scheme}://{login}{http} --tenant tricord 'rate(tricord_ingester_samples_total[1m])'"
        )
    } else {
        String::new()
    };
    let postgres = match settings.postgres_listen.as_str() {
        "" => String::new(),
        address => format!("\n  SQL    psql postgresql://{login}{address}/default"),
    };
    let build_notice = if build_info::IS_DEV_BUILD {
        format!("\n  {}", build_info::DEV_BUILD_NOTICE)
    } else {
        String::new()
    };

    let text = format!(
        "
  tricord {version} is ready; data is in {data}, retention is {retention}{build_notice}

  Web UI {scheme}://{http}/ui/
  Write  {curl} --data-binary 'hello{{from=\"me\"}} 42' {scheme}://{http}/api/v1/import/prometheus
         Prometheus remote_write url: {scheme}://{http}/api/v1/write
         OpenTelemetry: gRPC {otlp_grpc}, HTTP {scheme}://{otlp_http}
  Query  {curl} '{scheme}://{http}/api/v1/query?query=hello'{postgres}
  Graph  Grafana data source Prometheus: {scheme}://{http}
                             Loki:       {scheme}://{http}
                             Tempo:      {scheme}://{http}/tempo
                             Jaeger:     {scheme}://{http}/jaeger{notes}
{self_monitoring}
  Press Ctrl-C to stop; no acknowledged write is lost. For more options, see tricord --help

",
        version = build_info::version_with_commit(),
        data = settings.data_dir.display(),
        retention = describe_retention(settings),
    );
    let _ = std::io::stderr().lock().write_all(text.as_bytes());
}

fn describe_retention(settings: &Settings) -> String {
    if !settings.has_explicit_retention && !settings.metadata.is_empty() {
        "that of the cluster".to_owned()
    } else if settings.retention.is_zero() {
        "unlimited".to_owned()
    } else {
        settings.retention.to_string()
    }
}
