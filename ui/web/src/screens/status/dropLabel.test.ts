// Tests of the rules that the cardinality tab offers.

import assert from "node:assert/strict";
import { test } from "node:test";
import { appendRule, dropLabelRule } from "./dropLabel";

test("escapes label and metric names", () => {
  assert.equal(dropLabelRule('a.b"', ""), String.raw`{action: labeldrop, regex: "a\\.b\""}`);
  assert.equal(
    dropLabelRule("$1", "m.x"),
    String.raw`{source_labels: [__name__], regex: "m\\.x", target_label: "$$1", replacement: ""}`,
  );
});

test("appends to lists in block and flow style", () => {
  for (const [rules, expected] of [
    ["", "- {r}\n"],
    ["# note\n  - a: b\n    c: [d]", "# note\n  - a: b\n    c: [d]\n  - {r}\n"],
    ["[]\n", "[{r}]\n"],
    ["[{a: b}]\n# [c]\n", "[{a: b}, {r}]\n# [c]\n"],
  ] as const) {
    assert.equal(appendRule(rules, "{r}"), expected);
  }
});
