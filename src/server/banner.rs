//! The startup banner: listen addresses and first steps.

use std::io::Write;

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
    let (mut curl, mut query, mut notes) = ("curl".to_owned(), "tricord query".to_owned(), String::new());
    if scheme == "https" {
        curl.push_str(" --cacert CA");
        query.push_str(" --ca-file CA");
        notes.push_str("\n  CA     the file of the authority behind the certificate; left out where this machine knows it");
    }
    if has_passwords {
        curl.push_str(" --user NAME");
        notes.push_str("\n  NAME   who has a password in --web-config; curl asks for it");
    }
    let login = if has_passwords { "NAME:PASSWORD@" } else { "" };
    let own = if settings.own_telemetry {
        format!(
            "\n  Tricord watches itself under tenant tricord:\n    {query} --url {scheme}://{login}{http} --tenant tricord \
             'rate(tricord_ingester_samples_total[1m])'"
        )
    } else {
        String::new()
    };
    let text = format!(
        "
  tricord {version} is ready; data is in {data}, kept for {retention}

  Send   {curl} --data-binary 'hello{{from=\"me\"}} 42' {scheme}://{http}/api/v1/import/prometheus
         Prometheus remote_write url: {scheme}://{http}/api/v1/write
         OpenTelemetry: gRPC {otlp_grpc}, HTTP {scheme}://{otlp_http}
  Ask    {curl} '{scheme}://{http}/api/v1/query?query=hello'
  Show   Grafana data source Prometheus: {scheme}://{http}
                             Loki:       {scheme}://{http}
                             Tempo:      {scheme}://{http}/tempo
                             Jaeger:     {scheme}://{http}/jaeger
  Look   {scheme}://{http}/ui/cluster{notes}
{own}
  Ctrl-C stops it; nothing acknowledged is lost. More: tricord --help

",
        version = env!("CARGO_PKG_VERSION"),
        data = settings.data_dir.display(),
        retention = match settings.retention.is_zero() {
            true => "ever".to_owned(),
            false => settings.retention.to_string(),
        },
    );
    let _ = std::io::stderr().lock().write_all(text.as_bytes());
}
