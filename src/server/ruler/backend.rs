//! Connects the ruler to other roles: its queries run in this process's query engine, and an ingester writes
//! its results.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use tricord_ingester::{Decoded, Ingester};
use tricord_model::{Batch, Labels, Sample, SeriesBatch, Tenant};
use tricord_promql::value::{Grid, QueryValue};
use tricord_proxy::Proxy;
use tricord_proxy_engine::alert_evidence::{FoundTrace, newest_lines, newest_traces};
use tricord_proxy_engine::{Error, rules};
use tricord_ruler::{Failure, Queries, Store, Trace};
use tricord_rules::{Expression, Language};

/// Runs the ruler's queries in the proxy's query engine.
pub(super) struct Answers(pub(super) Proxy);

#[async_trait::async_trait]
impl Queries for Answers {
    async fn ask(
        &self,
        tenants: &[Tenant],
        expression: &Expression,
        grid: Grid,
    ) -> Result<QueryValue, Failure> {
        let (engine, text) = (self.0.engine(), expression.text());
        let answer = match (expression.language(), expression.promql()) {
            (Language::LogQl, _) => rules::logql(engine, tenants, text, grid).await,
            (Language::TraceQl, _) => rules::traceql(engine, tenants, text, grid).await,
            (Language::PromQl, Some(expr)) => rules::promql(engine, tenants, expr, text, grid).await,
            (Language::PromQl, None) => Err(Error::Internal("an expression without its tree".to_owned())),
        };
        answer.map_err(failure)
    }

    async fn traces(
        &self,
        tenants: &[Tenant],
        query: &str,
        time_ms: Range<i64>,
        limit: u32,
    ) -> Result<Vec<Trace>, Failure> {
        let found = newest_traces(self.0.engine(), tenants, query, time_ms, limit).await.map_err(failure)?;
        let trace = |FoundTrace { id, duration_ms, attributes }| Trace { id, duration_ms, attributes };
        Ok(found.into_iter().map(trace).collect())
    }

    async fn lines(
        &self,
        tenants: &[Tenant],
        query: &str,
        time_ms: Range<i64>,
        limit: u32,
    ) -> Result<Vec<String>, Failure> {
        newest_lines(self.0.engine(), tenants, query, time_ms, limit).await.map_err(failure)
    }
}

fn failure(error: Error) -> Failure {
    match &error {
        // An internal error may be transient, for example from a node that is crashing, or may be a bug.
        Error::Timeout(_) | Error::Internal(_) => Failure::Slow(error.to_string()),
        Error::Canceled(_) => Failure::Passing(error.to_string()),
        _ if error.retryable() => Failure::Passing(error.to_string()),
        _ => Failure::Lasting(error.to_string()),
    }
}

/// Writes the ruler's samples through the ingester.
pub(super) struct Results(pub(super) Arc<Ingester>);

#[async_trait::async_trait]
impl Store for Results {
    async fn write(
        &self,
        tenant: &Tenant,
        samples: Vec<(Labels, Sample)>,
    ) -> Result<Option<String>, Failure> {
        let mut series: BTreeMap<Labels, Vec<Sample>> = BTreeMap::new();
        for (labels, sample) in samples {
            series.entry(labels).or_default().push(sample);
        }
        let series = series.into_iter().map(|(labels, samples)| SeriesBatch {
            labels,
            samples,
            exemplars: Vec::new(),
            delta: false,
        });
        let batch = Batch { series: series.collect(), ..Batch::default() };
        let written = self.0.write(tenant, Decoded { batch, ..Decoded::default() }, "rules").await;
        let rejected = written
            .map_err(|error| match error.retryable() {
                true => Failure::Passing(error.to_string()),
                false => Failure::Lasting(error.to_string()),
            })?
            .rejected;
        Ok(rejected.fails().then(|| match rejected.reasons.is_empty() {
            true => format!("{} samples were refused", rejected.samples),
            false => rejected.reasons.join("; "),
        }))
    }
}
