//! The fields of Kubernetes objects that targets are built from. All other fields are skipped while parsing,
//! so they take no memory, and a change to them does not rebuild any target.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::config::Role;

/// A kind of object that can be listed and watched.
pub(super) trait Resource: DeserializeOwned + Eq + Send + Sync + 'static {
    /// The path of the API group and version.
    const API_PATH: &'static str;
    const PLURAL: &'static str;
    const IS_NAMESPACED: bool;
    /// The role of the selector that filters this resource.
    const ROLE: Option<Role>;

    fn metadata(&self) -> &ObjectMeta;
}

macro_rules! resources {
    ($($name:ident: $api_path:literal, $plural:literal, namespaced: $namespaced:literal, $role:expr;)*) => {$(
        impl Resource for $name {
            const API_PATH: &'static str = $api_path;
            const PLURAL: &'static str = $plural;
            const IS_NAMESPACED: bool = $namespaced;
            const ROLE: Option<Role> = $role;

            fn metadata(&self) -> &ObjectMeta {
                &self.metadata
            }
        }
    )*};
}

resources! {
    Pod: "api/v1", "pods", namespaced: true, Some(Role::Pod);
    Endpoints: "api/v1", "endpoints", namespaced: true, Some(Role::Endpoints);
    EndpointSlice: "apis/discovery.k8s.io/v1", "endpointslices", namespaced: true, Some(Role::EndpointSlice);
    Service: "api/v1", "services", namespaced: true, Some(Role::Service);
    Ingress: "apis/networking.k8s.io/v1", "ingresses", namespaced: true, Some(Role::Ingress);
    Node: "api/v1", "nodes", namespaced: false, Some(Role::Node);
    Namespace: "api/v1", "namespaces", namespaced: false, None;
    ReplicaSet: "apis/apps/v1", "replicasets", namespaced: true, None;
    Job: "apis/batch/v1", "jobs", namespaced: true, None;
}

/// Defines structs with optional camelCase fields. A list that the API may send as `null` needs an `Option`.
macro_rules! api_structs {
    ($($name:ident { $($(#[$attribute:meta])* $field:ident: $field_type:ty,)* })*) => {$(
        #[derive(Debug, Default, PartialEq, Eq, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(super) struct $name {
            $($(#[$attribute])* pub(super) $field: $field_type,)*
        }
    )*};
}

api_structs! {
    ObjectMeta {
        name: String,
        namespace: String,
        uid: String,
        labels: BTreeMap<String, String>,
        annotations: BTreeMap<String, String>,
        owner_references: Vec<OwnerReference>,
    }
    OwnerReference { kind: String, name: String, controller: Option<bool>, }
    ObjectReference { kind: String, namespace: String, name: String, }
    StatusCondition { r#type: String, status: String, }
    Namespace { metadata: ObjectMeta, }
    ReplicaSet { metadata: ObjectMeta, }
    Job { metadata: ObjectMeta, }

    Pod { metadata: ObjectMeta, spec: PodSpec, status: PodStatus, }
    PodSpec { node_name: String, containers: Vec<Container>, init_containers: Vec<Container>, }
    Container { name: String, image: String, ports: Vec<ContainerPort>, }
    ContainerPort { name: String, container_port: i32, protocol: String, }
    PodStatus {
        phase: String,
        #[serde(rename = "podIP")]
        pod_ip: String,
        #[serde(rename = "hostIP")]
        host_ip: String,
        conditions: Vec<StatusCondition>,
        container_statuses: Vec<ContainerStatus>,
        init_container_statuses: Vec<ContainerStatus>,
    }
    ContainerStatus {
        name: String,
        #[serde(rename = "containerID")]
        container_id: String,
    }

    Node { metadata: ObjectMeta, spec: NodeSpec, status: NodeStatus, }
    NodeSpec {
        #[serde(rename = "providerID")]
        provider_id: String,
    }
    NodeStatus { addresses: Vec<NodeAddress>, conditions: Vec<StatusCondition>, daemon_endpoints: DaemonEndpoints, }
    NodeAddress { r#type: String, address: String, }
    DaemonEndpoints { kubelet_endpoint: DaemonEndpoint, }
    DaemonEndpoint {
        #[serde(rename = "Port")]
        port: i32,
    }

    Service { metadata: ObjectMeta, spec: ServiceSpec, status: ServiceStatus, }
    ServiceSpec {
        r#type: String,
        ports: Vec<ServicePort>,
        #[serde(rename = "clusterIP")]
        cluster_ip: String,
        #[serde(rename = "loadBalancerIP")]
        load_balancer_ip: String,
        external_name: String,
        ip_families: Vec<String>,
        ip_family_policy: String,
    }
    ServicePort { name: String, port: i32, protocol: String, }
    ServiceStatus { load_balancer: LoadBalancerStatus, }
    LoadBalancerStatus { ingress: Vec<LoadBalancerIngress>, }
    LoadBalancerIngress { ip: String, }

    Endpoints { metadata: ObjectMeta, subsets: Vec<EndpointSubset>, }
    EndpointSubset {
        addresses: Vec<EndpointAddress>,
        not_ready_addresses: Vec<EndpointAddress>,
        ports: Vec<ServicePort>,
    }
    EndpointAddress { ip: String, hostname: String, node_name: Option<String>, target_ref: Option<ObjectReference>, }

    EndpointSlice {
        metadata: ObjectMeta,
        address_type: String,
        endpoints: Option<Vec<SliceEndpoint>>,
        ports: Option<Vec<SlicePort>>,
    }
    SliceEndpoint {
        addresses: Vec<String>,
        conditions: EndpointConditions,
        hostname: String,
        zone: String,
        node_name: Option<String>,
        target_ref: Option<ObjectReference>,
        deprecated_topology: BTreeMap<String, String>,
    }
    EndpointConditions { ready: Option<bool>, serving: Option<bool>, terminating: Option<bool>, }
    SlicePort { name: String, port: Option<i32>, protocol: String, app_protocol: String, }

    Ingress { metadata: ObjectMeta, spec: IngressSpec, }
    IngressSpec { ingress_class_name: String, rules: Vec<IngressRule>, tls: Vec<IngressTls>, }
    IngressRule { host: String, http: Option<IngressHttp>, }
    IngressHttp { paths: Vec<IngressPath>, }
    IngressPath { path: String, }
    IngressTls { hosts: Vec<String>, }
}

impl ObjectMeta {
    /// Returns the owner that manages the object.
    pub(super) fn controller(&self) -> Option<&OwnerReference> {
        self.owner_references.iter().find(|owner| owner.controller == Some(true))
    }

    /// Returns the name of the controller if it is of the given kind.
    pub(super) fn controller_name(&self, kind: &str) -> Option<&str> {
        self.controller().filter(|owner| owner.kind == kind).map(|owner| owner.name.as_str())
    }
}
