//! The `spec` of ServiceMonitors and PodMonitors. A field that is not listed here rejects the monitor.
//!
//! The YAML reader parses it, because it reports the path of an error and accepts a number as a string.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::references::{KeySelector, SecretOrConfigMap};

/// Defines structs with optional camelCase fields. As in Go, an empty string means that a field is unset.
///
/// A newer CRD may add a field with a default to all monitors or endpoints, so those two only report unknown fields.
/// Ignoring a part of a selector or of the credentials would be unsafe.
macro_rules! spec_structs {
    ($($(#[$strictness:meta])? $name:ident { $($(#[$attribute:meta])* $field:ident: $field_type:ty,)* })*) => {$(
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        $(#[$strictness])?
        pub(super) struct $name {
            $($(#[$attribute])* pub(super) $field: $field_type,)*
        }
    )*};
}

spec_structs! {
    MonitorSpec {
        #[serde(flatten)]
        unknown_fields: BTreeMap<String, IgnoredAny>,
        endpoints: Vec<Endpoint>,
        pod_metrics_endpoints: Vec<Endpoint>,
        selector: Option<LabelSelector>,
        // Both mechanisms select the same targets. Relabeling lets monitors share their watches.
        #[serde(rename = "selectorMechanism")]
        _selector_mechanism: String,
        namespace_selector: NamespaceSelector,
        service_discovery_role: Option<DiscoveryRole>,
        attach_metadata: AttachMetadata,
        job_label: String,
        target_labels: Vec<String>,
        pod_target_labels: Vec<String>,
        scrape_class: String,
        scrape_protocols: Option<Vec<String>>,
        fallback_scrape_protocol: String,
        scrape_native_histograms: Option<bool>,
        scrape_classic_histograms: Option<bool>,
        #[serde(rename = "convertClassicHistogramsToNHCB")]
        convert_classic_histograms_to_nhcb: Option<bool>,
        native_histogram_bucket_limit: Option<u64>,
        native_histogram_min_bucket_factor: String,
        body_size_limit: String,
        sample_limit: Option<u64>,
        target_limit: Option<u64>,
        label_limit: Option<u64>,
        label_name_length_limit: Option<u64>,
        label_value_length_limit: Option<u64>,
        keep_dropped_targets: Option<u64>,
    }
    #[serde(deny_unknown_fields)]
    LabelSelector { match_labels: BTreeMap<String, String>, match_expressions: Vec<LabelRequirement>, }
    #[serde(deny_unknown_fields)]
    LabelRequirement { key: String, operator: String, values: Vec<String>, }
    #[serde(deny_unknown_fields)]
    NamespaceSelector { any: bool, match_names: Vec<String>, }
    #[serde(deny_unknown_fields)]
    AttachMetadata { node: bool, }

    Endpoint {
        #[serde(flatten)]
        unknown_fields: BTreeMap<String, IgnoredAny>,
        port: String,
        port_number: Option<u16>,
        target_port: String,
        filter_running: Option<bool>,
        scheme: String,
        path: String,
        params: BTreeMap<String, Vec<String>>,
        interval: String,
        scrape_timeout: String,
        honor_labels: Option<bool>,
        honor_timestamps: Option<bool>,
        track_timestamps_staleness: Option<bool>,
        relabelings: Vec<Relabeling>,
        metric_relabelings: Vec<Relabeling>,
        follow_redirects: Option<bool>,
        enable_http2: Option<bool>,
        basic_auth: Option<BasicAuth>,
        authorization: Option<Authorization>,
        bearer_token_secret: KeySelector,
        bearer_token_file: String,
        oauth2: Option<OAuth2>,
        tls_config: TlsConfig,
        proxy_url: String,
        no_proxy: String,
        proxy_from_environment: bool,
        proxy_connect_header: BTreeMap<String, Vec<KeySelector>>,
    }
    #[serde(deny_unknown_fields)]
    Relabeling {
        action: String,
        source_labels: Vec<String>,
        separator: Option<String>,
        regex: String,
        modulus: u64,
        target_label: String,
        replacement: Option<String>,
    }
    #[serde(deny_unknown_fields)]
    BasicAuth { username: KeySelector, password: KeySelector, }
    #[serde(deny_unknown_fields)]
    Authorization { r#type: String, credentials: KeySelector, }
    #[serde(deny_unknown_fields)]
    OAuth2 {
        client_id: SecretOrConfigMap,
        client_secret: KeySelector,
        token_url: String,
        scopes: Vec<String>,
        endpoint_params: BTreeMap<String, String>,
        tls_config: TlsConfig,
        proxy_url: String,
        no_proxy: String,
        proxy_from_environment: bool,
        proxy_connect_header: BTreeMap<String, Vec<KeySelector>>,
    }
    #[serde(deny_unknown_fields)]
    TlsConfig {
        ca: SecretOrConfigMap,
        cert: SecretOrConfigMap,
        key_secret: KeySelector,
        ca_file: String,
        cert_file: String,
        key_file: String,
        server_name: String,
        insecure_skip_verify: bool,
        min_version: String,
        max_version: String,
    }
}

/// The objects from which a ServiceMonitor discovers addresses.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum DiscoveryRole {
    Endpoints,
    EndpointSlice,
}
