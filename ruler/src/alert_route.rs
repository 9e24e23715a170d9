//! Chooses the receivers and Alertmanagers that get an alert.

use std::collections::BTreeSet;

use tricord_alertmanager::Notification;
use tricord_api::types::incidents::omit_quotes_of_alert;
use tricord_model::Tenant;
use tricord_notifications::{Notifier, is_incident_selected};
use tricord_runtime::now_ms;

use crate::context::RulerContext;
use crate::enrichment::AlertEnricher;
use crate::groups::GroupKey;

/// The built-in notifier and the Alertmanagers of one tenant.
pub(crate) struct AlertRoute<'a> {
    tenant: Tenant,
    /// Set if the tenant has a notification configuration.
    notifier: Option<&'a Notifier>,
    context: &'a RulerContext,
    is_for_incidents: bool,
}

impl<'a> AlertRoute<'a> {
    fn new(context: &'a RulerContext, notifier: Option<&'a Notifier>, tenant: Tenant) -> Self {
        let notifier = notifier.filter(|notifier| notifier.has_tenant(&tenant));
        Self { tenant, notifier, context, is_for_incidents: false }
    }

    pub(crate) fn for_incidents(
        context: &'a RulerContext,
        notifier: Option<&'a Notifier>,
        tenant: &Tenant,
    ) -> Self {
        Self { is_for_incidents: true, ..Self::new(context, notifier, tenant.clone()) }
    }

    pub(crate) fn for_group(
        context: &'a RulerContext,
        notifier: Option<&'a Notifier>,
        key: &GroupKey,
    ) -> Self {
        if key.is_provided() {
            Self::for_operator(context, notifier)
        } else {
            Self::new(context, notifier, key.tenant.clone())
        }
    }

    /// Returns the route for alerts about Tricord itself: that of the self-monitoring tenant if it has receivers, and
    /// otherwise that of the default tenant.
    pub(crate) fn for_operator(context: &'a RulerContext, notifier: Option<&'a Notifier>) -> Self {
        let own_tenant = Tenant::self_monitoring();
        let has_receivers = notifier.is_some_and(|notifier| notifier.routes_alerts(&own_tenant));
        Self::new(context, notifier, if has_receivers { own_tenant } else { Tenant::default() })
    }

    pub(crate) fn has_destination(&self) -> bool {
        let tenants = std::slice::from_ref(&self.tenant);
        self.notifier.is_some() || !self.context.sender.alertmanagers(tenants).active_alertmanagers.is_empty()
    }

    /// Keeps firing alerts from expiring while their state is unknown, by resending `last_sent` for `lifetime_ms`.
    ///
    /// The labels of the alerts that an earlier process has sent are unknown. The built-in notifier has stored them, and
    /// extends those with one of `names`.
    pub(crate) async fn extend_alerts(
        &self,
        mut last_sent: Vec<Notification>,
        names: BTreeSet<String>,
        lifetime_ms: i64,
        enricher: &AlertEnricher,
    ) {
        for alert in &mut last_sent {
            alert.ends_at_ms = now_ms().saturating_add(lifetime_ms);
            // The quoted data may have been deleted since.
            omit_quotes_of_alert(&alert.labels, &mut alert.annotations);
        }
        self.send(last_sent, enricher);

        if let Some(notifier) = self.notifier {
            notifier.extend_alerts(&self.tenant, names, lifetime_ms).await;
        }
    }

    pub(crate) fn send(&self, mut notifications: Vec<Notification>, enricher: &AlertEnricher) {
        if notifications.is_empty() {
            return;
        }

        if let Some(notifier) = self.notifier {
            let external_url = &self.context.settings().external_url;
            let alerts =
                enricher.to_incoming_alerts(notifications.clone(), &self.context.sender, external_url);
            notifier.enqueue_alerts(&self.tenant, alerts);
        }

        // Stored receivers do not change which incidents external Alertmanagers get.
        if self.is_for_incidents {
            let min_severity = self.context.incident_notifications.min_severity();
            notifications.retain(|alert| is_incident_selected(&alert.labels, min_severity));
        }

        // The sender selects the Alertmanagers by the tenant of each alert.
        for notification in &mut notifications {
            notification.tenant.clone_from(&self.tenant);
        }
        self.context.sender.send(notifications);
    }
}
