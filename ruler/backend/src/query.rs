//! Runs the ruler's queries in the query engine of this process.

use std::sync::Arc;

use tricord_agent_control::{ControlPlane, reads_span_metrics};
use tricord_engine::federation::SkippedMemberPolicy;
use tricord_engine::{Engine, Error, deletion_log, promql, rules};
use tricord_model::{DeletionSpec, DeletionTarget, RecordedDeletion, Tenant};
use tricord_promql::value::EvalGrid;
use tricord_ruler::{BackendError, QueryBackend, QueryOutput, QueryScope};
use tricord_rules::{QueryLanguage, RuleExpression};

/// Runs the ruler's queries in the proxy's query engine.
pub struct ProxyQueryBackend {
    /// Runs the queries.
    pub engine: Arc<Engine>,
    /// Provides the warnings about counts of spans.
    pub control_plane: Arc<ControlPlane>,
}

#[async_trait::async_trait]
impl QueryBackend for ProxyQueryBackend {
    async fn evaluate_query(
        &self,
        tenants: &[Tenant],
        expression: &RuleExpression,
        grid: EvalGrid,
        scope: QueryScope,
    ) -> Result<QueryOutput, BackendError> {
        let engine = &self.engine;
        let context = rules::create_context(engine, tenants).map_err(classify_error)?;
        let context = match scope {
            QueryScope::AllMembers => context.with_skipped_member_policy(SkippedMemberPolicy::Reject),
            QueryScope::ReadableMembers | QueryScope::EachReadableMember => {
                context.with_skipped_member_policy(SkippedMemberPolicy::Warn)
            }
            QueryScope::AvailableMembers => context.with_missing_members(),
            QueryScope::Local => context.without_federation(),
        };

        let text = expression.text();
        let mut sampling_warning = None;
        let result = match (expression.language(), expression.promql()) {
            (QueryLanguage::LogQl, _) => rules::evaluate_logql(engine, context.clone(), text, grid).await,
            (QueryLanguage::TraceQl, _) => {
                rules::evaluate_traceql(engine, context.clone(), &expression.query_text(), grid).await
            }
            (QueryLanguage::PromQl, Some(expr)) => {
                let result = rules::evaluate_promql(engine, context.clone(), expr, text, grid).await;
                if result.is_ok() && reads_span_metrics(expr) {
                    let range = promql::expr_read_range(expr, grid, self.lookback_ms());
                    sampling_warning = self.control_plane.rule_sampling_warning(&context, range).await;
                }
                result
            }
            (QueryLanguage::PromQl, None) => {
                Err(Error::Internal("PromQL expression has no syntax tree".to_owned()))
            }
        };
        let mut result = result.map_err(classify_error)?;
        if scope == QueryScope::EachReadableMember {
            result = result.without_skipped_members(&context);
        }

        let rules::RuleValue { value, missing_members } = result;
        let mut warnings = context.warnings();
        warnings.extend(sampling_warning);
        Ok(QueryOutput { value, warnings, missing_members })
    }

    async fn last_delete_ms(&self, tenants: &[Tenant], since_ms: i64) -> Result<Option<i64>, BackendError> {
        let deletes = list_sample_deletes(&self.engine, tenants, since_ms).await.map_err(classify_error)?;
        Ok(deletes.last().map(|(time_ms, _)| *time_ms))
    }

    fn lookback_ms(&self) -> i64 {
        self.engine.settings().lookback_ms
    }

    fn is_federated(&self, tenants: &[Tenant]) -> bool {
        let federation = self.engine.federation();
        tenants.iter().any(|tenant| federation.members_for(tenant).any(|member| member.client.is_some()))
    }
}

/// Returns the requests to delete samples of `tenants` from `since_ms` on, with their times, oldest first.
pub(crate) async fn list_sample_deletes(
    engine: &Engine,
    tenants: &[Tenant],
    since_ms: i64,
) -> Result<Vec<(i64, DeletionSpec)>, Error> {
    let deletions = deletion_log::read_since(engine, since_ms.max(0)).await?;
    let to_sample_delete = |deletion: &RecordedDeletion| {
        let Ok(DeletionTarget::Records(spec)) = deletion.decode_target() else { return None };
        let is_other_signal = spec.log_query.is_some() || spec.deletes_profiles || spec.is_erasure();
        let is_listed = tenants.iter().any(|tenant| tenant.as_str() == deletion.tenant);
        (is_listed && !is_other_signal).then_some((deletion.time_ms, spec))
    };
    Ok(deletions.iter().filter_map(to_sample_delete).collect())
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
