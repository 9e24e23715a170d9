//! `tricord query`: runs or explains one query over HTTP.

mod language;
mod metrics;
mod traces;

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use tricord_api::Endpoint;
use tricord_api::client::prometheus::{QueryExplanation, QueryResult};
use tricord_api::client::{decode, decode_data};
use tricord_api::routes::{loki, prometheus, tempo};

use self::language::{QueryLanguage, is_log_query};
use crate::ServerConfig;
use crate::client::{ApiClient, ClientOptions, HttpResponse};
use crate::logs::lines;
use crate::table;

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
pub struct QueryArguments {
    /// PromQL, LogQL or TraceQL expression
    expression: String,
    /// Query language [default: detected from the expression; promql if ambiguous]
    #[arg(long, value_enum, hide_possible_values = true, value_name = "promql|logql|traceql")]
    language: Option<QueryLanguage>,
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
    #[arg(long, value_name = "DURATION", value_parser = crate::parse_duration, conflicts_with = "start")]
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

type QueryParams = Vec<(&'static str, String)>;

impl QueryArguments {
    /// Returns whether the flags request a range query instead of an instant query.
    fn has_range(&self) -> bool {
        self.start.is_some() || self.since.is_some()
    }

    /// Returns the parameters that PromQL and LogQL share.
    fn common_params(&self) -> QueryParams {
        let limit = self.limit.map(|limit| ("limit", limit.to_string()));
        std::iter::once(("query", self.expression.clone())).chain(limit).collect()
    }

    /// Returns the endpoint and parameters for a PromQL query.
    fn promql_request(&self, now: jiff::Timestamp) -> Result<(&'static Endpoint, QueryParams)> {
        let mut params = self.common_params();
        if self.has_range() {
            params.extend(self.range_params(self.end.as_ref(), now)?);
            params.push(("step", self.step.clone()));
        } else {
            ensure!(self.end.is_none(), "--end requires --start or --since");
            params.extend(self.time.clone().map(|time| ("time", time)));
        }
        if self.explain {
            params.push(("analyze", "true".to_owned()));
        }
        let endpoint = match (self.explain, self.has_range()) {
            (true, _) => &prometheus::EXPLAIN,
            (false, true) => &prometheus::QUERY_RANGE,
            (false, false) => &prometheus::QUERY,
        };
        Ok((endpoint, params))
    }

    /// Returns the `start` and `end` parameters. The range defaults to [`DEFAULT_RANGE`].
    fn range_params(
        &self,
        end: Option<&String>,
        now: jiff::Timestamp,
    ) -> Result<[(&'static str, String); 2]> {
        let end = end.cloned().unwrap_or_else(|| now.to_string());
        let start = match &self.start {
            Some(start) => start.clone(),
            None => {
                let start = parse_time(&end)?.checked_sub(self.since.unwrap_or(DEFAULT_RANGE));
                start.context("--since is too large")?.to_string()
            }
        };
        Ok([("start", start), ("end", end)])
    }

    /// Returns the endpoint and parameters for a TraceQL query.
    fn traceql_request(&self, now: jiff::Timestamp) -> Result<(&'static Endpoint, QueryParams)> {
        let is_metric_query = traces::is_metric_query(&self.expression);
        // For `--json` and `--explain`, send the query unmodified.
        let is_raw_output = self.json || self.explain;
        let query =
            if is_raw_output { self.expression.clone() } else { traces::with_span_names(&self.expression) };
        let limit_param = if is_metric_query { "maxSeries" } else { "limit" };
        let mut params: QueryParams = vec![("q", query)];
        params.extend(self.limit.map(|count| (limit_param, count.to_string())));
        let endpoint = if !is_metric_query {
            // For a trace search, `--time` is the end of the range.
            params.extend(self.range_params(self.end.as_ref().or(self.time.as_ref()), now)?);
            &tempo::SEARCH
        } else if self.has_range() {
            params.extend(self.range_params(self.end.as_ref(), now)?);
            params.push(("step", self.step.clone()));
            &tempo::QUERY_RANGE
        } else {
            ensure!(self.end.is_none(), "--end requires --start or --since");
            params.extend(self.time.clone().map(|time| ("end", time)));
            &tempo::QUERY
        };
        if self.explain {
            params.push(("analyze", "true".to_owned()));
        }
        Ok((if self.explain { &tempo::EXPLAIN } else { endpoint }, params))
    }

    /// Returns the endpoint and parameters for a LogQL query.
    fn logql_request(&self) -> Result<(&'static Endpoint, QueryParams)> {
        let (endpoint, mut params) = self.logql_query_request()?;
        if self.explain {
            params.push(("analyze", "true".to_owned()));
        }
        Ok((if self.explain { &loki::EXPLAIN } else { endpoint }, params))
    }

    fn logql_query_request(&self) -> Result<(&'static Endpoint, QueryParams)> {
        let (mut params, is_log_query) = (self.common_params(), is_log_query(&self.expression));
        if !is_log_query && !self.has_range() {
            ensure!(self.end.is_none(), "--end requires --start or --since");
            params.extend(self.time.clone().map(|time| ("time", time)));
            return Ok((&loki::QUERY, params));
        }
        // For a log query, `--time` is the end of the range.
        let end = self.end.as_ref().or(self.time.as_ref().filter(|_| is_log_query));
        params.extend(end.map(|end| ("end", end.clone())));
        params.extend(self.start.clone().map(|start| ("start", start)));
        params.extend(self.since.map(|since| ("since", lines::format_duration(since))));
        if !is_log_query {
            params.push(("step", self.step.clone()));
        }
        Ok((&loki::QUERY_RANGE, params))
    }
}

/// Parses an RFC 3339 timestamp or Unix seconds, like the HTTP API.
pub(crate) fn parse_time(text: &str) -> Result<jiff::Timestamp> {
    let unix_ms = text.parse::<f64>().ok().map(|seconds| (seconds * 1000.0).round() as i64);
    match unix_ms {
        Some(millis) => jiff::Timestamp::from_millisecond(millis).ok(),
        None => text.parse().ok(),
    }
    .with_context(|| format!("invalid time {text:?}; use RFC 3339 or Unix seconds"))
}

/// Runs the query and prints the result.
pub async fn run(arguments: &QueryArguments, overrides: &dyn ServerConfig) -> Result<()> {
    let server = arguments.client.api_client(overrides)?;
    let language = arguments.language.unwrap_or_else(|| QueryLanguage::detect(&arguments.expression));
    let response = send_query(arguments, &server, language).await?;
    if arguments.json {
        table::print(&format!("{}\n", response.body.trim_end()))?;
    }

    let HttpResponse { status, body, .. } = &response;
    match response.ensure_json() {
        // The Loki and Tempo APIs return errors as plain text.
        Err(_) if language != QueryLanguage::Promql && !status.is_success() => bail!("{}", body.trim_end()),
        result => result?,
    }

    // Tempo responses have no `status` and `data` envelope.
    let has_envelope = language != QueryLanguage::Traceql || arguments.explain;
    let outcome = response.outcome();
    if has_envelope && !outcome.is_success() {
        bail!("{}", outcome.error.as_deref().unwrap_or(status.as_str()));
    }

    if !arguments.json {
        table::print(&render_response(arguments, language, body.as_bytes())?)?;
    }
    if may_be_log_query(arguments, language, body.as_bytes()) {
        tracing::warn!("no metric matches; for logs, add --language logql");
    }
    for annotation in outcome.into_annotations() {
        tracing::warn!("{annotation}");
    }
    response.ensure_complete(arguments.allow_partial)
}

/// Returns whether the user may have meant LogQL: the query was detected as PromQL, returned nothing, and is
/// also valid LogQL.
fn may_be_log_query(arguments: &QueryArguments, language: QueryLanguage, body: &[u8]) -> bool {
    let is_guess = arguments.language.is_none() && language == QueryLanguage::Promql && !arguments.explain;
    let is_empty = || QueryResult::from_body(body).is_ok_and(|result| result.is_empty());
    is_guess && tricord_logql::parse(&arguments.expression).is_ok() && is_empty()
}

async fn send_query(
    arguments: &QueryArguments,
    server: &ApiClient,
    language: QueryLanguage,
) -> Result<HttpResponse> {
    let (endpoint, params) = match language {
        QueryLanguage::Promql => arguments.promql_request(jiff::Timestamp::now())?,
        QueryLanguage::Logql => arguments.logql_request()?,
        QueryLanguage::Traceql => arguments.traceql_request(jiff::Timestamp::now())?,
    };

    let request = endpoint.request(&()).params(&params);
    let request = match language {
        QueryLanguage::Traceql => request,
        // For `--json`, request Loki's default response format.
        QueryLanguage::Logql if !arguments.json => request.into_form().with_headers(&lines::REQUEST_HEADERS),
        QueryLanguage::Promql | QueryLanguage::Logql => request.into_form(),
    };
    server.fetch(request).await
}

/// Renders a response in human-readable form.
fn render_response(arguments: &QueryArguments, language: QueryLanguage, body: &[u8]) -> Result<String> {
    if arguments.explain {
        return Ok(decode_data::<QueryExplanation>(body)?.text);
    }
    if language == QueryLanguage::Traceql {
        return traces::render(&decode(body)?);
    }

    let text = match QueryResult::from_body(body)? {
        QueryResult::Scalar(point) | QueryResult::String(point) => point.value + "\n",
        QueryResult::Matrix(series) => metrics::render_matrix(&series),
        result if result.is_empty() => "no results\n".to_owned(),
        QueryResult::Vector(series) => metrics::render_vector(&series),
        QueryResult::Streams(streams) => {
            lines::merge_streams(streams, false)?.iter().map(lines::LogLine::to_text).collect()
        }
    };
    Ok(text)
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    fn build_request(line: &str) -> Result<(&'static str, String)> {
        let command = QueryArguments::augment_args(clap::Command::new("query").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split('~'))?;
        let arguments = QueryArguments::from_arg_matches(&matches)?;
        let (endpoint, params) = match QueryLanguage::detect(&arguments.expression) {
            QueryLanguage::Promql => arguments.promql_request("2026-05-01T12:00:00Z".parse()?)?,
            QueryLanguage::Logql => arguments.logql_request()?,
            QueryLanguage::Traceql => arguments.traceql_request("2026-05-01T12:00:00Z".parse()?)?,
        };
        let params = params.iter().skip(1).map(|(name, value)| format!("{name}={value}"));
        Ok((endpoint.route.paths[0].trim_start_matches('/'), params.collect::<Vec<_>>().join(" ")))
    }

    #[test]
    fn maps_time_flags_to_parameters_per_language() {
        for (line, endpoint, params) in [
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
            assert_eq!(build_request(line).unwrap(), (endpoint, params.to_owned()), "{line}");
        }
        for invalid in ["up~--end~2", "up~--since~1h~--end~x"] {
            assert!(build_request(invalid).is_err(), "{invalid}");
        }
    }
}
