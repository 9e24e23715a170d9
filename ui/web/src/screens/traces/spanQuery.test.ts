import assert from "node:assert/strict";
import { test } from "node:test";
import { appendStage, comparisonQueries, readQuickFilter, setQuickFilter } from "./spanQuery";

test("a quick filter shows only a condition that every returned span meets", () => {
  const check = (query: string, expected: string): void =>
    assert.equal(readQuickFilter(query, "operation"), expected, query);
  check('{kind=server&&span:name="a && b"}', '"a && b"');
  check('{ name = "a" } >> { name = "b" } | count() > 1', '"b"');
  check('{ name = "a" && kind = server || kind = client }', "");
  check('{ kind = server } || { name = "a" }', "");
  check('{ name != "a" }', "");
});

test("a quick filter replaces or removes its condition and keeps the others", () => {
  const query = '{ duration > 1s && name = "a" } | count() > 1';
  assert.equal(
    setQuickFilter(query, "minDuration", "duration > 2s"),
    '{ name = "a" && duration > 2s } | count() > 1',
  );
  assert.equal(setQuickFilter(query, "errors"), query);
  assert.equal(setQuickFilter("{ status = error }", "errors"), "{}");
});

test("an appended stage precedes hints and comments", () => {
  assert.equal(appendStage("{} // all", "rate()"), "{} | rate()");
  assert.equal(appendStage("{} with(a=1)", "rate()", "b=2"), "{} | rate() with(a=1, b=2)");
});

test("no stage is appended to an unfinished query", () => {
  for (const query of ["{ status =", "{} >>", "{ (kind = server) "])
    assert.equal(appendStage(query, "rate()"), query);
});

test("the baseline of a comparison is one span filter", () => {
  assert.deepEqual(comparisonQueries("{ .a = 1 || .b = 2 }", "status = error"), {
    selection: "{ status = error }",
    baseline: "{ (.a = 1 || .b = 2) }",
  });
  assert.deepEqual(comparisonQueries("{ .a = 1 } >> { .b = 2 } | count() > 1", "status = error"), {
    selection: "{ .a = 1 } >> { .b = 2 } | count() > 1 | { status = error }",
    baseline: "{ .b = 2 }",
  });
});
