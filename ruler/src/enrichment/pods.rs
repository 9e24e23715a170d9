//! Maps pods to services using `target_info`. Kubernetes alerts identify pods, but the service graph
//! identifies services.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::{Labels, Tenant};
use tricord_promql::value::Grid;
use tricord_rules::{Expression, Language, elements_at};

use crate::incidents::{Place, environment};
use crate::outside::Queries;

const QUERY: &str = "group by (job, k8s_pod_name) (target_info{k8s_pod_name!=\"\"})";
/// The labels that can contain a pod name, in order of precedence.
const POD: [&str; 3] = ["k8s_pod_name", "resource.k8s.pod.name", "pod"];

/// A map from pod name to service name.
#[derive(Debug, Default)]
pub(super) struct Pods(BTreeMap<String, String>);

/// Returns the pod name in an alert's labels.
pub(super) fn pod(alert: &Labels) -> Option<&str> {
    POD.iter().find_map(|name| alert.get(name))
}

impl Pods {
    /// Returns the service that runs in the alert's pod. The environment comes from the alert's labels.
    pub(super) fn place(&self, alert: &Labels) -> Option<Place> {
        let service = self.0.get(pod(alert)?)?.clone();
        Some(Place { service, environment: environment(alert) })
    }

    /// Queries the mapping at `now_ms`. Returns `None` if the query fails.
    pub(super) async fn read(queries: Arc<dyn Queries>, tenants: Vec<Tenant>, now_ms: i64) -> Option<Self> {
        let expression = Expression::read(QUERY, Some(Language::PromQl)).ok()?;
        let value = queries.ask(&tenants, &expression, Grid::instant(now_ms)).await.ok()?;
        let elements = elements_at(&value, 0).ok()?;
        let pods = elements.iter().filter_map(|element| {
            Some((element.labels.get("k8s_pod_name")?.to_owned(), Place::of(&element.labels)?.service))
        });
        Some(Self(pods.collect()))
    }
}
