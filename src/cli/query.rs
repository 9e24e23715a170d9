//! `tricord query`: one query over HTTP, answered or explained.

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

/// Asks a running tricord (or Prometheus) one query, of metrics, logs or traces, and prints the answer
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// PromQL, LogQL or TraceQL
    expression: String,
    /// What the query is in [default: promql, unless only another one can read it]
    #[arg(long, value_enum, hide_possible_values = true, value_name = "promql|logql|traceql")]
    language: Option<Language>,
    #[command(flatten)]
    client: ClientOptions,
    /// At which time: RFC 3339 or seconds [default: now]
    #[arg(long)]
    time: Option<String>,
    /// Over a range: from when [with --step]
    #[arg(long)]
    start: Option<String>,
    /// Over a range: until when [default: now]
    #[arg(long)]
    end: Option<String>,
    /// Over a range: for how long until its end [default for lines and traces: 1h]
    #[arg(long, value_name = "DURATION", value_parser = cli::seconds, conflicts_with = "start")]
    since: Option<Duration>,
    /// Over a range: in which steps
    #[arg(long, default_value = "1m")]
    step: String,
    /// How many lines or traces, the newest ones, or how many series [default for lines: 100, for traces: 20]
    #[arg(long)]
    limit: Option<u32>,
    /// The answer as it came
    #[arg(long)]
    json: bool,
    /// Succeed even when the answer lacks shards, or may lack the newest writes of some
    #[arg(long)]
    allow_partial: bool,
    /// Runs it, and prints where the time goes: the plan as a tree, with what is read
    #[arg(long)]
    explain: bool,
}

/// How far back a query goes that does not say.
const DEFAULT_RANGE: Duration = Duration::from_secs(3600);

type Form = Vec<(&'static str, String)>;

impl Arguments {
    /// Whether numbers are asked for over a range, and not at one time.
    fn has_range(&self) -> bool {
        self.start.is_some() || self.since.is_some()
    }

    /// What PromQL and LogQL have in common.
    fn form(&self) -> Form {
        let limit = self.limit.map(|limit| ("limit", limit.to_string()));
        std::iter::once(("query", self.expression.clone())).chain(limit).collect()
    }

    /// Where PromQL is asked, and how.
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

    /// From when to when; a range that is not given is one of an hour.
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

    /// Where TraceQL is asked, and how.
    fn traceql(&self, now: jiff::Timestamp) -> Result<(&'static str, Form)> {
        let makes_series = traces::makes_series(&self.expression);
        // Whoever wants the answer as it came gets what was asked for.
        let is_plain = self.json || self.explain;
        let query = if is_plain { self.expression.clone() } else { traces::with_names(&self.expression) };
        let limit = if makes_series { "maxSeries" } else { "limit" };
        let mut form: Form = vec![("q", query)];
        form.extend(self.limit.map(|most| (limit, most.to_string())));
        let endpoint = if !makes_series {
            // Traces at a time are the newest ones before it.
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

    /// Where LogQL is asked, and how.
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
        // Lines at a time are the newest ones before it.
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

/// A time as the API takes it: RFC 3339 or seconds.
pub(crate) fn time(text: &str) -> Result<jiff::Timestamp> {
    let seconds = text.parse::<f64>().ok().map(|seconds| (seconds * 1000.0).round() as i64);
    match seconds {
        Some(millis) => jiff::Timestamp::from_millisecond(millis).ok(),
        None => text.parse().ok(),
    }
    .with_context(|| format!("cannot read the time {text:?}: give RFC 3339 or seconds"))
}

/// Asks and prints.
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
        // The APIs of Loki and Tempo tell errors as plain text.
        Err(_) if language != Language::Promql && !status.is_success() => bail!("{}", body.trim_end()),
        Err(_) => bail!("{url} answered {status} with something that is not JSON"),
    };
    // Tempo's answers have no envelope.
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

/// Whether logs may have been meant: an empty answer to what is PromQL as well as LogQL.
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
        // Whoever wants the answer as it came gets the plain form of it.
        Language::Logql if arguments.json => server.loki(endpoint, &form, &[]).await,
        Language::Logql => server.loki(endpoint, &form, &lines::HEADERS).await,
        Language::Traceql => server.tempo(endpoint, &form).await,
    }
}

/// The answer for people.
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
