// Tests of the alert form's conversions and of its preview.

import assert from "node:assert/strict";
import { test } from "node:test";
import {
  applyRuleFields,
  findFiringPeriods,
  type RuleDefinition,
  replaceRule,
  toExpression,
  toRuleFields,
} from "./ruleFields";

test("a threshold is separated only if it applies to the whole expression", () => {
  function check(expr: string, query: string): void {
    const fields = toRuleFields({ expr }, "promql");
    assert.equal(fields.query, query);
    assert.equal(toExpression(fields, "promql"), expr);
  }
  check("a / b >= -0.5", "a / b");
  check("(a or b) == 0", "(a or b)");
  for (const expr of ["a > 1 or b > 2", "absent(a)", "a > bool 1", "a # > 1"]) check(expr, expr);

  const union = toRuleFields({ expr: "a or b" }, "promql");
  assert.equal(toExpression({ ...union, comparison: ">", threshold: "1" }, "promql"), "(a or b) > 1");
});

test("an edit keeps the fields that the form does not show", () => {
  const rule = { alert: "A", expr: "a > 1", keep_firing_for: "5m", labels: { team: "x", severity: "page" } };
  const edited = applyRuleFields(rule, { ...toRuleFields(rule, "promql"), severity: "" }, "promql");
  assert.equal(edited.keep_firing_for, "5m");
  assert.deepEqual(edited.labels, { team: "x" });
});

test("a generated description follows the threshold, and a written one stays", () => {
  function setThreshold(rule: RuleDefinition, threshold: string): RuleDefinition {
    return applyRuleFields(rule, { ...toRuleFields(rule, "promql"), name: "A", threshold }, "promql");
  }
  const created = setThreshold({ expr: "a > 0" }, "1");
  assert.match(setThreshold(created, "2").annotations?.description ?? "", /\$value.*threshold: > 2/);

  const annotations = { description: "The queue is full." };
  assert.deepEqual(setThreshold({ ...created, annotations }, "2").annotations, annotations);
});

test("a change affects one rule, and detects conflicts", () => {
  const a = { alert: "A", expr: "a" };
  const b = { alert: "B", expr: "b" };
  assert.deepEqual(replaceRule([a], undefined, b), [a, b]);
  assert.deepEqual(replaceRule([a, b], { ...a }, undefined), [b]);
  assert.throws(() => replaceRule([a], { ...a, expr: "old" }, b), /changed or deleted/);
  assert.throws(() => replaceRule([a], undefined, a), /exists/);
});

test("an alert fires after its pending period, which a gap restarts", () => {
  function check(times: number[], forMs: number, keepFiringMs: number, expected: string): void {
    const points = times.map((timeMs) => [timeMs, 1] as const);
    const periods = findFiringPeriods(points, { stepMs: 1, forMs, keepFiringMs });
    assert.equal(periods.map(({ startMs, endMs }) => `${startMs}-${endMs}`).join(), expected);
  }
  check([0, 1, 3], 0, 0, "0-2,3-4");
  check([0, 1, 3, 4, 5, 6], 2, 0, "5-7");
  check([0, 1, 2, 5, 20], 2, 3, "2-9");
});
