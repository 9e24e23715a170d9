// Tests of the positions of the server's errors.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { EditorLanguage } from "../api/series";
import { locateError } from "./queryError";

function check(language: EditorLanguage, query: string, error: string, marked: string): void {
  const { from, to, message } = locateError(language, query, error);
  assert.deepEqual([query.slice(from, to), message], [marked, "oops"]);
}

test("PromQL columns count bytes, and the other languages count code points", () => {
  check("promql", 'a{b="é😀"} c d e f', 'invalid parameter "query": 1:15: parse error: oops', "c");
  check("logql", '{a="b"}\n|= "😀😀" c d', "parse error at line 2, col 9: oops", "c");
  check("traceql", '{ .a = "😀😀" c d }', "invalid TraceQL query: line 1, character 13: oops", "c");
});

test("an error at the end marks the last token", () => {
  check("traceql", "{ .a = ", "invalid TraceQL query: line 1, character 8: oops", "=");
});

test("a LogQL error in line 0 is found by its column", () => {
  check("logql", '{abc="d"}\n  |~ 5', "parse error at line 0, col 3: oops", "|~");
});

test("an error without a position marks the whole query", () => {
  check("logql", '{a=~"("}', "parse error : oops", '{a=~"("}');
});

test("a SQL error ends with its position, and marks nothing without one", () => {
  check("sql", "SELECT 1\nFROM 'it''s' a b", "oops at Line: 2, Column: 16", "b");
  check("sql", "SELECT a", "oops", "");
});
