// Tests the periods in the summaries of findings.

import assert from "node:assert/strict";
import { test } from "node:test";
import { describeWithPeriod, summarizeFinding } from "./findings";
import type { CauseEvidence, EvidenceKind, FindingKind } from "./generated";

test("a summary with figures names their period instead of the onset", () => {
  function check(kind: FindingKind, evidenceKind: EvidenceKind, expected: string): void {
    const evidence = { kind: evidenceKind, description: "since 00:08 UTC, text", start: 600, end: 720 };
    const finding = { kind, summary: "Since 00:08 UTC, text.", evidence: [evidence as CauseEvidence] };
    assert.equal(summarizeFinding(finding), expected);
  }

  check("harm", "errors", "In a sample from 00:10 to 00:12 UTC, text.");
  check("anomaly", "error_logs", "From 00:08 to 00:12 UTC, text.");
  check("silence", "missing_data", "Since 00:08 UTC, text.");
});

test("the count of a new error names the end of its period", () => {
  const evidence = { kind: "error_logs", description: "since 00:08 UTC, 9 lines", start: 0, end: 720 };
  assert.equal(describeWithPeriod(evidence as CauseEvidence), "From 00:08 to 00:12 UTC, 9 lines");
});
