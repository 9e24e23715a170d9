# Alertmanager configuration for Tricord with --rules-incidents. It groups all alerts of an incident into one notification that
# shows the alerts for the cause. Add your own receivers, or copy the route and the inhibition rule into your own configuration.
route:
  receiver: everybody
  # Alerts from other sources have no incident label.
  group_by: [tricord_tenant, alertname, job]
  routes:
  - matchers: ['incident=~".+"']
    group_by: [tricord_tenant, incident]

# Mutes symptom alerts while an alert for their cause is firing. Critical alerts are never muted.
inhibit_rules:
- source_matchers: ['incident_role="cause"']
  target_matchers: ['incident_role="symptom"', 'severity!="critical"']
  equal: [tricord_tenant, incident]

receivers:
- name: everybody
