// Tests the symptom of a rule, the choice of the analyzed period, the texts of a cause and the Markdown summary.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Cause, QueryLanguage } from "../../api/generated";
import type { RangeQueryLanguage, SeriesPoint } from "../../api/series";
import {
  baselineParams,
  chooseAnalysisEndMs,
  describeCause,
  describeHarm,
  describeProblem,
  evidenceMetricQuery,
  findEpisode,
  sumSeries,
} from "./analysis";
import { toMarkdown } from "./summary";
import { toSymptom } from "./symptom";

const MINUTE_MS = 60_000;
const CAUSE: Cause = {
  kind: "call",
  service: "pay",
  entity: { kind: "external", name: "cards.example" },
  path: [],
  affected: [],
  score: 1,
  confidence: "high",
  symptom: "failures",
  summary: 'cards.example returns "a. Next: b". Next: check its quota.',
  next_step: "check its quota",
  evidence: [],
};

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

test("the title of a cause names the entity and its kind", () => {
  const entity = { kind: "service", name: "pay" } as const;
  assert.equal(describeCause(CAUSE), "External API cards.example");
  assert.equal(describeCause({ ...CAUSE, entity }), "Calls to service pay");
  assert.equal(describeCause({ ...CAUSE, entity, kind: "service", instance: "pay-1" }), "Service pay");
  assert.equal(
    describeCause({ ...CAUSE, entity, kind: "instance", instance: "pay-1" }),
    "Instance pay-1 of pay",
  );
});

test("only the final next step is removed from a summary", () => {
  assert.equal(describeProblem(CAUSE), 'cards.example returns "a. Next: b".');
});

test("the harm to an endpoint omits what is zero", () => {
  function check(failed_share: number, added_seconds: number, expected: string, missing_share = 0): void {
    assert.equal(describeHarm({ service: "web", failed_share, missing_share, added_seconds }), expected);
  }
  check(0.11, 0, "11% fail");
  check(0.11, 0, "11% are missing", 0.11);
  check(0.11, 0, "11% fail or are missing", 0.05);
  check(0, 0.25, "250 ms slower");
  check(0.11, 0.25, "11% fail, 250 ms slower");
});

test("a search becomes a count, and a metric query stays unchanged", () => {
  function check(language: QueryLanguage, query: string, expected = query): void {
    const evidence = { kind: "errors", description: "", language, query, start: 0, end: 1 } as const;
    assert.equal(evidenceMetricQuery(evidence, MINUTE_MS), expected);
  }
  check("traceql", "{ status = error }", "{ status = error } | count_over_time()");
  check("traceql", "{} | rate() by (kind, status)");
  check("logql", '{a="b"}', 'sum(count_over_time({a="b"} [1m]))');
  check("promql", "up");
});

test("the series of a piece of evidence are added up", () => {
  const sum = sumSeries([
    { labels: {}, points: [[2, 1]] },
    {
      labels: {},
      points: [
        [1, 5],
        [2, 2],
        [3, Number.NaN],
      ],
    },
  ]);
  assert.deepEqual(sum, [
    [1, 5],
    [2, 3],
  ]);
});

test("the Markdown has the escaped summary of each cause", () => {
  const report = { causes: [{ ...CAUSE, summary: "*x*\nfails. Next: check its quota." }], checked: [] };
  const markdown = toMarkdown({ title: "", url: "", facts: [], report, warnings: [], queryUrl: () => "" });
  assert.ok(
    markdown.endsWith("1. **External API cards.example**: \\*x\\* fails. Next: check its quota.\n"),
    markdown,
  );
});

test("telemetry cannot add Markdown to the summary", () => {
  const markdown = toMarkdown({
    title: "a](x)",
    url: "http://host/ui?q=(a)",
    facts: [{ label: "Owner", value: "<b>@all\n# *x*", runbook: "javascript:[x]" }],
    report: { causes: [], checked: ["spans of <b>"] },
    warnings: [],
    queryUrl: () => "",
  });
  assert.deepEqual(markdown.split("\n").filter(Boolean), [
    "## [a\\](x)](http://host/ui?q=%28a%29)",
    "- **Owner:** \\<b\\>\\@all \\# \\*x\\*, javascript:\\[x\\]",
    "### Likely causes",
    "No cause found.",
    "- Checked: spans of \\<b\\>",
  ]);
});

test("a notification's time selects its own episode of a recurring alert", () => {
  const history: SeriesPoint[] = [
    [120_000, 100],
    [180_000, 100],
    [540_000, 500],
  ];

  assert.deepEqual(findEpisode(500_000, history, 160_000), { onsetMs: 100_000, endMs: 180_000 });
  assert.deepEqual(findEpisode(500_000, history, 600_000), { onsetMs: 500_000 });
  assert.deepEqual(findEpisode(Number.NaN, history, 600_000), { onsetMs: 500_000, endMs: 540_000 });
  assert.equal(findEpisode(Number.NaN, history, 90_000), undefined);
});
