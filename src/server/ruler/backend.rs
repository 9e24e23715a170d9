//! Connects the ruler to other roles: its queries run in this process's query engine, and an ingester writes
//! its results.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_ingester::{DecodedRequest, Ingester};
use tricord_model::{Batch, Labels, Sample, SeriesBatch, Tenant};
use tricord_promql::value::{EvalGrid, QueryValue};
use tricord_proxy::Proxy;
use tricord_proxy_engine::{Error, rules};
use tricord_ruler::{BackendError, QueryBackend, SampleWriter, Temporality};
use tricord_rules::{QueryLanguage, RuleExpression};

/// Runs the ruler's queries in the proxy's query engine.
pub(super) struct ProxyQueryBackend(pub(super) Proxy);

#[async_trait::async_trait]
impl QueryBackend for ProxyQueryBackend {
    async fn evaluate_query(
        &self,
        tenants: &[Tenant],
        expression: &RuleExpression,
        grid: EvalGrid,
    ) -> Result<QueryValue, BackendError> {
        let engine = self.0.engine();
        let text = expression.text();
        let result = match (expression.language(), expression.promql()) {
            (QueryLanguage::LogQl, _) => rules::evaluate_logql(engine, tenants, text, grid).await,
            (QueryLanguage::TraceQl, _) => rules::evaluate_traceql(engine, tenants, text, grid).await,
            (QueryLanguage::PromQl, Some(expr)) => {
                rules::evaluate_promql(engine, tenants, expr, text, grid).await
            }
            (QueryLanguage::PromQl, None) => {
                Err(Error::Internal("PromQL expression has no syntax tree".to_owned()))
            }
        };
        result.map_err(classify_error)
    }

    async fn evaluate_local_query(
        &self,
        tenants: &[Tenant],
        expression: &RuleExpression,
        grid: EvalGrid,
    ) -> Result<QueryValue, BackendError> {
        let Some(expr) = expression.promql() else {
            return Err(BackendError::Permanent("expected a PromQL expression".to_owned()));
        };
        let result =
            rules::evaluate_local_promql(self.0.engine(), tenants, expr, expression.text(), grid).await;
        result.map_err(classify_error)
    }

    fn lookback_ms(&self) -> i64 {
        self.0.engine().settings().lookback_ms
    }

    fn is_federated(&self, tenants: &[Tenant]) -> bool {
        let federation = self.0.engine().federation();
        tenants.iter().any(|tenant| federation.members_for(tenant).any(|member| member.client.is_some()))
    }
}

pub(super) fn classify_error(error: Error) -> BackendError {
    match &error {
        // An internal error may be transient, for example if a node is crashing, or may be a bug. It is
        // classified as a timeout, which the ruler may retry before it fails the rule.
        Error::Timeout(_) | Error::Internal(_) => BackendError::Timeout(error.to_string()),
        Error::Canceled(_) => BackendError::Transient(error.to_string()),
        _ if error.retryable() => BackendError::Transient(error.to_string()),
        _ => BackendError::Permanent(error.to_string()),
    }
}

/// Writes the ruler's samples through the ingester.
pub(super) struct IngesterResultWriter(pub(super) Arc<Ingester>);

#[async_trait::async_trait]
impl SampleWriter for IngesterResultWriter {
    async fn write(
        &self,
        tenant: &Tenant,
        samples: Vec<(Labels, Sample)>,
        temporality: Temporality,
    ) -> Result<Option<String>, BackendError> {
        let mut series: BTreeMap<Labels, Vec<Sample>> = BTreeMap::new();
        for (labels, sample) in samples {
            series.entry(labels).or_default().push(sample);
        }

        let series = series.into_iter().map(|(labels, samples)| SeriesBatch {
            labels,
            samples,
            exemplars: Vec::new(),
            delta: temporality == Temporality::Delta,
        });
        let batch = Batch { series: series.collect(), ..Batch::default() };

        let result =
            self.0.write(tenant, DecodedRequest { batch, ..DecodedRequest::default() }, "rules").await;
        let rejected = result
            .map_err(|error| match error.retryable() {
                true => BackendError::Transient(error.to_string()),
                false => BackendError::Permanent(error.to_string()),
            })?
            .rejected;

        Ok(rejected.is_failure().then(|| match rejected.reasons.is_empty() {
            true => format!("{} samples were rejected", rejected.samples),
            false => rejected.reasons.join("; "),
        }))
    }
}
