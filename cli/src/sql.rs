//! `tricord sql`: runs one SQL query over HTTP, and prints the result or saves it to a file.

mod destination;
mod render;

use std::io::IsTerminal;
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{Args, ValueEnum};
use tricord_api::client::{MissingData, error_message, header_warnings};
use tricord_api::routes::sql;
use tricord_api::types::sql::{SqlBindings, SqlParams};
use tricord_model::text::decode_text;

use self::destination::Destination;
use crate::ServerConfig;
use crate::client::{ApiClient, ClientOptions};
use crate::shutdown_on_signals;
use crate::table::escape_control_chars;

const EXAMPLES: &str = "\
Examples:
  tricord sql \"SELECT service_name, count(*) FROM spans WHERE time > now() - interval '1 hour' GROUP BY 1\"
  tricord sql 'SELECT time, line FROM logs WHERE trace_id = $id' --param id=5b8efff798038103d269b633813fc60c
  tricord sql --file report.sql --output report.parquet
  tricord sql --format csv < report.sql";

/// Maximum size of a query file. The server has a lower limit for the query itself.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The default `--limit` of a table, which is held in memory to align its columns.
const DEFAULT_TABLE_ROWS: u64 = 10_000;

/// Runs a SQL query over metrics, logs, traces and profiles, and prints or saves the result
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct SqlArguments {
    /// SQL query [default: read from --file or stdin]
    query: Option<String>,
    /// Read the query from this file
    #[arg(long, value_name = "FILE", conflicts_with = "query")]
    file: Option<PathBuf>,
    /// Bind the placeholder $NAME; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_binding)]
    param: Vec<(String, String)>,
    /// Output format [default: the extension of --output, or else table]
    #[arg(long, value_enum)]
    format: Option<SqlFormat>,
    /// Write the result to this file, which is replaced only if the query succeeds
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Maximum number of rows, or 0 for all [default: 10000 for a table, otherwise 0]
    #[arg(long)]
    limit: Option<u64>,
    /// In CSV, do not write an apostrophe before text that a spreadsheet would evaluate
    #[arg(long)]
    no_escape_formulas: bool,
    /// Succeed even if shards are missing from the result or may be missing their newest writes
    #[arg(long)]
    allow_partial: bool,
    #[command(flatten)]
    client: ClientOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum SqlFormat {
    Table,
    Json,
    Jsonl,
    Csv,
    Arrow,
    Parquet,
}

impl SqlFormat {
    /// Returns the value of the API's `format` parameter.
    fn api_name(self) -> &'static str {
        match self {
            Self::Table | Self::Json => "json",
            Self::Jsonl => "jsonl",
            Self::Csv => "csv",
            Self::Arrow => "arrow",
            Self::Parquet => "parquet",
        }
    }
}

impl SqlArguments {
    fn format(&self) -> SqlFormat {
        let extension = self.output.as_ref().and_then(|path| path.extension()?.to_str());
        let implied = extension.and_then(|extension| SqlFormat::from_str(extension, true).ok());
        self.format.or(implied).unwrap_or(SqlFormat::Table)
    }

    fn read_query(&self) -> Result<String> {
        let bytes = match (self.query.as_deref(), &self.file) {
            (Some(query), _) if query != "-" => return Ok(query.to_owned()),
            (_, Some(path)) if path.as_os_str() != "-" => {
                tricord_file_io::read_limited(path, MAX_FILE_BYTES)?
            }
            (None, None) if std::io::stdin().is_terminal() => {
                bail!("pass a query as an argument, with --file, or on stdin")
            }
            _ => tricord_file_io::read_to_end_limited(std::io::stdin(), MAX_FILE_BYTES)
                .context("cannot read the query from stdin")?,
        };
        let query = decode_text(&bytes).context("cannot read the query")?;
        // Some Windows programs end a text file with Ctrl-Z, and a line comment ends only at a line feed.
        Ok(query.trim_end_matches('\u{1a}').replace("\r\n", "\n").replace('\r', "\n"))
    }
}

fn parse_binding(text: &str) -> Result<(String, String), String> {
    match text.trim_start_matches('$').split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

/// Runs the command.
pub async fn run(arguments: &SqlArguments, overrides: &dyn ServerConfig) -> Result<()> {
    let is_binary = matches!(arguments.format(), SqlFormat::Arrow | SqlFormat::Parquet);
    ensure!(
        !is_binary || arguments.output.is_some() || !std::io::stdout().is_terminal(),
        "cannot write {} to a terminal; use --output or redirect stdout",
        arguments.format().api_name()
    );
    let (server, query) = (arguments.client.api_client(overrides)?, arguments.read_query()?);
    let Some(path) = &arguments.output else {
        return download(arguments, &server, &query, Destination::Stdout).await;
    };
    // Handle signals, so that an interrupted download removes its temporary file.
    let shutdown = shutdown_on_signals()?;
    let destination = Destination::create(path).with_context(|| format!("--output {}", path.display()))?;
    tokio::select! {
        result = download(arguments, &server, &query, destination) => result,
        () = shutdown.cancelled() => Err(anyhow!("interrupted before the result was complete")),
    }
}

async fn download(
    arguments: &SqlArguments,
    server: &ApiClient,
    query: &str,
    mut destination: Destination,
) -> Result<()> {
    const INCOMPLETE: &str =
        "the result is incomplete: the query failed or the connection broke; see the server's log";
    let mut response = send_query(arguments, server, query).await?;
    if arguments.format() == SqlFormat::Table {
        let body = response.bytes().await.map_err(reqwest::Error::without_url).context(INCOMPLETE)?;
        destination.write(render::render_table(&body)?.as_bytes())?;
        return destination.finish();
    }
    let missing_data = MissingData::from_headers(response.headers()).describe();
    if !missing_data.is_empty() {
        tracing::warn!("the result is missing {missing_data}");
    }
    for warning in header_warnings(response.headers()) {
        tracing::warn!("{warning}");
    }
    while let Some(chunk) = response.chunk().await.map_err(reqwest::Error::without_url).context(INCOMPLETE)? {
        if !destination.write(&chunk)? {
            return Ok(());
        }
    }
    if arguments.format() == SqlFormat::Json {
        destination.write(b"\n")?;
    }
    destination.finish()
}

/// Returns a successful response, or the server's error.
async fn send_query(arguments: &SqlArguments, server: &ApiClient, query: &str) -> Result<reqwest::Response> {
    let default_limit = if arguments.format() == SqlFormat::Table { DEFAULT_TABLE_ROWS } else { 0 };
    let params = SqlParams {
        query: query.to_owned(),
        // The server uses the first value of a name, and the last flag should win.
        bindings: SqlBindings(arguments.param.iter().rev().cloned().collect()),
        format: arguments.format().api_name().to_owned(),
        limit: Some(arguments.limit.unwrap_or(default_limit)),
        partial_response: if arguments.allow_partial { "allow" } else { "deny" }.to_owned(),
        escape_formulas: Some(!arguments.no_escape_formulas),
        ..SqlParams::default()
    };

    let response = server.send(sql::QUERY.request(&params).into_form().returning()).await?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }

    let message = error_message(&response.bytes().await.unwrap_or_default());
    let lines: Vec<String> = message.lines().map(escape_control_chars).collect();
    bail!("{} ({status})", lines.join("\n"))
}
