//! One entry of `alertmanagers`: resolves its targets to URLs and relabels the alerts that they receive.

use std::sync::Arc;

use reqwest::Url;
use tricord_discovery::{Sources, TargetGroup};
use tricord_relabel::{LabelSet, Relabel, relabel};

use crate::http::Http;
use crate::notification::{Notification, enforce_tenant_label};

const SCHEME: &str = "__scheme__";
const ADDRESS: &str = "__address__";
const PATH: &str = "__alerts_path__";

/// A validated entry of `alertmanagers`.
#[derive(Clone, Debug)]
pub(crate) struct AlertmanagerSet {
    pub(crate) scheme: String,
    pub(crate) path_prefix: String,
    pub(crate) groups: Vec<TargetGroup>,
    pub(crate) sources: Sources,
    /// Relabeling rules for targets.
    pub(crate) relabel: Vec<Relabel>,
    /// Relabeling rules for alerts.
    pub(crate) alert_relabel: Vec<Relabel>,
    pub(crate) http: Arc<Http>,
}

/// The resolved targets of an [`AlertmanagerSet`].
#[derive(Debug, Default)]
pub(crate) struct Targets {
    /// The distinct URLs that receive alerts.
    pub(crate) active: Vec<Url>,
    /// The targets that relabeling dropped.
    pub(crate) dropped: Vec<String>,
    /// The error messages of invalid targets.
    pub(crate) wrong: Vec<String>,
}

impl AlertmanagerSet {
    /// Resolves the static targets and the targets in `discovered`.
    pub(crate) fn targets(&self, found: &[TargetGroup]) -> Targets {
        let mut targets = Targets::default();
        for group in self.groups.iter().chain(found) {
            for address in &group.targets {
                let mut labels = group.labels.clone();
                labels.insert(SCHEME.to_owned(), self.scheme.clone());
                labels.insert(PATH.to_owned(), self.path());
                labels.insert(ADDRESS.to_owned(), address.clone());
                if !relabel(&self.relabel, &mut labels) {
                    let shown = format!("{}://{}{}", self.scheme, without_login(address), self.path());
                    targets.dropped.push(shown);
                    continue;
                }
                match url(&labels) {
                    Ok(url) if targets.active.contains(&url) => {}
                    Ok(url) => targets.active.push(url),
                    Err(error) => targets.wrong.push(error),
                }
            }
        }
        targets
    }

    fn path(&self) -> String {
        match self.path_prefix.trim_matches('/') {
            "" => "/api/v2/alerts".to_owned(),
            prefix => format!("/{prefix}/api/v2/alerts"),
        }
    }

    /// Applies this set's alert relabeling rules and returns the alerts that they keep.
    pub(crate) fn relabelled(&self, notices: &[Arc<Notification>]) -> Vec<Arc<Notification>> {
        if self.alert_relabel.is_empty() {
            return notices.to_vec();
        }
        let change = |notice: &Arc<Notification>| {
            let mut labels = notice.labels.clone();
            let is_kept = relabel(&self.alert_relabel, &mut labels) && !labels.is_empty();
            enforce_tenant_label(&mut labels, &notice.tenant);
            is_kept.then(|| match labels == notice.labels {
                true => Arc::clone(notice),
                false => Arc::new(Notification { labels, ..Notification::clone(notice) }),
            })
        };
        notices.iter().filter_map(change).collect()
    }
}

/// Builds the URL of an Alertmanager from its target labels.
fn url(labels: &LabelSet) -> Result<Url, String> {
    let [scheme, address, path] =
        [SCHEME, ADDRESS, PATH].map(|name| labels.get(name).map_or("", String::as_str));
    if !matches!(scheme, "http" | "https") {
        return Err(format!("scheme {scheme:?} is neither http nor https"));
    }
    let wrong = || {
        let shown = without_login(address);
        format!("{shown:?} is not HOST:PORT; scheme, path_prefix and basic_auth are settings of their own")
    };
    if address.is_empty() || address.contains(|c: char| "/\\@?#".contains(c) || c.is_whitespace()) {
        return Err(wrong());
    }
    let mut url = Url::parse(&format!("{scheme}://{address}")).map_err(|_| wrong())?;
    url.set_path(path);
    Ok(url)
}

/// Strips credentials from an address, so that it can be displayed.
pub(crate) fn without_login(address: &str) -> &str {
    address.rsplit_once('@').map_or(address, |(_, host)| host)
}
