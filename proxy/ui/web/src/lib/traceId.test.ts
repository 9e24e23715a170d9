// Tests of trace ID recognition.

import assert from "node:assert/strict";
import { test } from "node:test";
import { normalizeTraceId, parseTraceId } from "./traceId";

const ID = "5b8efff798038103d269b633813fc60c";

test("a complete ID and a traceparent header are recognized", () => {
  for (const text of [ID.toUpperCase(), `00-${ID}-00f067aa0ba902b7-01`]) {
    assert.deepEqual([parseTraceId(text), normalizeTraceId(text)], [ID, ID]);
  }
  assert.equal(parseTraceId("cafe"), undefined);
});

test("trace IDs are padded or rejected", () => {
  assert.equal(normalizeTraceId(" AB "), "ab".padStart(32, "0"));
  for (const text of ["", "000", "xyz", "a".repeat(33)]) assert.equal(normalizeTraceId(text), undefined);
});
