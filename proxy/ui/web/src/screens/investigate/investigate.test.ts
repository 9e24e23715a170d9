// Tests the symptom of a rule, the choice of the analyzed period and the Markdown summary.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { RangeQueryLanguage } from "../../api/series";
import { baselineParams, chooseAnalysisEndMs } from "./analysis";
import { toMarkdown } from "./summary";
import { toSymptom } from "./symptom";

const MINUTE_MS = 60_000;

test("the symptom is the expression without its threshold", () => {
  function check(query: string, expected: [string, number?], language: RangeQueryLanguage = "promql"): void {
    const symptom = toSymptom({ language, query });
    assert.deepEqual([symptom.query, symptom.threshold], [expected[0], expected[1]]);
  }
  check('a{b=">"} / c\n> 0.03 # why', ['a{b=">"} / c', 0.03]);
  check("up == 0", ["up", 0]);
  check("-4e2 >= sum(a > 1)", ["sum(a > 1)", -400]);
  check("(a > (2 * 0.25)) and (b > 1)", ["a", 0.5]);
  check("(a) > (b)", ["(a)"]);
  check("a > 5m unless b", ["a", 300]);
  check("a > 1 or b > 2", ["a > 1 or b > 2"]);
  check("absent(up)", ["absent(up)"]);
  check('rate({a="b"} | n > 1 [5m]) > 2', ['rate({a="b"} | n > 1 [5m])', 2], "logql");
  check("{} > {} | rate() > 3", ["{} > {} | rate()", 3], "traceql");
  check("{} > {} | rate()", ["{} > {} | rate()"], "traceql");
});

test("the analyzed period follows the alert", () => {
  function check(onset: number, end: number | undefined, expected: number): void {
    const episode = { onsetMs: onset * MINUTE_MS, endMs: end && end * MINUTE_MS };
    const range = { startMs: 100 * MINUTE_MS, endMs: 160 * MINUTE_MS };
    assert.equal(chooseAnalysisEndMs(range, 5 * MINUTE_MS, episode) / MINUTE_MS, expected);
  }
  check(150, undefined, 160);
  check(110, undefined, 135);
  check(110, 130, 115);
  check(110, 112, 112);
  check(50, undefined, 160);
});

test("the baseline of a long incident ends before its onset", () => {
  const period = { startMs: 300 * MINUTE_MS, endMs: 305 * MINUTE_MS };
  assert.deepEqual(baselineParams(period, { onsetMs: 290 * MINUTE_MS }), {});
  assert.deepEqual(baselineParams(period, { onsetMs: 100 * MINUTE_MS }), {
    baseline_start: 1800,
    baseline_end: 5400,
  });
});

test("telemetry cannot add Markdown to the summary", () => {
  const markdown = toMarkdown({
    title: "a](x)",
    url: "http://host/ui?q=(a)",
    facts: [{ label: "Owner", value: "<b>@all\n# *x*", runbook: "javascript:[x]" }],
    causes: [],
    warnings: [],
    queryUrl: () => "",
  });
  assert.deepEqual(markdown.split("\n").filter(Boolean), [
    "## [a\\](x)](http://host/ui?q=%28a%29)",
    "- **Owner:** \\<b\\>\\@all \\# \\*x\\*, javascript:\\[x\\]",
    "### Likely causes",
    "Not enough evidence.",
  ]);
});
