// Tests of the storage breakdown and its rules.

import assert from "node:assert/strict";
import { test } from "node:test";
import { parse } from "yaml";
import { dropSeriesRule, reductionRules, toSourceList } from "./storage";

test("the totals include the sources beyond the limit", () => {
  assert.deepEqual(toSourceList({ rows: [] }), { rows: [], rowCount: 0, total: 0 });
  assert.deepEqual(toSourceList({ rows: [[null, 5, 80, 600, 900]] }), {
    rows: [{ name: "", count: 5, textBytes: 80 }],
    rowCount: 600,
    total: 900,
  });
});

test("a name stays text in a rule", () => {
  assert.equal(parse(dropSeriesRule("job", "a.*}")).regex, String.raw`a\.\*\}`);
  const [rule] = parse(reductionRules("traces", 'a"\nb', "1")).rules;
  assert.equal(rule.match, String.raw`{resource.service.name = "a\"\nb"}`);
  assert.deepEqual(rule.tenants, ["1"]);
});
