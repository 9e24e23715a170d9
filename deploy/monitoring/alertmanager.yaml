# For Alertmanager, where Tricord runs with --rules-incidents: all alerts that one fault sets off are one notice, which shows
# those of the cause. Put your own receivers in, or put the route and the rule into your own file.
route:
  receiver: everybody
  # Alerts that come from elsewhere have no incident.
  group_by: [tricord_tenant, alertname, job]
  routes:
  - matchers: ['incident=~".+"']
    group_by: [tricord_tenant, incident]

# While an alert of the cause fires, those that follow from it need not be read. Critical ones are told all the same.
inhibit_rules:
- source_matchers: ['incident_role="cause"']
  target_matchers: ['incident_role="symptom"', 'severity!="critical"']
  equal: [tricord_tenant, incident]

receivers:
- name: everybody
