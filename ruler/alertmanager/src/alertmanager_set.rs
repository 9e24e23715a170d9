//! One entry of `alertmanagers`: resolves its targets to URLs and relabels the alerts that they receive.

use std::sync::Arc;

use reqwest::Url;
use tricord_discovery::DiscoverySources;
use tricord_model::Tenant;
use tricord_relabel::{LabelSet, RelabelRule, relabel};

use crate::http::AlertmanagerClient;
use crate::notification::{Notification, enforce_tenant_label};

const SCHEME_LABEL: &str = "__scheme__";
const ADDRESS_LABEL: &str = "__address__";
const PATH_LABEL: &str = "__alerts_path__";

/// A validated entry of `alertmanagers`.
#[derive(Clone, Debug)]
pub(crate) struct AlertmanagerSet {
    /// The only tenant whose alerts the set receives, or `None` for all tenants.
    pub(crate) owner: Option<Tenant>,
    pub(crate) scheme: String,
    pub(crate) path_prefix: String,
    pub(crate) sources: DiscoverySources,
    /// Relabeling rules for targets.
    pub(crate) relabel: Vec<RelabelRule>,
    /// Relabeling rules for alerts.
    pub(crate) alert_relabel: Vec<RelabelRule>,
    pub(crate) http: AlertmanagerClient,
}

/// The resolved targets of an [`AlertmanagerSet`].
#[derive(Debug, Default)]
pub(crate) struct ResolvedTargets {
    /// The distinct URLs that receive alerts.
    pub(crate) active: Vec<Url>,
    /// The targets that relabeling dropped.
    pub(crate) dropped: Vec<String>,
    /// The error messages of invalid targets.
    pub(crate) errors: Vec<String>,
}

impl AlertmanagerSet {
    /// Returns whether the set receives the alerts of `tenant`.
    pub(crate) fn serves(&self, tenant: &Tenant) -> bool {
        self.owner.as_ref().is_none_or(|owner| owner == tenant)
    }

    /// Relabels static or discovered targets and builds their URLs.
    pub(crate) fn resolve_targets(&self, discovered: &[Arc<LabelSet>]) -> ResolvedTargets {
        let mut targets = ResolvedTargets::default();
        for target in discovered {
            let mut labels = LabelSet::clone(target);
            labels.insert(SCHEME_LABEL.to_owned(), self.scheme.clone());
            labels.insert(PATH_LABEL.to_owned(), self.alerts_path());
            if !relabel(&self.relabel, &mut labels) {
                let address = strip_credentials(target.get(ADDRESS_LABEL).map_or("", String::as_str));
                targets.dropped.push(format!("{}://{address}{}", self.scheme, self.alerts_path()));
                continue;
            }
            match target_url(&labels) {
                Ok(url) if targets.active.contains(&url) => {}
                Ok(url) => targets.active.push(url),
                Err(error) => targets.errors.push(error),
            }
        }
        targets
    }

    fn alerts_path(&self) -> String {
        match self.path_prefix.trim_matches('/') {
            "" => "/api/v2/alerts".to_owned(),
            prefix => format!("/{prefix}/api/v2/alerts"),
        }
    }

    /// Applies this set's alert relabeling rules to the alerts of its tenants, and returns the remaining alerts.
    pub(crate) fn relabel_alerts(&self, notifications: &[Arc<Notification>]) -> Vec<Arc<Notification>> {
        let served = notifications.iter().filter(|notification| self.serves(&notification.tenant));
        if self.alert_relabel.is_empty() {
            return served.cloned().collect();
        }

        let relabel_one = |notification: &Arc<Notification>| {
            let mut labels = notification.labels.clone();
            let is_kept = relabel(&self.alert_relabel, &mut labels) && !labels.is_empty();
            enforce_tenant_label(&mut labels, &notification.tenant);
            is_kept.then(|| {
                if labels == notification.labels {
                    Arc::clone(notification)
                } else {
                    Arc::new(Notification { labels, ..Notification::clone(notification) })
                }
            })
        };
        served.filter_map(relabel_one).collect()
    }
}

/// Builds the URL of an Alertmanager from its target labels.
fn target_url(labels: &LabelSet) -> Result<Url, String> {
    let [scheme, address, path] =
        [SCHEME_LABEL, ADDRESS_LABEL, PATH_LABEL].map(|name| labels.get(name).map_or("", String::as_str));
    if !matches!(scheme, "http" | "https") {
        return Err(format!("invalid scheme {scheme:?}; expected http or https"));
    }
    let invalid_address = || {
        let redacted = strip_credentials(address);
        format!(
            "{redacted:?} is not HOST:PORT; use scheme, path_prefix and basic_auth for the other parts \
             of the URL"
        )
    };
    if address.is_empty() || address.contains(|c: char| "/\\@?#".contains(c) || c.is_whitespace()) {
        return Err(invalid_address());
    }
    let mut url = Url::parse(&format!("{scheme}://{address}")).map_err(|_| invalid_address())?;
    url.set_path(path);
    Ok(url)
}

/// Strips credentials from an address, so that it can be displayed.
pub(crate) fn strip_credentials(address: &str) -> &str {
    address.rsplit_once('@').map_or(address, |(_, host)| host)
}
