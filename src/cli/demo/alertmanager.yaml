# The routes and receivers of `tricord demo`, which replaces the host of the URLs with a loopback address.
route:
  receiver: shop-pager
  group_by: [alertname, service]
  group_wait: 1s
  group_interval: 1m
  routes:
    # The alerts of the rules already page for the same fault.
    - {matchers: ['alertname="TricordIncident"'], receiver: team-chat}

receivers:
  - name: shop-pager
  - name: first-responder-phone
    webhook_configs: [{url: 'http://webhook.example.com/first-responder'}]
  - name: substitute-phone
    webhook_configs: [{url: 'http://webhook.example.com/substitute'}]
  - name: team-lead-phone
    webhook_configs: [{url: 'http://webhook.example.com/team-lead'}]
  - name: team-chat
    webhook_configs: [{url: 'http://webhook.example.com/team-chat'}]
