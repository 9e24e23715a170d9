//! `tricord logs`: prints the newest log lines, optionally with context, tails new lines, or exports all
//! lines in a time range.

mod context;
mod dedup;
mod export;
mod follow;
pub(crate) mod lines;
mod records;

use std::borrow::Cow;
use std::os::fd::AsFd;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::Args;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use tricord_api::time::DurationParam;
use tricord_api::types::logs::LogLineParams;
use tricord_runtime::Shutdown;

use self::dedup::LineDeduplicator;
use self::lines::LogLine;
use crate::ServerConfig;
use crate::client::{ApiClient, ClientOptions, HttpResponse};
use crate::{stderr, table};

const EXAMPLES: &str = "\
Examples:
  tricord logs                                     the newest lines of all streams
  tricord logs --follow '{service_name=\"shop\"}'    tail new lines
  tricord logs '{service_name=\"shop\"} |= \"error\" | json | status >= 500' --since 1d --limit 20
  tricord logs '|= \"timeout\"'                      search all streams
  tricord logs '|= \"panic\"' --context 5            include surrounding lines
  tricord logs --all --since 1d --json > day.json  export without a line limit
  tricord logs --tenant tricord -f                 tail tricord's own logs
  tricord logs --json | jq -r .labels.trace_id";

/// Selects all streams, because every stream has this label.
const ALL_STREAMS_SELECTOR: &str = "{service_name=~\".+\"}";

/// Prints or tails log lines from a running server
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct LogsArguments {
    /// LogQL stream selector, pipeline, or both [default: all streams]
    query: Option<String>,
    /// Keep printing new lines until Ctrl-C
    #[arg(short, long)]
    follow: bool,
    /// Export all matching lines, oldest first
    #[arg(short, long, conflicts_with_all = ["follow", "limit", "context"])]
    all: bool,
    /// Resume an interrupted --all export from the cursor that it printed
    #[arg(long, requires = "all")]
    cursor: Option<String>,
    /// Print this many lines of the same stream before and after each match
    #[arg(short = 'C', long, value_name = "LINES", conflicts_with = "follow")]
    context: Option<usize>,
    /// Length of the time range to search
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = crate::parse_duration)]
    since: Duration,
    /// Start of the time range, as RFC 3339 or Unix seconds
    #[arg(long, value_name = "TIME", conflicts_with_all = ["since", "follow"])]
    start: Option<String>,
    /// End of the time range, as RFC 3339 or Unix seconds [default: now]
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    end: Option<String>,
    /// Maximum number of existing lines to print; the newest are selected
    #[arg(short = 'n', long, default_value = "100")]
    limit: usize,
    /// Print each line as a JSON object with timestamp, labels and line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientOptions,
    /// Succeed even if shards are missing from the result or may be missing their newest writes
    #[arg(long, conflicts_with = "follow")]
    allow_partial: bool,
}

impl LogsArguments {
    /// Returns the query. An empty query or a bare pipeline applies to all streams.
    fn full_query(&self) -> Cow<'_, str> {
        match self.query.as_deref().map(str::trim).unwrap_or_default() {
            "" => ALL_STREAMS_SELECTOR.into(),
            pipeline if pipeline.starts_with(['|', '!']) => {
                format!("{ALL_STREAMS_SELECTOR} {pipeline}").into()
            }
            query => query.into(),
        }
    }

    /// Returns the API parameters for the query and its time range.
    fn query_params(&self, query: &str) -> Vec<(&'static str, String)> {
        let mut params = vec![("query", query.to_owned()), ("since", lines::format_duration(self.since))];
        params.extend(self.start.clone().map(|start| ("start", start)));
        params.extend(self.end.clone().map(|end| ("end", end)));
        params
    }

    /// Returns the same parameters for an export or a live tail.
    fn line_params(&self, query: &str, limit: Option<u64>) -> LogLineParams {
        LogLineParams {
            query: query.to_owned(),
            start: self.start.clone().unwrap_or_default(),
            end: self.end.clone().unwrap_or_default(),
            since: Some(DurationParam(i64::try_from(self.since.as_millis()).unwrap_or(i64::MAX))),
            limit,
        }
    }

    /// Prints lines. Returns false if the reader has closed stdout.
    fn print_lines(&self, lines: &[LogLine]) -> Result<bool> {
        let text: String =
            lines.iter().map(|line| if self.json { line.to_json() } else { line.to_text() }).collect();
        table::try_print(&text)
    }
}

/// Runs the command until it has printed all lines or is shut down.
pub async fn run(arguments: &LogsArguments, overrides: &dyn ServerConfig, shutdown: Shutdown) -> Result<()> {
    let server = arguments.client.api_client(overrides)?;
    let query = arguments.full_query();
    let work = async {
        if arguments.all {
            return export::run(arguments, &server, &query).await;
        }
        if arguments.follow {
            return follow::run(arguments, &server, &query).await;
        }
        let (response, newest) = fetch_newest(arguments, &server, &query).await?;
        match arguments.context {
            Some(count) => print_with_context(arguments, &server, &newest, count).await?,
            None => arguments.print_lines(&newest).map(|_| ())?,
        }
        if newest.is_empty() && arguments.limit > 0 {
            stderr::print("no lines found in the time range; try a longer one, such as --since 7d\n");
        }
        response.ensure_complete(arguments.allow_partial)
    };
    tokio::select! {
        result = work => result,
        () = shutdown.cancelled() => {
            ensure!(arguments.follow, "interrupted before the query finished");
            Ok(())
        }
        () = stdout_closed(), if arguments.follow => Ok(()),
    }
}

/// Fetches the newest lines and returns them oldest first.
async fn fetch_newest(
    arguments: &LogsArguments,
    server: &ApiClient,
    query: &str,
) -> Result<(HttpResponse, Vec<LogLine>)> {
    // Request one line even if the limit is 0, because the response validates the query.
    let mut params = arguments.query_params(query);
    params.extend([("limit", arguments.limit.max(1).to_string()), ("direction", "backward".to_owned())]);
    let (response, mut newest) = fetch_lines(server, &params, false).await?;
    newest.truncate(arguments.limit);
    Ok((response, newest))
}

/// Runs a range query and returns its lines, oldest first. `is_forward` must match the `direction` parameter.
async fn fetch_lines(
    server: &ApiClient,
    params: &[(&'static str, String)],
    is_forward: bool,
) -> Result<(HttpResponse, Vec<LogLine>)> {
    let response = server.fetch(lines::range_request(params)).await?;
    if !response.status.is_success() {
        match response.body.trim_end() {
            "" => bail!("{} responded with {}", response.url, response.status),
            text => bail!("{text}"),
        }
    }

    let lines = lines::parse_response(&response.body, is_forward)?;
    Ok((response, lines))
}

/// Prints each match with its context, without repeating lines. `--` separates windows that do not overlap.
async fn print_with_context(
    arguments: &LogsArguments,
    server: &ApiClient,
    lines: &[LogLine],
    count: usize,
) -> Result<()> {
    let mut deduplicator = LineDeduplicator::default();
    for (index, line) in lines.iter().enumerate() {
        let window =
            context::fetch_window(server, line, &lines[index + 1..], count, arguments.allow_partial).await?;
        let window_len = window.lines.len();
        let new_lines = deduplicator.retain_new_after(&window.skipped, window.lines);
        if index > 0 && new_lines.len() == window_len && !arguments.json && !table::try_print("--\n")? {
            return Ok(());
        }
        if !arguments.print_lines(&new_lines)? {
            return Ok(());
        }
    }
    Ok(())
}

/// Completes when the reader closes the stdout pipe. A failed write would detect this only after the next
/// line arrives.
async fn stdout_closed() {
    let stdout = std::io::stdout().as_fd().try_clone_to_owned().and_then(Sender::from_owned_fd_unchecked);
    // A regular file cannot be polled and has no reader that could close it.
    let Ok(stdout) = stdout else { return std::future::pending().await };
    if stdout.ready(Interest::ERROR).await.is_err() {
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn adds_default_selector_to_bare_pipeline() {
        let query_for = |args: &[&str]| {
            let command = LogsArguments::augment_args(Command::new("logs"));
            let matches = command.get_matches_from([&["logs"], args].concat());
            LogsArguments::from_arg_matches(&matches).unwrap().full_query().into_owned()
        };
        assert_eq!(query_for(&[]), ALL_STREAMS_SELECTOR);
        assert_eq!(query_for(&["|= \"x\""]), format!("{ALL_STREAMS_SELECTOR} |= \"x\""));
        assert_eq!(query_for(&["-f", "{a=\"b\"} | json"]), "{a=\"b\"} | json");
    }
}
