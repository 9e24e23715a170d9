//! Widens the resources of a starting point to their instance, pod, service, node, callers and callees.

use std::collections::BTreeSet;

use tricord_api::types::correlate::Relation;
use tricord_engine::catalog::{ResourceIdentity, build_selectors};
use tricord_model::{Matcher, Signal, agreed_value, is_compatible};

use super::calls::CallGraph;
use super::scope::EnvironmentScope;
use crate::resource::ServiceId;

/// The maximum number of services of the starting point itself.
const MAX_OWN_SERVICES: usize = 5;
/// The maximum number of callers, and of callees.
const MAX_PEERS: usize = 20;

/// The resources that have one relation to the starting point.
#[derive(Debug)]
pub(super) struct ResourceGroup {
    pub(super) relation: Relation,
    /// The name of the instance, pod, service or node.
    pub(super) target: String,
    /// The service that all resources of the group belong to, if that is required.
    service: Option<ServiceId>,
    /// The Kubernetes namespace of a pod, if it is known.
    pod_namespace: String,
    /// Whether the group's neighbors get examples.
    pub(super) has_examples: bool,
}

/// The data of a group in one signal.
pub(super) struct GroupSelection<'a> {
    pub(super) group: &'a ResourceGroup,
    /// Disjoint selectors. There is at least one.
    pub(super) alternatives: Vec<Vec<Matcher>>,
}

impl ResourceGroup {
    fn new(relation: Relation, target: &str, service: Option<ServiceId>) -> Self {
        Self {
            relation,
            target: target.to_owned(),
            service,
            pod_namespace: String::new(),
            has_examples: false,
        }
    }

    fn from_service(relation: Relation, service: ServiceId) -> Self {
        let target = service.to_string();
        Self::new(relation, &target, Some(service))
    }

    pub(super) fn contains(&self, scope: &EnvironmentScope<'_>, resource: &ResourceIdentity) -> bool {
        let has_target = match self.relation {
            Relation::Instance => resource.instance == self.target,
            Relation::Node => resource.node == self.target,
            Relation::Pod => {
                resource.pod == self.target && is_compatible(&resource.pod_namespace, &self.pod_namespace)
            }
            _ => true,
        };
        has_target
            && match &self.service {
                Some(service) => scope.is_in_service(resource, service),
                None => scope.contains(resource),
            }
    }
}

/// Returns the sorted services of `resources`, and a warning if there are too many.
pub(super) fn find_services(
    scope: &EnvironmentScope<'_>,
    resources: &[ResourceIdentity],
) -> (Vec<ServiceId>, Option<String>) {
    let services: BTreeSet<ServiceId> =
        resources.iter().filter_map(|resource| scope.complete_service(&ServiceId::from(resource))).collect();
    let count = services.len();
    let warning = (count > MAX_OWN_SERVICES)
        .then(|| format!("the starting point matches {count} services; used the first {MAX_OWN_SERVICES}"));
    (services.into_iter().take(MAX_OWN_SERVICES).collect(), warning)
}

/// Returns the groups of `resources`, nearest first, and warnings about the omitted groups.
pub(super) fn build_groups(
    resources: &[ResourceIdentity],
    services: &[ServiceId],
    calls: &CallGraph,
) -> (Vec<ResourceGroup>, Vec<String>) {
    let (mut groups, mut warnings) = (Vec::<ResourceGroup>::new(), Vec::new());
    if let Some(instance) = agreed_value(resources.iter().map(|resource| resource.instance.as_str()))
        && services.len() <= 1
    {
        groups.push(ResourceGroup::new(Relation::Instance, instance, services.first().cloned()));
    }
    if let Some(pod) = agreed_value(resources.iter().map(|resource| resource.pod.as_str())) {
        let namespaces = resources.iter().map(|resource| resource.pod_namespace.as_str());
        let pod_namespace = agreed_value(namespaces).unwrap_or_default().to_owned();
        groups.push(ResourceGroup { pod_namespace, ..ResourceGroup::new(Relation::Pod, pod, None) });
    }
    groups.extend(
        services.iter().map(|service| ResourceGroup::from_service(Relation::Service, service.clone())),
    );
    if let Some(node) = agreed_value(resources.iter().map(|resource| resource.node.as_str())) {
        groups.push(ResourceGroup::new(Relation::Node, node, None));
    }
    let example_index = groups.iter().position(|group| group.relation == Relation::Service).unwrap_or(0);
    if let Some(group) = groups.get_mut(example_index) {
        group.has_examples = true;
    }

    for (relation, noun) in [(Relation::Callee, "callees"), (Relation::Caller, "callers")] {
        let peers = calls.find_peers(services, relation);
        if peers.len() > MAX_PEERS {
            warnings.push(format!("listed only the {MAX_PEERS} busiest of {} {noun}", peers.len()));
        }
        groups.extend(
            peers.into_iter().take(MAX_PEERS).map(|peer| ResourceGroup::from_service(relation, peer)),
        );
    }
    (groups, warnings)
}

/// Returns the selectors of the groups that have data in `signal`. A pod that adds nothing to the instance is
/// omitted.
pub(super) fn select_groups<'a>(
    scope: &EnvironmentScope<'_>,
    groups: &'a [ResourceGroup],
    signal: Signal,
) -> Vec<GroupSelection<'a>> {
    let mut selections: Vec<GroupSelection<'a>> = Vec::new();
    for group in groups {
        let alternatives =
            build_selectors(scope.entries, signal, |entry| group.contains(scope, &entry.resource));
        let is_repeated = group.relation == Relation::Pod
            && selections.last().is_some_and(|instance| instance.alternatives == alternatives);
        if !alternatives.is_empty() && !is_repeated {
            selections.push(GroupSelection { group, alternatives });
        }
    }
    selections
}

/// Collects the selections that have the same selectors, so that they can share their queries. The instance,
/// the service and the node often select the same data. No batch is empty.
pub(super) fn batch_equal_selections(selections: Vec<GroupSelection<'_>>) -> Vec<Vec<GroupSelection<'_>>> {
    let mut batches: Vec<Vec<GroupSelection<'_>>> = Vec::new();
    for selection in selections {
        match batches.iter().position(|batch| batch[0].alternatives == selection.alternatives) {
            Some(index) => batches[index].push(selection),
            None => batches.push(vec![selection]),
        }
    }
    batches
}
