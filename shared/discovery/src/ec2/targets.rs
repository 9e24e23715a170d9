//! Converts the responses of the EC2 API to targets.

use serde::Deserialize;
use tricord_relabel::LabelSet;

use crate::meta_labels::MetaLabels;
use crate::target_group::TargetList;

/// The inputs that all targets of a refresh share.
#[derive(Clone)]
pub(super) struct TargetContext {
    pub(super) region: String,
    pub(super) zones: ZoneList,
    pub(super) port: u16,
}

/// A list in a response.
#[derive(Clone, Default, Deserialize)]
struct ItemSet<T> {
    #[serde(rename = "item", default = "Vec::new")]
    items: Vec<T>,
}

/// The response to `DescribeAvailabilityZones`.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ZoneList {
    availability_zone_info: ItemSet<Zone>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Zone {
    zone_name: String,
    zone_id: String,
}

/// The response to `DescribeInstances`. The list is required, so that another document removes no targets.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct InstancePage {
    reservation_set: ItemSet<Reservation>,
    pub(super) next_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Reservation {
    owner_id: String,
    instances_set: ItemSet<Instance>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Instance {
    instance_id: String,
    instance_type: String,
    instance_state: InstanceState,
    instance_lifecycle: String,
    image_id: String,
    architecture: String,
    platform: String,
    placement: Placement,
    private_ip_address: String,
    private_dns_name: String,
    ip_address: String,
    dns_name: String,
    vpc_id: String,
    subnet_id: String,
    network_interface_set: ItemSet<NetworkInterface>,
    tag_set: ItemSet<Tag>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct InstanceState {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Placement {
    availability_zone: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NetworkInterface {
    subnet_id: String,
    attachment: Attachment,
    ipv6_addresses_set: ItemSet<Ipv6Address>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Attachment {
    device_index: u8,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Ipv6Address {
    ipv6_address: String,
    is_primary_ipv6: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tag {
    key: String,
    value: String,
}

impl InstancePage {
    /// Returns `targets`, extended by the instances of this page.
    pub(super) fn add_targets(
        &self,
        mut targets: TargetList,
        context: &TargetContext,
    ) -> Result<TargetList, String> {
        for reservation in &self.reservation_set.items {
            for instance in &reservation.instances_set.items {
                if let Some(target) = instance.target(&reservation.owner_id, context) {
                    targets.push(target)?;
                }
            }
        }
        Ok(targets)
    }
}

impl Instance {
    /// Returns `None` for an instance without an address, such as a terminated one.
    fn target(&self, owner_id: &str, context: &TargetContext) -> Option<LabelSet> {
        let zone_name = &self.placement.availability_zone;
        let zone =
            context.zones.availability_zone_info.items.iter().find(|zone| zone.zone_name == *zone_name);

        let mut labels = MetaLabels::new("__meta_ec2_");
        labels.set("owner_id", owner_id);
        labels.set("region", &context.region);
        labels.set("availability_zone", zone_name);
        labels.set("availability_zone_id", zone.map_or("", |zone| zone.zone_id.as_str()));
        labels.set("instance_id", &self.instance_id);
        labels.set("instance_type", &self.instance_type);
        labels.set("instance_state", &self.instance_state.name);
        labels.set("instance_lifecycle", &self.instance_lifecycle);
        labels.set("ami", &self.image_id);
        labels.set("architecture", &self.architecture);
        labels.set("platform", &self.platform);
        labels.set("private_ip", &self.private_ip_address);
        labels.set("private_dns_name", &self.private_dns_name);
        if !self.ip_address.is_empty() {
            labels.set("public_ip", &self.ip_address);
            labels.set("public_dns_name", &self.dns_name);
        }
        for tag in &self.tag_set.items {
            labels.set(&format!("tag_{}", tag.key), &tag.value);
        }
        let ipv6_address = if self.vpc_id.is_empty() { "" } else { self.add_vpc(&mut labels) };

        let host =
            if self.private_ip_address.is_empty() { ipv6_address } else { self.private_ip_address.as_str() };
        (!host.is_empty()).then(|| labels.into_target(host, Some(i32::from(context.port))))
    }

    /// Adds the labels of the VPC and the network interfaces. Returns the default IPv6 address, which may be empty.
    fn add_vpc(&self, labels: &mut MetaLabels) -> &str {
        let mut subnets: Vec<&str> = Vec::new();
        let mut addresses: Vec<&str> = Vec::new();
        // Indexed by device. An interface without a primary address leaves a gap.
        let mut primary_addresses: Vec<&str> = Vec::new();
        for interface in self.network_interface_set.items.iter().filter(|item| !item.subnet_id.is_empty()) {
            if !subnets.contains(&interface.subnet_id.as_str()) {
                subnets.push(&interface.subnet_id);
            }
            for address in &interface.ipv6_addresses_set.items {
                addresses.push(&address.ipv6_address);
                if address.is_primary_ipv6 {
                    let device = usize::from(interface.attachment.device_index);
                    primary_addresses.resize(primary_addresses.len().max(device + 1), "");
                    primary_addresses[device] = address.ipv6_address.as_str();
                }
            }
        }

        labels.set("vpc_id", &self.vpc_id);
        labels.set("primary_subnet_id", &self.subnet_id);
        labels.set("subnet_id", &format!(",{},", subnets.join(",")));
        for (name, list) in [("ipv6_addresses", &addresses), ("primary_ipv6_addresses", &primary_addresses)] {
            if !list.is_empty() {
                labels.set(name, &format!(",{},", list.join(",")));
            }
        }

        let mut candidates = primary_addresses.into_iter().chain(addresses);
        let default_address = candidates.find(|address| !address.is_empty()).unwrap_or_default();
        labels.set("default_ipv6_address", default_address);
        default_address
    }
}
