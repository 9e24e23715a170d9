// Tests the status and the order of checks.

import assert from "node:assert/strict";
import { test } from "node:test";
import { toCheckRows } from "./checks";

const CHECKS = [
  { name: "latency", unit: "seconds" },
  { name: "missing data" },
  { name: "traffic", value: 0, min: 1 },
  { name: "disk", is_disabled: true },
  { name: "failures", unit: "ratio" },
].map((check) => ({ description: "", is_disabled: false, ...check }));

test("flagged checks come first with their worst severity, even if the list lacks them", () => {
  const findings = [
    { check: "unlisted", severity: "critical" },
    { check: "failures", severity: "warning" },
    { check: "unlisted", severity: "info" },
    { check: "disk", severity: "info" },
    { severity: "info" },
  ] as const;

  assert.deepEqual(
    toCheckRows(CHECKS, findings, true).map(({ name, status }) => `${name}: ${status}`),
    [
      "unlisted: critical",
      "failures: warning",
      "disk: Off",
      "traffic: OK",
      "missing data: OK",
      "latency: No data",
    ],
  );
});

test("no check is OK without a complete inspection", () => {
  const statuses = toCheckRows(CHECKS, [], false).map(({ status }) => status);
  assert.deepEqual(statuses, ["Off", "Unknown", "Unknown", "No data", "No data"]);
});
