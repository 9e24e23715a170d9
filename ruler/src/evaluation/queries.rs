//! Runs the queries of a rule group, for the group's tenants.

use std::time::Instant;

use tricord_model::Tenant;
use tricord_promql::value::EvalGrid;
use tricord_rules::{MetricReader, QueryLanguage, RuleExpression, RuleGroup, VectorElement, samples_at_step};

use super::GroupEvaluator;
use crate::backend::{BackendError, QueryOutput, QueryScope};

impl GroupEvaluator {
    pub(crate) async fn run_query(
        &self,
        group: &RuleGroup,
        expression: &RuleExpression,
        grid: EvalGrid,
        scope: QueryScope,
    ) -> Result<QueryOutput, BackendError> {
        let tenants = self.tenants(group)?;
        let outage = self.context.outage_backoff.lock().reason(&self.key.tenant, Instant::now());
        if let Some(reason) = outage {
            return Err(BackendError::Transient(reason));
        }

        let result = self.query_without_backoff(group, expression, grid, scope).await;
        // An unavailable member of a federation must not delay the rules that do not read it.
        if let Err(BackendError::Transient(reason)) = &result
            && !self.context.queries.is_federated(&tenants)
        {
            self.context.outage_backoff.lock().record(&self.key.tenant, reason, Instant::now());
        }
        result
    }

    /// Like [`Self::run_query`], but a failure does not hold back the queries of other rules.
    pub(crate) async fn query_without_backoff(
        &self,
        group: &RuleGroup,
        expression: &RuleExpression,
        grid: EvalGrid,
        scope: QueryScope,
    ) -> Result<QueryOutput, BackendError> {
        let tenants = self.tenants(group)?;
        let reader = MetricReader {
            tenants: &tenants,
            query_offset_ms: group.query_offset_ms.unwrap_or(self.context.settings().query_offset_ms),
            lookback_ms: self.context.queries.lookback_ms(),
        };
        let adapted = self.context.scheduled_metrics.read().adapt(expression, reader);
        let expression = adapted.as_ref().unwrap_or(expression);

        // The provided alerts are about this cluster, and must work while a member of its federation is unavailable.
        let scope = if self.key.is_provided() { QueryScope::Local } else { scope };
        self.context.queries.evaluate_query(&tenants, expression, grid, scope).await
    }

    /// Returns the tenants whose data the group queries.
    pub(crate) fn tenants(&self, group: &RuleGroup) -> Result<Vec<Tenant>, BackendError> {
        if group.source_tenants.is_empty() {
            return Ok(vec![self.key.tenant.clone()]);
        }
        let tenants = group.source_tenants.iter().map(|name| Tenant::new(name));
        tenants
            .collect::<Result<_, _>>()
            .map_err(|error| BackendError::Permanent(format!("source_tenants: {error}")))
    }

    /// Runs a PromQL query from an alert template at the evaluation time.
    pub(crate) async fn run_template_query(
        &self,
        group: &RuleGroup,
        text: &str,
        eval_ms: i64,
    ) -> Result<Vec<VectorElement>, String> {
        let expression = RuleExpression::parse(text, Some(QueryLanguage::PromQl))?;
        let output =
            self.run_query(group, &expression, EvalGrid::instant(eval_ms), QueryScope::AllMembers).await?;
        samples_at_step(&output.value, 0).map_err(|error| error.0)
    }
}
