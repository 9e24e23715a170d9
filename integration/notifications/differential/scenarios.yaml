# The steps of each scenario. The scenario's name becomes the label `case` of its alerts and a matcher of its silences, and
# `alertname` defaults to `Down`. `expect` waits until the scenario has caused that many notifications in total.
#
# Alertmanager may evaluate a group between two alerts of one request. To keep the results deterministic, a step changes at
# most one alert of a group that has already been notified.

old-syntax:
  - fire:
      - {alertname: Continued, team: database, tier: primary, zone: eu-1, severity: critical}
      - {alertname: Anchored, team: database, tier: primary, zone: us-east-2}
      - {alertname: Inherited, team: datacenter}
      - {alertname: Parent, team: metadata}
  - expect: 5

new-syntax:
  - fire:
      - {alertname: Continued, team: database, zone: eu-12}
      - {alertname: OnlyContinued, team: network, zone: eu-1}
      - {alertname: Mixed, team: database, zone: eu-1, severity: info, owner: team-lead}
      - {alertname: Unmatched, team: web, zone: eu-1}
  - expect: 5

# An empty `group_by` is not compared, because Alertmanager 0.25 ignores it in a child route and later versions do not.
group-by:
  - fire: [{team: web, zone: a, instance: a}, {team: web, zone: a, instance: b}, {alertname: Slow, team: web}]
  - expect: 6

lifecycle:
  - fire: [{instance: b}, {instance: a}]
  - expect: 1
  - fire: [{instance: c}]
  - expect: 2
  - resolve: {instance: b}
  - expect: 3
  - resolve: {instance: a}
  - expect: 4
  - resolve: {instance: c}
  - expect: 5
  - fire: [{instance: a}]
  - expect: 6

order:
  - fire:
      - {job: b, instance: a}
      - {job: a, instance: b}
      - {job: a, instance: a, pod: b}
      - {job: a, instance: a, pod: a}
      - {job: a, instance: a}
      - {job: a, instance: a, container: z}
  - expect: 1
  - fire: [{alertname: Unplaced, pod: b}, {alertname: Unplaced, pod: a, zone: a}, {alertname: Unplaced, node: c}]
  - expect: 2

# A changed annotation causes no notification, but the next notification has the new value.
annotations:
  - post:
      - {labels: {instance: a}, annotations: {summary: same, description: first}, generatorURL: 'http://example.com/a?b=c&d'}
      - {labels: {instance: b}, annotations: {summary: same, description: second, blank: ''}}
  - expect: 1
  - post: [{labels: {instance: a}, annotations: {summary: changed}}]
  - fire: [{instance: c}]
  - expect: 2

fixed-times:
  - post: [{labels: {}, startsAt: '2020-01-02T03:04:05.120Z', endsAt: '2090-01-01T00:00:00Z'}]
  - expect: 1
  - post: [{labels: {}, startsAt: '2020-01-03T00:00:00Z', endsAt: '2020-02-03T04:05:06Z'}]
  - expect: 2

never-fired:
  - post: [{labels: {alertname: Old}, startsAt: '2020-01-01T00:00:00Z', endsAt: '2020-01-02T00:00:00Z'}]
  - fire: [{instance: a}]
  - expect: 1
  - resolve: {instance: a}
  - expect: 2

without-resolved:
  - fire: [{instance: a}, {instance: b}, {alertname: Alone}]
  - expect: 2
  - resolve: {alertname: Alone}
  - resolve: {instance: a}
  - fire: [{instance: c}]
  - expect: 3
  - fire: [{instance: d}]
  - expect: 4

two-webhooks:
  - fire: [{instance: a}, {instance: b}]
  - expect: 2
  - resolve: {instance: a}
  - expect: 3
  - fire: [{instance: c}]
  - expect: 5

# The common labels describe only the alerts that remain after truncation. One of those is always firing here, because Tricord
# would otherwise select another.
max-alerts:
  - fire: [{instance: a, zone: a}, {instance: b, zone: a}, {instance: c, zone: b}, {instance: d, zone: b}]
  - expect: 1
  - resolve: {instance: a, zone: a}
  - expect: 2
  - resolve: {instance: d, zone: b}
  - expect: 3

repeat:
  - fire: [{instance: a}, {instance: b}]
  - expect: 3

expiry:
  - fire: [{instance: a}]
  - expect: 1
  - expire_soon: {instance: a}
  - expect: 2

inhibition:
  - fire: [{alertname: ZoneDown, zone: a}]
  - expect: 1
  - fire: [{alertname: HostDown, zone: a}, {alertname: HostDown, zone: b}]
  - expect: 2
  - resolve: {alertname: ZoneDown, zone: a}
  - expect: 4

# Alerts that match both sides of a rule do not inhibit each other. A label that neither alert has is equal.
old-inhibition:
  - fire: [{severity: critical, instance: a}, {severity: critical, instance: b}]
  - expect: 1
  - fire: [{severity: warning, instance: c}]
  - fire: [{severity: info, instance: d}]
  - expect: 2

silence:
  - silence: [{name: instance, value: 'a|b', isRegex: true}, {name: zone, value: b, isRegex: false, isEqual: false}]
  - fire: [{instance: a}, {instance: b, zone: b}, {instance: ab}]
  - expect: 1
  - expire_silence
  - expect: 2

time-intervals:
  - fire: [{instance: a}]
  - expect: 2
  - resolve: {instance: a}
  - expect: 4

characters:
  - post:
      - labels: {text: "\"quoted\" \\ <b>&amp;</b> {{ .Status }} line\nbreak\ttab", blank: ''}
        annotations: {summary: "<script>alert(1)</script> \u2028 \u0001 %s"}
      - labels: {text: "数据库 ü 🔥 \u00a0 \u200b \u007f \u0007"}
      - labels: {text: 'a "quoted" \ value, ü'}
  - expect: 3
