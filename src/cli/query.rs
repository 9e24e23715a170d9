//! `tricord query`: runs or explains one query over HTTP.

mod language;
mod metrics;
mod traces;

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use serde_json::Value;

use self::language::{Language, wants_lines};
use crate::cli::client::{ClientOptions, HttpResponse, Server};
use crate::cli::logs::lines;
use crate::cli::{self, table};
use crate::config::CliOverrides;

const EXAMPLES: &str = "\
Examples:
  tricord query 'sum by (job) (up)'
  tricord query --explain 'sum by (job) (rate(up[5m]))'
  tricord query --tenant tricord 'rate(tricord_ingester_samples_total[1m])'
  tricord query '{service_name=\"shop\"} |= \"error\"' --since 1d --limit 20
  tricord query 'sum by (detected_level) (count_over_time({service_name=\"shop\"} | json [1h]))'
  tricord query --language logql '{service_name=\"shop\"}'
  tricord query '{ resource.service.name = \"shop\" && duration > 1s }' --since 6h
  tricord query '{ status = error } | rate() by(resource.service.name)'";

/// Runs a metric, log or trace query against a Tricord or Prometheus server and prints the result
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// PromQL, LogQL or TraceQL expression
    expression: String,
    /// Query language [default: detected from the expression; promql if ambiguous]
    #[arg(long, value_enum, hide_possible_values = true, value_name = "promql|logql|traceql")]
    language: Option<Language>,
    #[command(flatten)]
    client: ClientOptions,
    /// Evaluation time of an instant query, as RFC 3339 or Unix seconds [default: now]
    #[arg(long)]
    time: Option<String>,
    /// Start of a range query, as RFC 3339 or Unix seconds
    #[arg(long)]
    start: Option<String>,
    /// End of a range query, as RFC 3339 or Unix seconds [default: now]
    #[arg(long)]
    end: Option<String>,
    /// Length of the time range, as an alternative to --start [default for logs and traces: 1h]
    #[arg(long, value_name = "DURATION", value_parser = cli::seconds, conflicts_with = "start")]
    since: Option<Duration>,
    /// Step of a range query
    #[arg(long, default_value = "1m")]
    step: String,
    /// Maximum number of series, or of the newest log lines or traces [default for lines: 100, for traces:
    /// 20]
    #[arg(long)]
    limit: Option<u32>,
    /// Print the raw JSON response
    #[arg(long)]
    json: bool,
    /// Succeed even if shards are missing from the result or may be missing their newest writes
    #[arg(long)]
    allow_partial: bool,
    /// Run the query and print its plan as a tree, with timings and the amount of data read
    #[arg(long)]
    explain: bool,
}

/// The time range if neither `--start` nor `--since` is set.
const DEFAULT_RANGE: Duration = Duration::from_secs(3600);

type Form = Vec<(&'static str, String)>;

impl Arguments {
    /// Returns whether the flags request a range query instead of an instant query.
    fn has_range(&self) -> bool {
        self.start.is_some() || self.since.is_some()
    }

    /// Returns the parameters that PromQL and LogQL share.
    fn form(&self) -> Form {
        let limit = self.limit.map(|limit| ("limit", limit.to_string()));
        std::iter::once(("query", self.expression.clone())).chain(limit).collect()
    }

    /// Returns the endpoint and parameters for a PromQL query.
    fn promql(&self, now: jiff::Timestamp) -> Result<(&'static str, Form)> {
        let mut form = self.form();
        if self.has_range() {
            form.extend(self.range(self.end.as_ref(), now)?);
            form.push(("step", self.step.clone()));
        } else {
            ensure!(self.end.is_none(), "--end is that of a range: give --start or --since too");
            form.extend(self.time.clone().map(|time| ("time", time)));
        }
        if self.explain {
            form.push(("analyze", "true".to_owned()));
        }
        let endpoint = match (self.explain, self.has_range()) {
            (true, _) => "explain",
            (false, true) => "query_range",
            (false, false) => "query",
        };
        Ok((endpoint, form))
    }

    /// Returns the `start` and `end` parameters. The range defaults to [`DEFAULT_RANGE`].
    fn range(&self, end: Option<&String>, now: jiff::Timestamp) -> Result<[(&'static str, String); 2]> {
        let end = end.cloned().unwrap_or_else(|| now.to_string());
        let start = match &self.start {
            Some(start) => start.clone(),
            None => {
                let start = time(&end)?.checked_sub(self.since.unwrap_or(DEFAULT_RANGE));
                start.context("--since reaches back too far")?.to_string()
            }
        };
        Ok([("start", start), ("end", end)])
    }

    /// Returns the endpoint and parameters for a TraceQL query.
    fn traceql(&self, now: jiff::Timestamp) -> Result<(&'static str, Form)> {
        let makes_series = traces::makes_series(&self.expression);
        // For `--json` and `--explain`, send the query unmodified.
        let is_plain = self.json || self.explain;
        let query = if is_plain { self.expression.clone() } else { traces::with_names(&self.expression) };
        let limit = if makes_series { "maxSeries" } else { "limit" };
        let mut form: Form = vec![("q", query)];
        form.extend(self.limit.map(|most| (limit, most.to_string())));
        let endpoint = if !makes_series {
            // For a trace search, `--time` is the end of the range.
            form.extend(self.range(self.end.as_ref().or(self.time.as_ref()), now)?);
            "search"
        } else if self.has_range() {
            form.extend(self.range(self.end.as_ref(), now)?);
            form.push(("step", self.step.clone()));
            "metrics/query_range"
        } else {
            ensure!(self.end.is_none(), "--end is that of a range: give --start or --since too");
            form.extend(self.time.clone().map(|time| ("end", time)));
            "metrics/query"
        };
        if self.explain {
            form.push(("analyze", "true".to_owned()));
        }
        Ok((if self.explain { "explain" } else { endpoint }, form))
    }

    /// Returns the endpoint and parameters for a LogQL query.
    fn logql(&self) -> Result<(&'static str, Form)> {
        let (endpoint, mut form) = self.logql_query()?;
        if self.explain {
            form.push(("analyze", "true".to_owned()));
        }
        Ok((if self.explain { "explain" } else { endpoint }, form))
    }

    fn logql_query(&self) -> Result<(&'static str, Form)> {
        let (mut form, is_for_lines) = (self.form(), wants_lines(&self.expression));
        if !is_for_lines && !self.has_range() {
            ensure!(self.end.is_none(), "--end is that of a range: give --start or --since too");
            form.extend(self.time.clone().map(|time| ("time", time)));
            return Ok(("query", form));
        }
        // For a log query, `--time` is the end of the range.
        let end = self.end.as_ref().or(self.time.as_ref().filter(|_| is_for_lines));
        form.extend(end.map(|end| ("end", end.clone())));
        form.extend(self.start.clone().map(|start| ("start", start)));
        form.extend(self.since.map(|since| ("since", lines::duration(since))));
        if !is_for_lines {
            form.push(("step", self.step.clone()));
        }
        Ok(("query_range", form))
    }
}

/// Parses an RFC 3339 timestamp or Unix seconds, like the HTTP API.
pub(crate) fn time(text: &str) -> Result<jiff::Timestamp> {
    let seconds = text.parse::<f64>().ok().map(|seconds| (seconds * 1000.0).round() as i64);
    match seconds {
        Some(millis) => jiff::Timestamp::from_millisecond(millis).ok(),
        None => text.parse().ok(),
    }
    .with_context(|| format!("cannot read the time {text:?}: give RFC 3339 or seconds"))
}

/// Runs the query and prints the result.
pub(crate) async fn run(arguments: &Arguments, overrides: &CliOverrides) -> Result<()> {
    let server = arguments.client.server(overrides)?;
    let language = arguments.language.unwrap_or_else(|| Language::of(&arguments.expression));
    let answer = ask(arguments, &server, language).await?;
    if arguments.json {
        table::print(&format!("{}\n", answer.body.trim_end()))?;
    }
    let HttpResponse { url, status, body, .. } = &answer;
    let read: Value = match serde_json::from_str(body) {
        Ok(read) => read,
        // The Loki and Tempo APIs return errors as plain text.
        Err(_) if language != Language::Promql && !status.is_success() => bail!("{}", body.trim_end()),
        Err(_) => bail!("{url} answered {status} with something that is not JSON"),
    };
    // Tempo responses have no `status` and `data` envelope.
    let is_bare = language == Language::Traceql && !arguments.explain;
    if !is_bare && read["status"] != "success" {
        bail!("{}", read["error"].as_str().unwrap_or(status.as_str()));
    }
    if !arguments.json {
        let text = if is_bare { traces::render(&read)? } else { shown(arguments, &read, body)? };
        table::print(&text)?;
    }
    if guessed_wrong(arguments, language, &read) {
        tracing::warn!("no metric matches; for logs, add --language logql");
    }
    for kind in ["warnings", "infos"] {
        for note in read[kind].as_array().into_iter().flatten() {
            tracing::warn!("{}", note.as_str().unwrap_or_default());
        }
    }
    answer.whole(arguments.allow_partial)
}

/// Returns whether the user may have meant LogQL: the query was detected as PromQL, returned nothing, and is
/// also valid LogQL.
fn guessed_wrong(arguments: &Arguments, language: Language, read: &Value) -> bool {
    let is_guess = arguments.language.is_none() && language == Language::Promql && !arguments.explain;
    let is_empty = read["data"]["result"].as_array().is_some_and(Vec::is_empty);
    is_guess && is_empty && tricord_logql::parse(&arguments.expression).is_ok()
}

async fn ask(arguments: &Arguments, server: &Server, language: Language) -> Result<HttpResponse> {
    let (endpoint, form) = match language {
        Language::Promql => arguments.promql(jiff::Timestamp::now())?,
        Language::Logql => arguments.logql()?,
        Language::Traceql => arguments.traceql(jiff::Timestamp::now())?,
    };
    let form: Vec<(&str, &str)> = form.iter().map(|(name, value)| (*name, value.as_str())).collect();
    match language {
        Language::Promql => server.prometheus(endpoint, &form).await,
        // For `--json`, request Loki's default response format.
        Language::Logql if arguments.json => server.loki(endpoint, &form, &[]).await,
        Language::Logql => server.loki(endpoint, &form, &lines::HEADERS).await,
        Language::Traceql => server.tempo(endpoint, &form).await,
    }
}

/// Renders a response in human-readable form.
fn shown(arguments: &Arguments, read: &Value, body: &str) -> Result<String> {
    if arguments.explain {
        return Ok(read["data"]["text"].as_str().unwrap_or_default().to_owned());
    }
    if read["data"]["resultType"] != "streams" {
        return metrics::render(&read["data"]);
    }
    let lines = lines::read(body, false)?;
    Ok(match lines.is_empty() {
        true => "nothing\n".to_owned(),
        false => lines.iter().map(lines::Line::text).collect(),
    })
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    fn asked(line: &str) -> Result<(&'static str, String)> {
        let command = Arguments::augment_args(clap::Command::new("query").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split('~'))?;
        let arguments = Arguments::from_arg_matches(&matches)?;
        let (endpoint, form) = match Language::of(&arguments.expression) {
            Language::Promql => arguments.promql("2026-05-01T12:00:00Z".parse()?)?,
            Language::Logql => arguments.logql()?,
            Language::Traceql => arguments.traceql("2026-05-01T12:00:00Z".parse()?)?,
        };
        let form = form.iter().skip(1).map(|(name, value)| format!("{name}={value}"));
        Ok((endpoint, form.collect::<Vec<_>>().join(" ")))
    }

    #[test]
    fn times_are_those_of_each_language() {
        for (line, endpoint, form) in [
            ("up", "query", ""),
            ("up~--time~7", "query", "time=7"),
            ("up~--start~1~--end~2~--step~5s", "query_range", "start=1 end=2 step=5s"),
            ("up~--start~1", "query_range", "start=1 end=2026-05-01T12:00:00Z step=1m"),
            (
                "up~--since~1h~--limit~3",
                "query_range",
                "limit=3 start=2026-05-01T11:00:00Z end=2026-05-01T12:00:00Z step=1m",
            ),
            ("up~--explain", "explain", "analyze=true"),
            ("{a=\"b\"} |= \"c\"", "query_range", ""),
            ("{a=\"b\"} |= \"c\"~--since~2m~--time~9", "query_range", "end=9 since=120000ms"),
            ("rate({a=\"b\"} |= \"c\" [1m])", "query", ""),
            ("rate({a=\"b\"} |= \"c\" [1m])~--since~1m", "query_range", "since=60000ms step=1m"),
            ("{a=\"b\"} | json~--explain", "explain", "analyze=true"),
            ("rate({a=\"b\"} |= \"c\" [1m])~--time~7~--explain", "explain", "time=7 analyze=true"),
            ("{.a = 1}", "search", "start=2026-05-01T11:00:00Z end=2026-05-01T12:00:00Z"),
            ("{.a = 1}~--time~7200~--limit~3", "search", "limit=3 start=1970-01-01T01:00:00Z end=7200"),
            ("{} | rate()", "metrics/query", ""),
            ("{} | rate()~--time~7~--limit~3", "metrics/query", "maxSeries=3 end=7"),
            ("{} | rate()~--start~1~--end~9", "metrics/query_range", "start=1 end=9 step=1m"),
            ("{} | rate()~--explain", "explain", "analyze=true"),
        ] {
            assert_eq!(asked(line).unwrap(), (endpoint, form.to_owned()), "{line}");
        }
        for wrong in ["up~--end~2", "up~--since~1h~--end~x"] {
            assert!(asked(wrong).is_err(), "{wrong}");
        }
    }
}
