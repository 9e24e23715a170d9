//! Tests Docker discovery against a mock daemon, on a temporary Unix socket and on loopback.

use axum::Router;
use axum::extract::Query;
use axum::routing::get;

use super::*;
use crate::polling::testing::{describe, fetch, serve};

const CONTAINERS: &str = r#"[
    {
        "Id": "c1", "Names": ["/web"], "Image": "shop:2", "ImageID": "sha256:1", "Labels": {"a.b": "c"},
        "HostConfig": {"NetworkMode": "front"},
        "Ports": [
            {"Type": "tcp", "PrivatePort": 81, "PublicPort": 8081, "IP": "0.0.0.0"},
            {"Type": "udp", "PrivatePort": 53}
        ],
        "NetworkSettings": {"Networks": {
            "front": {"NetworkID": "n2", "IPAddress": "", "GlobalIPv6Address": "2001:db8::1"},
            "back": {"NetworkID": "n1", "IPAddress": "192.0.2.1"}
        }}
    },
    {
        "Id": "c2", "Names": ["/sidecar"], "Labels": null, "Ports": null,
        "HostConfig": {"NetworkMode": "container:c1"}, "NetworkSettings": {"Networks": {}}
    },
    {
        "Id": "c3", "Names": ["/agent"], "HostConfig": {"NetworkMode": "host"},
        "NetworkSettings": {"Networks": {"host": {"NetworkID": "n3"}}}
    },
    {"Id": "c4", "Names": ["/loop"], "HostConfig": {"NetworkMode": "container:c4"}, "NetworkSettings": null},
    {"Id": "c5", "Names": null, "NetworkSettings": {"Networks": {"back": {"IPAddress": "192.0.2.5"}}}}
]"#;
const NETWORKS: &str =
    r#"[{"Id": "n1", "Name": "back", "Scope": "local", "Internal": true, "Labels": {"x-y": "z"}}]"#;

/// Returns a daemon that lists its containers only for the given filters.
fn daemon(filters: &'static str) -> Router {
    let list = move |Query(query): Query<BTreeMap<String, String>>| {
        std::future::ready(if query["filters"] == filters { CONTAINERS } else { "[]" })
    };
    Router::new().route("/containers/json", get(list)).route("/networks", get(|| async { NETWORKS }))
}

async fn discover(text: &str) -> DiscoveredTargets {
    let config: DockerSdConfig = tricord_yaml::from_str(text).unwrap();
    fetch(&config.into_source(Path::new("")).unwrap()).await.unwrap()
}

#[tokio::test]
async fn containers_have_the_labels_of_prometheus() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("mock.sock");
    let listener = tokio::net::UnixListener::bind(&socket).unwrap();
    tokio::spawn(axum::serve(listener, daemon("{}")).into_future());

    let targets = discover(&format!("host: unix://{}", socket.display())).await;

    let network = "network_id=n1 network_ingress=false network_internal=true network_ip=192.0.2.1 \
                   network_label_x_y=z network_name=back network_scope=local";
    let expected = [
        format!(
            "192.0.2.1:81 container_id=c1 container_image=shop:2 container_image_id=sha256:1 \
             container_label_a_b=c container_name=/web container_network_mode=front {network} port_private=81 \
             port_public=8081 port_public_ip=0.0.0.0"
        ),
        format!(
            "192.0.2.1:80 container_id=c2 container_name=/sidecar container_network_mode=container:c1 {network}"
        ),
        "localhost container_id=c3 container_name=/agent container_network_mode=host".to_owned(),
    ];
    assert_eq!(describe(&targets, "__meta_docker_"), expected);
}

#[tokio::test]
async fn settings_select_containers_networks_and_addresses() {
    let server = serve(daemon(r#"{"label":{"a":true,"b=c":true}}"#)).await;
    let settings = "port: 90, host_networking_host: 'node:1', match_first_network: false, \
                    filters: [{name: label, values: [a]}, {name: label, values: [b=c]}, {name: id, values: ~}]";

    let targets = discover(&format!("{{host: 'tcp://{server}', {settings}}}")).await;

    let addresses: Vec<&str> = targets.iter().map(|labels| labels["__address__"].as_str()).collect();
    assert_eq!(addresses, ["192.0.2.1:81", "[2001:db8::1]:81", "192.0.2.1:90", "[2001:db8::1]:90", "node:1"]);
}
