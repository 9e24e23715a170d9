//! Counts the bad events and all events of an SLO, in spans or with its PromQL queries.

use futures::future::try_join;
use tricord_api::types::slos::SloDefinition;
use tricord_correlation::QueryLanguage;
use tricord_correlation::downtime::{MIN_DOWN_SHARE, STEP_MS, read_down_shares, read_sample_gaps};
use tricord_correlation::missed_requests::{MissedRequestSearch, MissedRequests};
use tricord_correlation::period::{MINUTE_MS, Period};
use tricord_correlation::resource::{REQUEST_SPAN, ServiceId, ServiceSelectors};
use tricord_correlation::session::CorrelationSession;
use tricord_engine::Error;
use tricord_model::text::quote;
use tricord_model::{Signal, escape_regexp};

use super::definition::{period_ms, period_until, service_of};
use super::increments::{CountedSteps, CounterQuery, LOOKBACK_MS};

/// Longer periods are split, because the memory of a join grows with its steps.
const MAX_QUERY_STEPS: i64 = 1_440;

/// The events of one step.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EventCounts {
    pub(super) total: f64,
    pub(super) bad: f64,
}

impl EventCounts {
    /// Adds up steps. An impossible sum is corrected without losing a bad event.
    pub(super) fn sum(steps: impl Iterator<Item = Self>) -> Self {
        let sum = steps.fold(Self::default(), |sum, step| Self {
            total: sum.total + step.total,
            bad: sum.bad + step.bad,
        });
        let bad = sum.bad.max(0.0);
        Self { total: sum.total.max(bad), bad }
    }
}

/// The queries of one SLO.
pub(super) struct EventCounter<'a> {
    session: &'a CorrelationSession<'a>,
    name: &'a str,
    period_ms: i64,
    pub(super) language: QueryLanguage,
    pub(super) bad_query: String,
    pub(super) total_query: String,
    /// The parsed `total_query` and `bad_query`, if they are PromQL.
    increments: Option<[CounterQuery; 2]>,
    /// The calls that did not reach the service are added to the results of both queries.
    missed: MissedRequests,
}

/// The sum of a query's series in each step, if any series has a value.
type StepSums = Vec<Option<f64>>;

fn sum_series(series: &[Vec<f64>], steps: i64) -> StepSums {
    let sum = |step: usize| {
        series
            .iter()
            .filter_map(|points| points.get(step).copied())
            .filter(|value| value.is_finite())
            .reduce(|a, b| a + b)
    };
    (0..steps as usize).map(sum).collect()
}

/// Returns the condition for the spans of an endpoint, whose name may include the route or masked IDs.
fn derived_name_condition(endpoint: &str) -> String {
    let pattern = endpoint.split("{id}").map(escape_regexp).collect::<Vec<_>>().join("[0-9a-fA-F-]+");
    let mut alternatives = vec![format!("name = {}", quote(endpoint))];
    alternatives.extend(endpoint.contains("{id}").then(|| format!("name =~ {}", quote(&pattern))));

    let with_route = endpoint.split_once(" /").map(|(name, path)| (quote(name), quote(&format!("/{path}"))));
    alternatives
        .extend(with_route.map(|(name, route)| format!("(name = {name} && span.http.route = {route})")));
    format!("({})", alternatives.join(" || "))
}

/// Returns the service of an SLO. Roll-ups can serve only its name, so the other fields are omitted if that is unique.
async fn identify_service(
    session: &CorrelationSession<'_>,
    definition: &SloDefinition,
    period: Period,
) -> Result<ServiceId, Error> {
    let mut service = service_of(definition);
    let by_name = ServiceId { name: service.name.clone(), ..ServiceId::default() };
    if service != by_name {
        let entries = session.list_resources(period).await?;
        let mut namesakes = entries
            .iter()
            .filter(|entry| entry.signal == Signal::Traces && entry.resource.service == service.name);
        if namesakes.all(|entry| service.matches(&ServiceId::from(&entry.resource))) {
            service = by_name;
        }
    }
    Ok(service)
}

/// Returns the condition for the requests in `period`, in a form that roll-ups can serve if that is possible.
async fn select_requests(
    session: &CorrelationSession<'_>,
    service: &ServiceId,
    definition: &SloDefinition,
    period: Period,
) -> Result<String, Error> {
    let endpoint = &definition.endpoint;
    let mut requests = format!("{} && {REQUEST_SPAN}", service.span_condition());
    // A synthetic check or a script only makes calls.
    let roots = format!("{} && nestedSetParent < 0", service.span_condition());
    if !session.has_spans(&requests, period).await?
        && session.has_spans(&roots, period).await?
        && !session.has_spans(&requests, period_until(definition, period.end_ms)?).await?
    {
        requests = roots;
    }
    if endpoint.is_empty() {
        return Ok(requests);
    }

    let with_name = |name: &str| format!("{requests} && name = {}", quote(name));
    let has_derived_names = match endpoint.split_once(" /") {
        _ if endpoint.contains("{id}") => true,
        Some((method, _)) => session.has_spans(&with_name(method), period).await?,
        None => false,
    };
    Ok(if has_derived_names {
        format!("{requests} && {}", derived_name_condition(endpoint))
    } else {
        with_name(endpoint)
    })
}

impl<'a> EventCounter<'a> {
    /// Chooses the queries for `period`.
    pub(super) async fn new(
        search: MissedRequestSearch<'a>,
        name: &'a str,
        definition: &SloDefinition,
        period: Period,
    ) -> Result<Self, Error> {
        let session = search.session;
        let counter = Self {
            session,
            name,
            period_ms: period_ms(definition),
            language: QueryLanguage::Promql,
            bad_query: definition.bad_query.clone(),
            total_query: definition.total_query.clone(),
            increments: None,
            missed: MissedRequests::default(),
        };
        if !counter.total_query.is_empty() {
            let increments =
                Some([CounterQuery::new(&counter.total_query)?, CounterQuery::new(&counter.bad_query)?]);
            return Ok(Self { increments, ..counter });
        }

        let service = identify_service(session, definition, period).await?;
        let requests = select_requests(session, &service, definition, period).await?;
        let bad = match definition.latency_threshold.map(|threshold| threshold.0.as_nanos()) {
            Some(ns) if ns % 1_000_000 == 0 => format!("(status = error || duration > {}ms)", ns / 1_000_000),
            Some(ns) => format!("(status = error || duration > {ns}ns)"),
            None => "status = error".to_owned(),
        };
        let missed = search.run(&service, &definition.endpoint, &requests, period).await;

        Ok(Self {
            language: QueryLanguage::Traceql,
            bad_query: format!("{{ {requests} && {bad} }}"),
            total_query: format!("{{ {requests} }}"),
            missed: session
                .skip_over_limit(&format!("the outages of SLO {name}"), missed)?
                .unwrap_or_default(),
            ..counter
        })
    }

    /// Adds a warning that names the SLO.
    pub(super) fn warn(&self, problem: &str) {
        self.session.warn(format!("SLO {}: {problem}", self.name));
    }

    /// Returns the time for which the counters of the SLO were not collected.
    async fn measure_gaps_ms(&self, total_query: &CounterQuery, period: Period) -> Result<i64, Error> {
        let targets = total_query.select_targets();
        let mut shares = Vec::new();
        if !targets.is_empty() {
            shares = read_down_shares(self.session, &targets, period).await?;
        }

        let counters = total_query.select_counters();
        if !counters.is_empty() && shares.iter().all(|share| share.is_nan()) {
            let result = read_sample_gaps(self.session, &counters, period).await;
            let what = format!("the outages of SLO {}", self.name);
            shares = self.session.skip_over_limit(&what, result)?.unwrap_or_default();
        }

        let since_start = shares.into_iter().skip_while(|share| share.is_nan());
        let gaps = since_start.map(|share| if share.is_nan() { 1.0 } else { share });
        Ok((gaps.filter(|share| *share >= MIN_DOWN_SHARE).sum::<f64>() * STEP_MS as f64) as i64)
    }

    /// Warns about the events that cannot be counted exactly. Returns the time that may have an uncounted outage.
    pub(super) async fn check_unknown_events(&self, period: Period) -> Result<i64, Error> {
        let MissedRequests { estimated_steps, silent_steps, .. } = &self.missed;
        if *estimated_steps > 0 {
            self.warn(&format!("in {estimated_steps} steps of 5 minutes, the calls that did not reach the service are estimated"));
        }

        let (unknown_ms, problem) = match &self.increments {
            Some([total_query, _]) => {
                (self.measure_gaps_ms(total_query, period).await?, "its counters were not collected")
            }
            None => (*silent_steps as i64 * STEP_MS, "the service had no requests"),
        };
        if unknown_ms > 0 {
            self.warn(&format!(
                "{problem} for {} minutes, which may have been an outage; to count such outages, define the SLO on the metrics \
                 of a load balancer",
                (unknown_ms + MINUTE_MS / 2) / MINUTE_MS
            ));
        }
        Ok(unknown_ms)
    }

    /// Returns the shortest step that can be counted. A range of PromQL must contain several samples.
    pub(super) fn min_step_ms(&self) -> i64 {
        if self.language == QueryLanguage::Promql { LOOKBACK_MS } else { MINUTE_MS }
    }

    async fn count_spans(&self, period: Period, steps: i64) -> Result<Vec<EventCounts>, Error> {
        let evaluate = async |query: &str| {
            let query = format!("{query} | count_over_time()");
            let series = self.session.evaluate_traceql_in_steps(&query, period, steps as usize).await?;
            Ok::<_, Error>(sum_series(&Vec::from_iter(series.into_iter().map(|series| series.points)), steps))
        };
        let (totals, bad) = try_join(evaluate(&self.total_query), evaluate(&self.bad_query)).await?;
        let mut counts = combine(&totals, &bad);

        for (counts, step) in counts.iter_mut().zip(period.slices(steps)) {
            for (_, missed) in self.missed.calls.range(step.start_ms + 1..=step.end_ms) {
                counts.total += missed;
                counts.bad += missed;
            }
        }
        Ok(counts)
    }

    async fn count_increments(
        &self,
        [total_query, bad_query]: &[CounterQuery; 2],
        period: Period,
        steps: i64,
        max_gap_ms: i64,
    ) -> Result<Vec<EventCounts>, Error> {
        let metrics = total_query.metrics().chain(bad_query.metrics()).collect();

        // A join applies at the end of each step, so its steps must not be longer than the lookback.
        let step_s = period.duration_ms() / steps / 1000;
        let has_join = total_query.has_instant_selectors() || bad_query.has_instant_selectors();
        let is_short = |parts: &i64| step_s % parts == 0 && step_s / parts * 1000 <= LOOKBACK_MS;
        let parts = if has_join { (1..step_s).find(is_short).unwrap_or(1) } else { 1 };

        let step_ms = step_s / parts * 1000;

        let evaluate = async |query: &CounterQuery| {
            let mut sums = StepSums::new();
            for start_ms in (period.start_ms..period.end_ms).step_by((MAX_QUERY_STEPS * step_ms) as usize) {
                let period =
                    Period { start_ms, end_ms: period.end_ms.min(start_ms + MAX_QUERY_STEPS * step_ms) };
                let counted = CountedSteps {
                    period,
                    step_ms,
                    max_gap_ms,
                    history_ms: self.period_ms.max(max_gap_ms),
                    metrics: &metrics,
                };
                let columns = query.evaluate(self.session, &counted).await?;
                let series = Vec::from_iter(columns.into_iter().map(|column| column.floats));
                sums.extend(sum_series(&series, period.duration_ms() / step_ms));
            }

            let merged =
                sums.chunks(parts as usize).map(|sums| sums.iter().flatten().copied().reduce(|a, b| a + b));
            Ok::<StepSums, Error>(merged.collect())
        };
        let (totals, bad) = try_join(evaluate(total_query), evaluate(bad_query)).await?;

        if period.duration_ms() == self.period_ms {
            self.check_results(&totals, &bad);
        }
        Ok(combine(&totals, &bad))
    }

    /// Warns if the results of a whole period suggest a mistake in the queries.
    fn check_results(&self, totals: &StepSums, bad: &StepSums) {
        let total: f64 = totals.iter().flatten().sum();
        match bad.iter().flatten().copied().reduce(|a, b| a + b) {
            None if total > 0.0 => self.warn(
                "bad_query has no result, so all events count as good; check its names and bucket bounds, or append `or vector(0)`",
            ),
            Some(bad) if bad <= -1.0 || bad >= total + 1.0 => {
                self.warn(&format!("bad_query counts {bad:.0} of {total:.0} events, which is impossible; check both queries"));
            }
            _ => {}
        }
    }

    /// Returns the events in each of `steps` steps, of which the last ends at `end_ms`. The increments of a counter in a
    /// gap of up to `max_gap_ms` count at the end of the gap.
    #[tricord_runtime::boxed_future]
    pub(super) async fn count(
        &self,
        end_ms: i64,
        step_ms: i64,
        steps: i64,
        max_gap_ms: i64,
    ) -> Result<Vec<EventCounts>, Error> {
        let period = Period::new("period", end_ms - steps * step_ms, end_ms)?;
        match &self.increments {
            Some(queries) => self.count_increments(queries, period, steps, max_gap_ms).await,
            None => self.count_spans(period, steps).await,
        }
    }
}

/// Pairs the results of both queries. Counters that are scraped at different times can disagree within a step.
fn combine(totals: &StepSums, bad: &StepSums) -> Vec<EventCounts> {
    let pairs = totals.iter().zip(bad);
    pairs.map(|(total, bad)| EventCounts { total: total.unwrap_or(0.0), bad: bad.unwrap_or(0.0) }).collect()
}
