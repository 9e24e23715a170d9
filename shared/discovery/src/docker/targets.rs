//! Converts Docker containers to targets.

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;

use crate::meta_labels::MetaLabels;
use crate::null;
use crate::source::DiscoveredTargets;
use crate::target_group::TargetList;

/// Limits the chain of containers that share a network stack, so that a cycle in a response ends.
const MAX_SHARED_NETWORK_DEPTH: usize = 16;

/// The settings that determine the targets of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TargetOptions {
    /// The port of a container that exposes no TCP port.
    pub(super) fallback_port: u16,
    /// The address of a container in the host's network.
    pub(super) host_networking_host: String,
    /// Whether to use only a container's first network in alphabetical order.
    pub(super) match_first_network: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Container {
    id: String,
    #[serde(deserialize_with = "null::string_list")]
    names: Vec<String>,
    image: String,
    #[serde(rename = "ImageID")]
    image_id: String,
    #[serde(deserialize_with = "null::string_map")]
    labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
    ports: Vec<Port>,
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
    host_config: HostConfig,
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
    network_settings: NetworkSettings,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Port {
    #[serde(rename = "Type")]
    protocol: String,
    private_port: u16,
    public_port: u16,
    #[serde(rename = "IP")]
    public_ip: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HostConfig {
    network_mode: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NetworkSettings {
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
    networks: BTreeMap<String, Option<NetworkEndpoint>>,
}

/// The connection of a container to a network.
#[derive(Default, Deserialize)]
#[serde(default)]
struct NetworkEndpoint {
    #[serde(rename = "NetworkID")]
    network_id: String,
    #[serde(rename = "IPAddress")]
    ipv4_address: String,
    #[serde(rename = "GlobalIPv6Address")]
    ipv6_address: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Network {
    id: String,
    name: String,
    scope: String,
    internal: bool,
    ingress: bool,
    #[serde(deserialize_with = "null::string_map")]
    labels: BTreeMap<String, String>,
}

/// Returns a target for each container, network and TCP port.
pub(super) fn build(
    containers: &[Container],
    networks: &[Network],
    options: &TargetOptions,
) -> Result<DiscoveredTargets, String> {
    let containers_by_id: HashMap<&str, &Container> =
        containers.iter().map(|container| (container.id.as_str(), container)).collect();
    let networks_by_id: HashMap<&str, &Network> =
        networks.iter().map(|network| (network.id.as_str(), network)).collect();
    let max_networks = if options.match_first_network { 1 } else { usize::MAX };

    let mut targets = TargetList::default();
    for container in containers {
        let Some(name) = container.names.first() else { continue };
        let mut shared = MetaLabels::new("__meta_docker_");
        shared.set("container_id", &container.id);
        shared.set("container_name", name);
        shared.set("container_image", &container.image);
        shared.set("container_image_id", &container.image_id);
        shared.set("container_network_mode", &container.host_config.network_mode);
        shared.set_all("container_label", &container.labels);

        let endpoints = &network_owner(container, &containers_by_id).network_settings.networks;
        for endpoint in endpoints.values().flatten().take(max_networks) {
            let mut labels = shared.clone();
            if let Some(network) = networks_by_id.get(endpoint.network_id.as_str()) {
                add_network(&mut labels, network);
            }
            add_targets(&mut targets, labels, container, endpoint, options)?;
        }
    }
    Ok(targets.into_targets().into())
}

/// Returns the container whose networks `container` uses, following the network mode `container:ID`.
fn network_owner<'a>(container: &'a Container, by_id: &HashMap<&str, &'a Container>) -> &'a Container {
    let mut owner = container;
    for _ in 0..MAX_SHARED_NETWORK_DEPTH {
        let id = owner.host_config.network_mode.strip_prefix("container:");
        match id.and_then(|id| by_id.get(id).copied()) {
            Some(next) if owner.network_settings.networks.is_empty() => owner = next,
            _ => break,
        }
    }
    owner
}

fn add_network(labels: &mut MetaLabels, network: &Network) {
    labels.set("network_id", &network.id);
    labels.set("network_name", &network.name);
    labels.set("network_scope", &network.scope);
    labels.set("network_internal", &network.internal.to_string());
    labels.set("network_ingress", &network.ingress.to_string());
    labels.set_all("network_label", &network.labels);
}

/// Adds the targets of a container in one network.
fn add_targets(
    targets: &mut TargetList,
    mut shared: MetaLabels,
    container: &Container,
    endpoint: &NetworkEndpoint,
    options: &TargetOptions,
) -> Result<(), String> {
    let ip = if endpoint.ipv4_address.is_empty() { &endpoint.ipv6_address } else { &endpoint.ipv4_address };
    shared.set("network_ip", ip);

    let ports: Vec<&Port> = container.ports.iter().filter(|port| port.protocol == "tcp").collect();
    if ports.is_empty() {
        let target = match container.host_config.network_mode.as_str() {
            "host" => shared.into_target(&options.host_networking_host, None),
            _ => shared.into_target(ip, Some(i32::from(options.fallback_port))),
        };
        return targets.push(target);
    }

    for port in ports {
        let mut labels = shared.clone();
        labels.set("port_private", &port.private_port.to_string());
        if port.public_port > 0 {
            labels.set("port_public", &port.public_port.to_string());
            labels.set("port_public_ip", &port.public_ip);
        }
        targets.push(labels.into_target(ip, Some(i32::from(port.private_port))))?;
    }
    Ok(())
}
