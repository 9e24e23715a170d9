//! The settings of a PagerDuty integration.

use std::path::PathBuf;

use serde::Deserialize;
use serde_json::{Map, Value};
use tricord_http_client::{HttpClientConfig, Secret};
use tricord_model::HumanDuration;

use crate::deserialize::nullable;
use crate::global::call_template;
use crate::text::find_strings;

/// An element of `pagerduty_configs`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default = "PagerDutyConfig::with_default_templates", deny_unknown_fields)]
pub(crate) struct PagerDutyConfig {
    pub(crate) send_resolved: Option<bool>,
    pub(super) http_config: Option<HttpClientConfig>,
    pub(super) routing_key: Option<Secret>,
    pub(super) routing_key_file: Option<PathBuf>,
    pub(super) service_key: Option<Secret>,
    pub(super) service_key_file: Option<PathBuf>,
    pub(super) url: Option<Secret>,
    pub(super) timeout: HumanDuration,
    #[serde(deserialize_with = "nullable")]
    pub(super) client: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) client_url: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) description: String,
    pub(super) details: Option<Map<String, Value>>,
    pub(super) images: Vec<ImageConfig>,
    pub(super) links: Vec<LinkConfig>,
    #[serde(deserialize_with = "nullable")]
    pub(super) source: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) severity: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) class: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) component: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) group: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ImageConfig {
    pub(super) src: String,
    pub(super) alt: String,
    pub(super) href: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct LinkConfig {
    pub(super) href: String,
    pub(super) text: String,
}

impl PagerDutyConfig {
    /// Returns the values of the settings that a file omits.
    fn with_default_templates() -> Self {
        Self {
            client: call_template("pagerduty.default.client"),
            client_url: call_template("pagerduty.default.clientURL"),
            description: call_template("pagerduty.default.description"),
            ..Self::default()
        }
    }

    /// Returns the names and values of the settings that are templates, apart from the routing key.
    pub(super) fn templates(&self) -> Vec<(&str, &String)> {
        let mut templates = vec![
            ("client", &self.client),
            ("client_url", &self.client_url),
            ("description", &self.description),
            ("source", &self.source),
            ("severity", &self.severity),
            ("class", &self.class),
            ("component", &self.component),
            ("group", &self.group),
        ];
        let images = self.images.iter().flat_map(|image| [&image.src, &image.alt, &image.href]);
        templates.extend(images.map(|text| ("images", text)));
        templates.extend(self.links.iter().flat_map(|link| [("links", &link.href), ("links", &link.text)]));
        let details = find_strings(self.details.iter().flat_map(Map::values));
        templates.extend(details.into_iter().map(|text| ("details", text)));
        templates
    }
}
