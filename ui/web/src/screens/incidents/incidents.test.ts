// Tests the key figures, the timeline, the pages and the marker of an incident.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Incident, IncidentEventKind, OnCallPage } from "../../api/generated";
import type { Labels } from "../../lib/format";
import { hasOnlyIncidentAlerts, selectIncidentPages } from "../on-call/pages";
import { incidentFacts, toExplanation, toIncidentMarker } from "./incidents";
import { type TimelineEntry, toTimelineEntry } from "./timeline";

const CAUSE = { entity: { name: "db" }, summary: "", change: { time: 590 }, evidence: [] };

function createIncident(fields: object): Incident {
  return {
    status: "open",
    onset: 600,
    opened: 660,
    cause: CAUSE,
    affected: [],
    timeline: [],
    ...fields,
  } as unknown as Incident;
}

test("the header, the evidence and the marker have the same onset", () => {
  function check(causeOnset: number | undefined, clock: string, onset: number): void {
    const incident = createIncident({ cause: { ...CAUSE, onset: causeOnset } });

    assert.equal(incidentFacts(incident, [], 1_200_000, "UTC")[0]?.value, `1970-01-01 ${clock}`);
    assert.equal(toExplanation(incident).onset, onset);
    assert.equal(toIncidentMarker(incident).timeMs, onset * 1000);
  }

  check(undefined, "00:10:00", 600);
  check(630, "00:10:30", 630);
  check(960, "00:16:00", 960);
});

test("a reopened incident explains why its pages are acknowledged and it is not", () => {
  const incident = createIncident({ timeline: [{ kind: "resolved" }, { kind: "reopened" }] });
  const pages = [{ state: "acknowledged" }, { state: "open" }] as OnCallPage[];

  const responder = incidentFacts(incident, pages, 1_200_000, "UTC").at(-1);
  assert.equal(responder?.detail, "1 page acknowledged, but not the reopened incident");
});

test("the timeline names responses, and shortens summaries to their harm", () => {
  function check(kind: IncidentEventKind, text: string, expected: TimelineEntry): void {
    assert.deepEqual(toTimelineEntry({ kind, text, time: 0 }), expected);
  }

  check("note", "Acknowledged.", { label: "Acknowledged", text: "" });
  check("note", "Acknowledged. On it", { label: "Acknowledged", text: "On it" });
  check("note", "Assigned to A. Lee.", { label: "Assigned", text: "to A. Lee" });
  check("note", "Unassigned.", { label: "Unassigned", text: "" });
  check("note", "Acknowledged the ticket.", { label: "Note", text: "Acknowledged the ticket." });
  for (const time of ["In a sample from 10:00 to 10:02 UTC", "Since 10:00 UTC"]) {
    check("opened", `${time}, 9% of the requests fail. Cause: db 1.2. Next: wait.`, {
      label: "Opened",
      text: "Some requests fail.",
      details: "At this time, 9% of the requests fail. Cause: db 1.2. Next: wait.",
    });
  }
  const logged = 'From 10:00 to 10:05 UTC, db logged an error 9 times: "full". Next: read it.';
  check("finding", logged, {
    label: "Finding",
    text: "From 10:00 to 10:05 UTC, db logged an error 9 times.",
    details: logged,
  });
  check("finding", "The disk is full.", { label: "Finding", text: "The disk is full.", details: undefined });
});

test("an incident has the pages of its alerts and of its own notification", () => {
  const alerts = [{ labels: { alertname: "Errors", service: "cart" } }];
  const incident = {
    id: "a",
    severity: "critical",
    onset: 600,
    resolved: 1200,
    alerts,
  } as unknown as Incident;

  function check(labels: Labels, isSelected: boolean, openedS = 660): void {
    const opened_at = new Date(openedS * 1000).toISOString();
    const page = { alertnames: [labels.alertname], labels: {}, common_labels: labels, opened_at };
    assert.equal(selectIncidentPages(incident, [page as OnCallPage]).length > 0, isSelected);
  }

  check({ alertname: "Errors", service: "cart", cluster: "eu" }, true);
  check({ alertname: "Errors" }, true);
  check({ alertname: "Errors", service: "search" }, false);
  check({ alertname: "Latency", service: "cart" }, false);
  check({ alertname: "Errors", service: "cart" }, false, 1300);
  check({ alertname: "TricordIncident", incident_id: "a" }, true);
  check({ alertname: "TricordIncident", incident_id: "b" }, false);
});

test("the marker of an ingestion outage does not name its pipeline", () => {
  const cause = { kind: "ingestion_outage", entity: { name: "all signals" } };
  assert.equal(toIncidentMarker({ onset: 600, cause } as Incident).label, "Ingestion outage");
});

test("acknowledging an incident skips the pages that have other alerts", () => {
  const cart = { alertname: "Errors", service: "cart" };
  const search = { ...cart, service: "search" };
  const own = { alertname: "TricordIncident", incident_id: "a", severity: "critical", entity: "db" };
  const incident = createIncident({ id: "a", severity: "critical", alerts: [{ labels: cart }] });

  function check(firing: Labels[], isCovered: boolean, fields = {}): void {
    const alerts = [
      ...firing.map((labels) => ({ labels, status: "firing" })),
      { labels: search, status: "resolved" },
    ];
    const page = { alerts, alert_count: alerts.length, ...fields } as OnCallPage;
    assert.equal(hasOnlyIncidentAlerts(page, incident), isCovered);
  }

  check([cart, own], true);
  check([{ ...cart, cluster: "eu" }], true, { common_labels: { cluster: "eu" } });
  check([cart, search], false);
  check([cart, { ...cart, instance: "b" }], false);
  check([own, { ...own, incident_id: "b" }], false);
  check([cart], false, { alert_count: 3 });
});
