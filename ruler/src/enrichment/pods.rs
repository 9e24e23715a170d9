//! Maps pods to services using `target_info`. Kubernetes alerts identify pods, but the service graph
//! identifies services.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::{Labels, Tenant};
use tricord_promql::value::EvalGrid;
use tricord_rules::{QueryLanguage, RuleExpression, samples_at_step};

use crate::backend::QueryBackend;
use crate::incidents::{ServiceId, environment_from_labels};

const PODS_QUERY: &str = "group by (job, k8s_pod_name) (target_info{k8s_pod_name!=\"\"})";
/// The labels that can contain a pod name, in order of precedence.
const POD_LABELS: [&str; 3] = ["k8s_pod_name", "resource.k8s.pod.name", "pod"];

/// A map from pod name to service name.
#[derive(Debug, Default)]
pub(super) struct PodServices(BTreeMap<String, String>);

/// Returns the pod name in an alert's labels.
pub(super) fn pod_name(alert: &Labels) -> Option<&str> {
    POD_LABELS.iter().find_map(|name| alert.get(name))
}

impl PodServices {
    /// Returns the service that runs in the alert's pod. The environment comes from the alert's labels.
    pub(super) fn service_for_alert(&self, alert: &Labels) -> Option<ServiceId> {
        let service = self.0.get(pod_name(alert)?)?.clone();
        Some(ServiceId { service, environment: environment_from_labels(alert) })
    }

    /// Queries the mapping at `now_ms`. Returns `None` if the query fails.
    pub(super) async fn load(
        queries: Arc<dyn QueryBackend>,
        tenants: Vec<Tenant>,
        now_ms: i64,
    ) -> Option<Self> {
        let expression = RuleExpression::parse(PODS_QUERY, Some(QueryLanguage::PromQl)).ok()?;
        let value = queries.evaluate_query(&tenants, &expression, EvalGrid::instant(now_ms)).await.ok()?;
        let samples = samples_at_step(&value, 0).ok()?;
        let pods = samples.iter().filter_map(|sample| {
            Some((
                sample.labels.get("k8s_pod_name")?.to_owned(),
                ServiceId::from_labels(&sample.labels)?.service,
            ))
        });
        Some(Self(pods.collect()))
    }
}
