// Tests of exact JSON parsing and formatting.

import assert from "node:assert/strict";
import { test } from "node:test";
import { indentJson, parseExactJson } from "./json";

test("numbers keep their digits, and strings are unchanged", () => {
  assert.deepEqual(
    parseExactJson(
      String.raw`[1767225600000000001,-9007199254740993,0.30000000000000004,7,"\"1767225600000000001\\"]`,
    ),
    ["1767225600000000001", "-9007199254740993", 0.30000000000000004, 7, '"1767225600000000001\\'],
  );
});

test("indenting changes only the white space between JSON tokens", () => {
  assert.equal(
    indentJson('[{"a, b": {},"time_ns":1767225600000000001}]'),
    '[\n  {\n    "a, b": {},\n    "time_ns": 1767225600000000001\n  }\n]',
  );
  assert.equal(indentJson("[warn] a, b"), "[warn] a, b");
});
