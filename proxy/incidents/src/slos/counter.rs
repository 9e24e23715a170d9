//! Counts the bad events and all events of an SLO, in spans or with its PromQL queries.

use futures::future::try_join;
use tricord_api::types::slos::SloDefinition;
use tricord_correlation::QueryLanguage;
use tricord_correlation::period::{MINUTE_MS, Period};
use tricord_correlation::resource::{REQUEST_SPAN, ServiceId, ServiceSelectors};
use tricord_correlation::session::CorrelationSession;
use tricord_model::text::quote;
use tricord_model::{Signal, escape_regexp};
use tricord_promql::value::EvalGrid;
use tricord_proxy_engine::Error;

use super::definition::{WINDOW_PLACEHOLDER, service_of};

/// Prometheus' default.
const LOOKBACK_MS: i64 = 5 * MINUTE_MS;

/// The events of one step.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EventCounts {
    pub(super) total: f64,
    pub(super) bad: f64,
}

impl std::iter::Sum for EventCounts {
    fn sum<I: Iterator<Item = Self>>(steps: I) -> Self {
        steps.fold(Self::default(), |sum, step| Self {
            total: sum.total + step.total,
            bad: sum.bad + step.bad,
        })
    }
}

/// The queries of one SLO.
pub(super) struct EventCounter<'a> {
    session: &'a CorrelationSession<'a>,
    pub(super) language: QueryLanguage,
    pub(super) bad_query: String,
    pub(super) total_query: String,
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

impl<'a> EventCounter<'a> {
    /// Chooses the queries for `period`. It prefers the conditions that span roll-ups can serve: the names of the service
    /// and of the span.
    pub(super) async fn new(
        session: &'a CorrelationSession<'a>,
        definition: &SloDefinition,
        period: Period,
    ) -> Result<Self, Error> {
        if !definition.total_query.is_empty() {
            let [bad_query, total_query] =
                [&definition.bad_query, &definition.total_query].map(String::clone);
            return Ok(Self { session, language: QueryLanguage::Promql, bad_query, total_query });
        }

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

        let requests = format!("{} && {REQUEST_SPAN}", service.span_condition());
        let with_condition = |condition: &str| {
            let bad = match definition.latency_threshold {
                Some(threshold) => format!("(status = error || duration > {}ms)", threshold.as_millis()),
                None => "status = error".to_owned(),
            };
            let bad_query = format!("{{ {condition} && {bad} }}");
            Self {
                session,
                language: QueryLanguage::Traceql,
                bad_query,
                total_query: format!("{{ {condition} }}"),
            }
        };
        if definition.endpoint.is_empty() {
            return Ok(with_condition(&requests));
        }

        let named = with_condition(&format!("{requests} && name = {}", quote(&definition.endpoint)));
        if named.evaluate(&named.total_query, period.end_ms, period.duration_ms(), 1).await?[0] > 0.0 {
            return Ok(named);
        }
        Ok(with_condition(&format!("{requests} && {}", derived_name_condition(&definition.endpoint))))
    }

    /// Returns the shortest step that can be counted. A range of PromQL must contain several samples.
    pub(super) fn min_step_ms(&self) -> i64 {
        if self.language == QueryLanguage::Promql { LOOKBACK_MS } else { MINUTE_MS }
    }

    /// Returns the sum of a query's series in each step.
    async fn evaluate(&self, query: &str, end_ms: i64, step_ms: i64, steps: i64) -> Result<Vec<f64>, Error> {
        let period = Period::new("period", end_ms - steps * step_ms, end_ms)?;
        let series: Vec<Vec<f64>> = if self.language == QueryLanguage::Traceql {
            let query = format!("{query} | count_over_time()");
            let series = self.session.evaluate_traceql_in_steps(&query, period, steps as usize).await?;
            series.into_iter().map(|series| series.points).collect()
        } else {
            let query = query.replace(WINDOW_PLACEHOLDER, &format!("{}s", step_ms / 1000));
            let grid = EvalGrid { start_ms: period.start_ms + step_ms, end_ms, step_ms };
            let columns = self.session.evaluate_promql_with_lookback(&query, grid, LOOKBACK_MS).await?;
            columns.into_iter().map(|column| column.floats).collect()
        };

        let value =
            |points: &Vec<f64>, step: usize| points.get(step).copied().filter(|value| value.is_finite());
        let sum = |step: usize| {
            series.iter().filter_map(|points| value(points, step)).fold(0.0, |sum, value| sum + value)
        };
        Ok((0..steps as usize).map(sum).collect())
    }

    /// Returns the events in each of `steps` steps, of which the last ends at `end_ms`.
    pub(super) async fn count(
        &self,
        end_ms: i64,
        step_ms: i64,
        steps: i64,
    ) -> Result<Vec<EventCounts>, Error> {
        let (totals, bad) = try_join(
            self.evaluate(&self.total_query, end_ms, step_ms, steps),
            self.evaluate(&self.bad_query, end_ms, step_ms, steps),
        )
        .await?;

        // Extrapolation can give a new series of bad events more than the total.
        let counts =
            totals.into_iter().zip(bad).map(|(total, bad)| EventCounts { total, bad: bad.min(total) });
        Ok(counts.collect())
    }
}
