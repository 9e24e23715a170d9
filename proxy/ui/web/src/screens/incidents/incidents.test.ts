// Tests the key figures, the pages and the marker of an incident.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Incident, OnCallPage } from "../../api/generated";
import type { Labels } from "../../lib/format";
import { selectIncidentPages } from "../on-call/pages";
import { incidentFacts, toExplanation, toIncidentMarker } from "./incidents";

test("a cause that starts after its incident has its own onset", () => {
  function check(causeOnset: number | undefined, labels: string[], marker: number): void {
    const cause = { entity: { name: "db" }, summary: "" };
    const times = { onset: 600, cause_onset: causeOnset, opened: 660 };
    const incident = { ...times, cause, affected: [] } as unknown as Incident;

    const shown = incidentFacts(incident, 1_200_000, "UTC").map(({ label }) => label);
    assert.deepEqual(shown, labels);
    assert.equal(toExplanation(incident).onset, marker);
  }

  check(undefined, ["Onset", "Duration", "Assignee"], 600);
  check(960, ["First symptom", "Duration", "Onset of the cause", "Assignee"], 960);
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
