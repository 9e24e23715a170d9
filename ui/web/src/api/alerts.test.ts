// Tests the grouping of alerts into incidents.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isSilenced } from "./alertmanager";
import { type Alert, findAlert, groupByIncident } from "./alerts";

function alert(alertname: string, severity: string, fields: Partial<Alert> = {}): Alert {
  const activeAt = "2026-01-01T00:00:00Z";
  return {
    labels: { alertname, severity },
    annotations: {},
    state: "firing",
    activeAt,
    value: "1",
    ...fields,
  };
}

function summarize(alerts: Alert[], environment?: string): string[] {
  return groupByIncident(alerts, environment).map(
    ({ id, alerts }) => `${id}: ${alerts.map(({ labels }) => labels.alertname)}`,
  );
}

test("firing alerts are grouped by incident, the most severe first", () => {
  const incident = { id: "bank" };
  const alerts = [
    alert("Disk", "info"),
    alert("Cart", "warning", { incident }),
    alert("Soon", "critical", { incident, state: "pending" }),
    alert("Shop", "critical", { incident }),
  ];
  assert.deepEqual(summarize(alerts), ["bank: Shop,Cart", "Disk: Disk"]);
});

test("an environment excludes only the alerts of other environments", () => {
  const alerts = ["staging", "production", undefined].map((environment) =>
    alert(environment ?? "any", "warning", { service: { service: "shop", environment } }),
  );
  assert.deepEqual(summarize(alerts, "staging"), ["staging: staging", "any: any"]);
});

test("an alert is found by the labels of its notification", () => {
  const alerts = [
    alert("Down", "", { labels: { alertname: "Down" } }),
    alert("Down", "", { labels: { alertname: "Down", pod: "a" } }),
  ];
  assert.equal(findAlert(alerts, { alertname: "Down", pod: "a", tricord_tenant: "shop" }), alerts[1]);
  assert.equal(findAlert(alerts, { alertname: "Down" }), alerts[0]);
  assert.equal(findAlert(alerts.slice(1), { alertname: "Down", pod: "b" }), undefined);
});

test("an alert is silenced if the routed alert with the closest labels is", () => {
  const routed: Parameters<typeof isSilenced>[0] = [
    { labels: { alertname: "A", disk: "1", cluster: "eu" }, status: { silencedBy: ["id"], inhibitedBy: [] } },
    { labels: { alertname: "A", cluster: "eu" }, status: { silencedBy: [], inhibitedBy: [] } },
  ];
  assert.ok(isSilenced(routed, { alertname: "A", disk: "1" }));
  assert.ok(!isSilenced(routed, { alertname: "A" }));
  assert.ok(!isSilenced(routed, { alertname: "A", disk: "2" }));
});
