// Tests of how the palette interprets its text.

import assert from "node:assert/strict";
import { test } from "node:test";
import { detectLanguages, findMatches, parseId } from "./search";

test("a query is offered in the languages that fit", () => {
  const cases = {
    up: "promql",
    'sum(rate(a{b="|"}[5m])) != 0': "promql",
    '{"a.b"}': "promql",
    '{a="b"}': "logql promql",
    '{a="b"} != "c"': "logql",
    'rate({a="b"} | json [5m])': "logql",
    '{name="a"}': "logql promql traceql",
    "{}": "traceql",
    '{ span.a = "b" }': "traceql",
    "({ status = error } | rate())": "traceql",
    "connection refused": "",
  };
  for (const [text, expected] of Object.entries(cases))
    assert.equal(detectLanguages(text).join(" "), expected, text);
});

test("IDs are recognized", () => {
  assert.deepEqual(['order.id = "A 17"', "a=b=c", "a == 1"].map(parseId), [
    "order.id=A 17",
    "a=b=c",
    undefined,
  ]);
});

test("matches contain every word, and the best come first", () => {
  const names = ["grpc_http_total", "http_requests_total", "http_total", "http_seconds"];
  assert.deepEqual(findMatches(names, String, "HTTP total", 2), ["http_total", "http_requests_total"]);
});
