//! Behavior that Prometheus added after 2.42, which the integration tests compare with.

use serde_json::{Value, json};

use super::super::objects::EndpointSlice;
use super::super::store::StoredObject;
use super::*;

fn collection<T: Resource>(object: Value) -> Option<Arc<ObjectMap<T>>> {
    let object: T = serde_json::from_value(object).unwrap();
    Some(Arc::new(ObjectMap::from([(object.key(), Arc::new(object))])))
}

/// Checks the address and the given meta labels of each target.
fn check<T: TargetObject>(object: Value, cluster: &ClusterSnapshot, names: &[&str], expected: &[&str]) {
    let object: T = serde_json::from_value(object).unwrap();
    let mut actual = Vec::new();
    for target in object.targets(&object.related(cluster)) {
        let mut values = vec![target["__address__"].as_str()];
        for name in names {
            values.push(target.get(&format!("__meta_kubernetes_{name}")).map_or("-", String::as_str));
        }
        actual.push(values.join(" "));
    }
    assert_eq!(actual, expected);
}

fn pod(node: &str) -> Value {
    json!({
        "metadata": {"namespace": "n", "name": "p"},
        "spec": {"nodeName": node, "initContainers": [{"name": "sidecar", "ports": [{"containerPort": 81}]}]},
        "status": {"podIP": "fd00::1"},
    })
}

#[test]
fn pods_get_namespace_metadata_and_need_a_selected_node() {
    let cluster = ClusterSnapshot {
        nodes: collection(json!({"metadata": {"name": "selected"}})),
        namespaces: collection(json!({"metadata": {"name": "n", "labels": {"a.b/team": "x"}}})),
        ..ClusterSnapshot::default()
    };
    let names = ["node_name", "namespace_label_a_b_team", "namespace_name"];
    check::<Pod>(pod("selected"), &cluster, &names, &["[fd00::1]:81 selected x -"]);
    check::<Pod>(pod("other"), &cluster, &names, &[]);
}

#[test]
fn pods_and_their_endpoints_get_the_names_of_their_workloads() {
    let owned_by = |mut object: Value, kind: &str, name: &str| {
        object["metadata"]["ownerReferences"] = json!([{"kind": kind, "name": name, "controller": true}]);
        object
    };
    let owner = json!({"metadata": {"namespace": "n", "name": "o"}});
    let slice = json!({
        "ports": [{"port": 80}],
        "endpoints": [{"addresses": ["a"], "targetRef": {"kind": "Pod", "namespace": "n", "name": "p"}}],
    });
    let names = ["pod_deployment_name", "pod_job_name", "pod_cronjob_name"];

    for (kind, expected) in [("ReplicaSet", "web - -"), ("Job", "- o nightly"), ("StatefulSet", "- - -")] {
        let pod = owned_by(pod("a"), kind, "o");
        let cluster = ClusterSnapshot {
            pods: collection(pod.clone()),
            replica_sets: collection(owned_by(owner.clone(), "Deployment", "web")),
            jobs: collection(owned_by(owner.clone(), "CronJob", "nightly")),
            attaches_job_name: true,
            ..ClusterSnapshot::default()
        };
        let endpoint = format!("a:80 {expected}");
        let container = format!("[fd00::1]:81 {expected}");
        check::<Pod>(pod.clone(), &cluster, &names, &[container.as_str()]);
        check::<EndpointSlice>(slice.clone(), &cluster, &names, &[endpoint.as_str(), container.as_str()]);
        check::<Pod>(pod, &ClusterSnapshot::default(), &names, &["[fd00::1]:81 - - -"]);
    }
}

#[test]
fn slices_cover_init_containers_and_only_the_primary_ip_family() {
    let cluster = ClusterSnapshot {
        pods: collection(pod("a")),
        services: collection(json!({
            "metadata": {"namespace": "n", "name": "s"},
            "spec": {"ipFamilyPolicy": "PreferDualStack", "ipFamilies": ["IPv6", "IPv4"]},
        })),
        ..ClusterSnapshot::default()
    };
    let slice = |family: &str| {
        json!({
            "metadata": {"namespace": "n", "name": "s-1", "labels": {"kubernetes.io/service-name": "s"}},
            "addressType": family,
            "ports": [{"port": 80}],
            "endpoints": [
                {"addresses": ["fd00::1"], "zone": "z", "targetRef": {"kind": "Pod", "namespace": "n", "name": "p"}},
            ],
        })
    };
    let names = ["endpointslice_endpoint_zone", "pod_container_init", "service_name"];
    check::<EndpointSlice>(slice("IPv6"), &cluster, &names, &["[fd00::1]:80 z - s", "[fd00::1]:81 - true s"]);
    check::<EndpointSlice>(slice("IPv4"), &cluster, &names, &[]);
    check::<EndpointSlice>(json!({"endpoints": null, "ports": null}), &cluster, &names, &[]);
}

#[test]
fn load_balancers_report_their_assigned_addresses() {
    let service = json!({
        "metadata": {"namespace": "n", "name": "s"},
        "spec": {"type": "LoadBalancer", "loadBalancerIP": "192.0.2.9", "ports": [{"port": 80}]},
        "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}, {"hostname": "a"}, {"ip": "192.0.2.2"}]}},
    });
    let expected = ["s.n.svc:80 192.0.2.1,192.0.2.2"];
    check::<Service>(service, &ClusterSnapshot::default(), &["service_loadbalancer_ip"], &expected);
}
