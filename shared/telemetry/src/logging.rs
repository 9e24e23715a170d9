//! Sets up logging to stderr, as text or JSON, and installs the self-monitoring layers.

mod fields;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing_subscriber::filter::{EnvFilter, LevelFilter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, fmt};

use crate::self_monitoring::{LineLayer, SpanLayer, TelemetryBuffers};

/// Error for a log filter that cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid log filter {filter:?}: {reason}; use a value such as `info` or `info,tricord_querier=debug`"
)]
pub struct LogFilterError {
    filter: String,
    reason: String,
}

/// The output format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Sets up logging to stderr for the process. `filter` has the form `info` or `info,tricord_querier=debug`.
/// If `buffers` is given, it receives the same log lines, and finished request spans regardless of the
/// filter. A second call keeps the first setup.
///
/// # Errors
/// Fails if the filter cannot be parsed.
pub fn init_logging(
    format: LogFormat,
    filter: &str,
    buffers: Option<TelemetryBuffers>,
) -> Result<(), LogFilterError> {
    let parsed = parse_filter(filter)?;
    let stderr_layer = match format {
        LogFormat::Text => {
            let use_color = std::io::IsTerminal::is_terminal(&std::io::stderr());
            fmt::layer()
                .fmt_fields(fields::FieldFormatter::default())
                .with_writer(std::io::stderr)
                .with_ansi(use_color)
                .boxed()
        }
        LogFormat::Json => fmt::layer().json().flatten_event(true).with_writer(std::io::stderr).boxed(),
    };
    let (span_layer, line_layer) = match buffers {
        Some(TelemetryBuffers { spans, lines }) => {
            (Some(SpanLayer::filtered(spans)), Some(LineLayer::filtered(lines, parse_filter(filter)?)))
        }
        None => (None, None),
    };
    // Tests initialize logging several times per process. The first setup stays.
    let _ = tracing_subscriber::registry()
        .with(span_layer)
        .with(line_layer)
        .with(stderr_layer.with_filter(parsed))
        .try_init();
    Ok(())
}

/// Validates a log filter.
///
/// # Errors
/// Fails if the filter cannot be parsed.
pub fn check_log_filter(filter: &str) -> Result<(), LogFilterError> {
    parse_filter(filter).map(|_| ())
}

fn parse_filter(filter: &str) -> Result<EnvFilter, LogFilterError> {
    // These crates are silenced unless the filter names them. openraft logs every election step at info
    // level, and several errors per second while a member is unreachable, which the metadata service already
    // logs once. The certificate verifier's messages are repeated in the errors that it returns. rmcp logs
    // several lines for every MCP request.
    let noisy_crates =
        ["openraft", "rmcp", "rustls_platform_verifier"].into_iter().filter(|name| !filter.contains(name));
    let directives = noisy_crates.fold(filter.to_owned(), |filter, name| format!("{name}=off,{filter}"));
    EnvFilter::builder()
        .with_default_directive(LevelFilter::INFO.into())
        .parse(directives)
        .map_err(|error| LogFilterError { filter: filter.to_owned(), reason: error.to_string() })
}
