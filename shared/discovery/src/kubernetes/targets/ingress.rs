//! The `ingress` role: one target per host and path.

use tricord_relabel::LabelSet;

use super::super::objects::Ingress;
use super::{RelatedObjects, TargetObject};
use crate::meta_labels::MetaLabels;

impl TargetObject for Ingress {
    fn targets(&self, related: &RelatedObjects) -> Vec<LabelSet> {
        let mut shared = MetaLabels::for_object("ingress", &self.metadata, related);
        shared.set("ingress_class_name", &self.spec.ingress_class_name);
        let mut targets = Vec::new();
        for rule in &self.spec.rules {
            let mut tls_hosts = self.spec.tls.iter().flat_map(|tls| &tls.hosts);
            let has_tls = tls_hosts.any(|pattern| matches_host(pattern, &rule.host));
            let paths: Vec<&str> = match &rule.http {
                Some(http) => http.paths.iter().map(|path| path.path.as_str()).collect(),
                None => vec!["/"],
            };
            for path in paths {
                let mut labels = shared.clone();
                labels.set("ingress_scheme", if has_tls { "https" } else { "http" });
                labels.set("ingress_host", &rule.host);
                labels.set("ingress_path", if path.is_empty() { "/" } else { path });
                targets.push(labels.into_target(&rule.host, None));
            }
        }
        targets
    }
}

/// Returns whether a TLS host covers `host`. A leading `*` matches exactly one DNS label.
fn matches_host(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(pattern_domain), Some((_, domain))) => pattern_domain == domain,
        _ => pattern == host,
    }
}
