//! Prometheus service discovery: static targets, files, HTTP, DNS, Kubernetes, Consul, Docker and EC2.
//!
//! Add the `*_configs` keys to a configuration struct with [`with_discovery_fields!`], validate them into
//! [`DiscoverySources`], and pass those to [`DiscoveryManager::subscribe`]. The manager runs one task for each
//! distinct source, so jobs with the same source share it, and a reload does not restart it. A source that
//! fails keeps its last known targets. The caller decides what the targets are for, and applies relabeling.

mod config;
mod consul;
mod dns;
mod docker;
mod ec2;
mod error;
mod file;
mod http;
mod kubernetes;
mod manager;
mod meta_labels;
mod null;
mod polling;
mod request;
mod source;
mod target_group;

pub use config::{DiscoveryConfig, DiscoverySources};
pub use consul::ConsulSdConfig;
pub use dns::DnsSdConfig;
pub use docker::DockerSdConfig;
pub use ec2::Ec2SdConfig;
pub use error::{ConfigError, describe_unsupported_mechanism};
pub use file::FileSdConfig;
pub use http::HttpSdConfig;
pub use kubernetes::{KubernetesObject, KubernetesSdConfig, ObjectIdentity, ObjectWatch, ObjectWatcher};
pub use manager::{Discovery, DiscoveryManager};
pub use source::DiscoveredTargets;
pub use target_group::TargetGroup;
#[doc(hidden)]
pub use tricord_http_client::with_http_client_fields;
