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

test("the native IDs of agents are recognized and keep their case", () => {
  const uuid = "00112233-4455-6677-8899-aabbccddeeff";
  for (const id of [uuid, `${ID}.1.258`, "Web-1^1798000000000^42", "My-shop-0a000001.77-499444-7"]) {
    assert.deepEqual([parseTraceId(id), normalizeTraceId(` TID: ${id} `)], [id, id]);
  }
  for (const text of ["1.2.3", "^1^2", "id=a^1^2", "order-20261228-12-7", "TID:N/A"]) {
    assert.equal(normalizeTraceId(text), undefined, text);
  }
});
