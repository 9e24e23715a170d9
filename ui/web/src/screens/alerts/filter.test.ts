// Tests the order and the filter of rules.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Rule } from "../../api/alerts";
import { filterRows, type StateFilter, toRuleRows } from "./filter";

function rule(name: string, fields: Partial<Rule>): Rule {
  const status = { health: "ok", lastEvaluation: "", evaluationTime: 0 } as const;
  return { type: "alerting", name, query: "up", language: "promql", labels: {}, ...status, ...fields };
}

test("rules are filtered by state and by every word, and problems come first", () => {
  const rules = [
    rule("Idle", { labels: { team: "Shop" } }),
    rule("Down", { state: "firing" }),
    rule("Broken", { health: "err", lastError: "duplicate series" }),
  ];
  const rows = toRuleRows([{ name: "nodes", file: "a.yaml", rules }]);
  const check = (text: string, state: StateFilter, expected: string): void =>
    assert.equal(String(filterRows(rows, text, state).map(({ name }) => name)), expected);
  check("", "all", "Broken,Down,Idle");
  check("NODES team=shop", "all", "Idle");
  check("duplicate", "all", "Broken");
  check("", "error", "Broken");
  check("", "firing", "Down");
  check("idle", "firing", "");
});

test("a rule of another type needs no labels", () => {
  const rules = [rule("Hourly", { type: "sql", labels: undefined })];
  assert.deepEqual(toRuleRows([{ name: "reports", file: "a.yaml", rules }])[0]?.labels, {});
});
