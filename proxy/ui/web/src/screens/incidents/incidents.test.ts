// Tests the key figures of an incident.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Incident } from "../../api/generated";
import { incidentFacts, toExplanation } from "./incidents";

test("a cause that starts after its incident has its own onset", () => {
  function check(causeOnset: number | undefined, labels: string[], marker: number): void {
    const cause = { entity: { name: "db" }, summary: "" };
    const times = { onset: 600, cause_onset: causeOnset, opened: 660 };
    const incident = { ...times, cause, affected: [] } as unknown as Incident;

    const shown = incidentFacts(incident, 1_200_000, "UTC").map(({ label }) => label);
    assert.deepEqual(shown, labels);
    assert.equal(toExplanation(incident).onset, marker);
  }

  check(undefined, ["Onset", "Duration"], 600);
  check(960, ["First symptom", "Duration", "Onset of the cause"], 960);
});
