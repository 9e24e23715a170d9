//! `tricord logs`: prints the newest log lines, optionally with context, tails new lines, or exports all
//! lines in a time range.

mod context;
mod dedup;
mod export;
mod follow;
pub(crate) mod lines;

use std::borrow::Cow;
use std::os::fd::AsFd;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use tricord_runtime::Shutdown;

use self::dedup::LineDeduplicator;
use self::follow::{Follow, refusal};
use self::lines::Line;
use crate::cli::client::{ClientOptions, HttpResponse, Server};
use crate::cli::{self, stderr, table};
use crate::config::CliOverrides;

const EXAMPLES: &str = "\
Examples:
  tricord logs                                     the newest lines of all streams
  tricord logs --follow '{service_name=\"shop\"}'    and then those that come
  tricord logs '{service_name=\"shop\"} |= \"error\" | json | status >= 500' --since 1d --limit 20
  tricord logs '|= \"timeout\"'                      in all streams
  tricord logs '|= \"panic\"' --context 5            and what stood around them
  tricord logs --all --since 1d --json > day.json  everything, however much
  tricord logs --tenant tricord -f                 what tricord logs itself
  tricord logs --json | jq -r .labels.trace_id";

/// Selects all streams, because every stream has this label.
const ALL: &str = "{service_name=~\".+\"}";

/// Prints or tails log lines from a running Tricord or Loki server
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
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
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = cli::seconds)]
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

impl Arguments {
    /// Returns the query. An empty query or a bare pipeline applies to all streams.
    fn query(&self) -> Cow<'_, str> {
        match self.query.as_deref().map(str::trim).unwrap_or_default() {
            "" => ALL.into(),
            pipeline if pipeline.starts_with(['|', '!']) => format!("{ALL} {pipeline}").into(),
            query => query.into(),
        }
    }

    /// Returns the API parameters for the query and its time range.
    fn form(&self, query: &str) -> Vec<(&'static str, String)> {
        let mut form = vec![("query", query.to_owned()), ("since", lines::duration(self.since))];
        form.extend(self.start.clone().map(|start| ("start", start)));
        form.extend(self.end.clone().map(|end| ("end", end)));
        form
    }

    /// Prints lines. Returns false if the reader has closed stdout.
    fn show(&self, lines: &[Line]) -> Result<bool> {
        let text: String =
            lines.iter().map(|line| if self.json { line.json() } else { line.text() }).collect();
        table::write(&text)
    }
}

/// Runs the command until it has printed all lines or is shut down.
pub(crate) async fn run(arguments: &Arguments, overrides: &CliOverrides, shutdown: Shutdown) -> Result<()> {
    let server = arguments.client.server(overrides)?;
    let query = arguments.query();
    let work = async {
        if arguments.all {
            return export::all(arguments, &server, &query).await;
        }
        let (answer, newest) = newest(arguments, &server, &query).await?;
        if arguments.follow {
            return follow(arguments, Follow::after(&answer, &server, &query), newest).await;
        }
        match arguments.context {
            Some(count) => show_around(arguments, &server, &newest, count).await?,
            None => arguments.show(&newest).map(|_| ())?,
        }
        if newest.is_empty() && arguments.limit > 0 {
            stderr::print("no lines in that time; --since 7d looks further back\n");
        }
        answer.whole(arguments.allow_partial)
    };
    tokio::select! {
        result = work => result,
        () = shutdown.cancelled() => {
            ensure!(arguments.follow, "stopped before the answer");
            Ok(())
        }
        () = nobody_reads(), if arguments.follow => Ok(()),
    }
}

/// Fetches the newest lines and returns them oldest first.
async fn newest(arguments: &Arguments, server: &Server, query: &str) -> Result<(HttpResponse, Vec<Line>)> {
    // Request one line even if the limit is 0, because the response validates the query and reports the
    // server's time.
    let mut form = arguments.form(query);
    form.extend([("limit", arguments.limit.max(1).to_string()), ("direction", "backward".to_owned())]);
    let (answer, mut newest) = ask(server, &form, false).await?;
    newest.truncate(arguments.limit);
    Ok((answer, newest))
}

/// Runs a range query and returns its lines, oldest first. `is_forward` must match the `direction` parameter.
async fn ask(
    server: &Server,
    form: &[(&'static str, String)],
    is_forward: bool,
) -> Result<(HttpResponse, Vec<Line>)> {
    let form: Vec<_> = form.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let answer = server.loki("query_range", &form, &lines::HEADERS).await?;
    if !answer.status.is_success() {
        return Err(refusal(&answer));
    }
    let is_for_lines = !answer.body.contains("\"resultType\":\"matrix\"");
    ensure!(is_for_lines, "the query makes numbers of lines: ask it with `tricord query --language logql`");
    let lines = lines::read(&answer.body, is_forward)?;
    Ok((answer, lines))
}

/// Prints each match with its context, without repeating lines. `--` separates windows that do not overlap.
async fn show_around(arguments: &Arguments, server: &Server, lines: &[Line], count: usize) -> Result<()> {
    let mut seen = LineDeduplicator::default();
    for (at, line) in lines.iter().enumerate() {
        let window = context::around(server, line, &lines[at + 1..], count, arguments.allow_partial).await?;
        let all = window.lines.len();
        let fresh = seen.fresh_after(&window.skipped, window.lines);
        if at > 0 && fresh.len() == all && !arguments.json && !table::write("--\n")? {
            return Ok(());
        }
        if !arguments.show(&fresh)? {
            return Ok(());
        }
    }
    Ok(())
}

/// Prints the newest lines and then tails new lines.
async fn follow(arguments: &Arguments, mut follow: Follow<'_>, newest: Vec<Line>) -> Result<()> {
    // Read the follower's time range again through the follower, so that its deduplicator records the
    // existing lines.
    let mut past = newest;
    past.retain(|line| line.time_ns < follow.start_ns());
    past.extend(follow.present().await?);
    let hidden = past.len().saturating_sub(arguments.limit);
    if !arguments.show(&past[hidden..])? {
        return Ok(());
    }
    follow.run(|lines| arguments.show(&lines)).await
}

/// Completes when the reader closes the stdout pipe. A failed write would detect this only after the next
/// line arrives.
async fn nobody_reads() {
    let stdout = std::io::stdout().as_fd().try_clone_to_owned().and_then(Sender::from_owned_fd_unchecked);
    // A regular file cannot be polled and has no reader that could close it.
    let Ok(stdout) = stdout else { return std::future::pending().await };
    if stdout.ready(Interest::ERROR).await.is_err() {
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, FromArgMatches};

    use super::*;

    #[test]
    fn a_query_may_be_a_part_of_one() {
        let of = |line: &[&str]| {
            let matches = cli::Cli::command().get_matches_from([&["tricord", "logs"], line].concat());
            let (_, matches) = matches.subcommand().unwrap();
            Arguments::from_arg_matches(matches).unwrap().query().into_owned()
        };
        assert_eq!(of(&[]), ALL);
        assert_eq!(of(&["|= \"x\""]), format!("{ALL} |= \"x\""));
        assert_eq!(of(&["-f", "{a=\"b\"} | json"]), "{a=\"b\"} | json");
    }
}
