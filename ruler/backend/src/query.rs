//! Runs the ruler's queries in the query engine of this process.

use std::sync::Arc;

use tricord_model::Tenant;
use tricord_promql::value::{EvalGrid, QueryValue};
use tricord_proxy_engine::{Engine, Error, rules};
use tricord_ruler::{BackendError, QueryBackend};
use tricord_rules::{QueryLanguage, RuleExpression};

/// Runs the ruler's queries in the proxy's query engine.
pub struct ProxyQueryBackend(pub Arc<Engine>);

#[async_trait::async_trait]
impl QueryBackend for ProxyQueryBackend {
    async fn evaluate_query(
        &self,
        tenants: &[Tenant],
        expression: &RuleExpression,
        grid: EvalGrid,
    ) -> Result<QueryValue, BackendError> {
        let engine = &self.0;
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
        let result = rules::evaluate_local_promql(&self.0, tenants, expr, expression.text(), grid).await;
        result.map_err(classify_error)
    }

    fn lookback_ms(&self) -> i64 {
        self.0.settings().lookback_ms
    }

    fn is_federated(&self, tenants: &[Tenant]) -> bool {
        let federation = self.0.federation();
        tenants.iter().any(|tenant| federation.members_for(tenant).any(|member| member.client.is_some()))
    }
}

pub(crate) fn classify_error(error: Error) -> BackendError {
    match &error {
        // An internal error may be transient, for example if a node is crashing, or may be a bug. It is
        // classified as a timeout, which the ruler may retry before it fails the rule.
        Error::Timeout(_) | Error::Internal(_) => BackendError::Timeout(error.to_string()),
        Error::Canceled(_) => BackendError::Transient(error.to_string()),
        _ if error.retryable() => BackendError::Transient(error.to_string()),
        _ => BackendError::Permanent(error.to_string()),
    }
}
