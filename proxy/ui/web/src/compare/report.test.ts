import assert from "node:assert/strict";
import { test } from "node:test";
import { type CompareReport, typedConditions } from "./report";

function check(language: CompareReport["language"], query: string, value: string, expected?: string[]): void {
  const conditions = typedConditions(language, { query, value });
  assert.deepEqual(conditions && [conditions.include, conditions.exclude], expected);
}

test("a string stays a string even if it looks like a number or a range", () => {
  check("traceql", '{ (status = error) && span.code = "500" }', "500");
  check("logql", '{app="a"} | size="[1, 2)"', "[1, 2)");
});

test("other values keep their literal", () => {
  check("traceql", '{ (name = "a") && span.code = -5 }', "-5", ["span.code = -5", "!(span.code = -5)"]);
  check("traceql", '{ span."a = b" = true }', "true", ['span."a = b" = true', '!(span."a = b" = true)']);
  check("logql", '{app="a"} | a=5', "5", ["a = 5", 'a != 5 or a = ""']);
});

test("a range becomes two comparisons", () => {
  check("traceql", "{ span.a >= 0.5 && span.a < 1 }", "[0.5, 1)", [
    "span.a >= 0.5 && span.a < 1",
    "!(span.a >= 0.5 && span.a < 1)",
  ]);
  check("logql", '{app="a"} | json | a>=2 | a<4', "[2, 4)", [
    "a >= 2 and a < 4",
    'a < 2 or a >= 4 or a = ""',
  ]);
});
