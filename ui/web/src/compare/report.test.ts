import assert from "node:assert/strict";
import { test } from "node:test";
import type { QueryLanguage } from "../api/generated";
import { typedConditions } from "./report";

function check(language: QueryLanguage, condition: string, exclude?: string, isRange = false): void {
  assert.deepEqual(typedConditions(language, condition), exclude && { include: condition, exclude, isRange });
}

test("a string stays a string even if it looks like a number or a range", () => {
  check("traceql", 'span.code = "500"');
  check("logql", 'size="[1, 2)"');
});

test("excluding another value keeps the records without the attribute", () => {
  check("traceql", "span.code = -5", "!(span.code = -5)");
  check("traceql", 'span."a < b" = true', '!(span."a < b" = true)');
  check("logql", "a=5", 'a!=5 or a=""');
});

test("a range is excluded as a whole", () => {
  check("traceql", "span.a >= 0.5 && span.a < 1", "!(span.a >= 0.5 && span.a < 1)", true);
  check("logql", "a>=2 and a<4", 'a<2 or a>=4 or a=""', true);
});
