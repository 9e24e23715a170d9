// Tests of the queries that the logs screen derives from the visible query.

import assert from "node:assert/strict";
import { test } from "node:test";
import {
  appendStage,
  countByQuery,
  rareLinesQuery,
  recordStreamQuery,
  streamSelector,
  topValuesQuery,
} from "./logQueries";

test("a trailing comment does not swallow appended text", () => {
  assert.equal(appendStage('{a="#"} # note', "| json"), '{a="#"} | json');
  assert.equal(countByQuery('{a="b"} # note', "c", 60_000), 'sum by (c) (count_over_time({a="b"} [1m]))');
});

test("finds the selector despite braces in strings", () => {
  assert.equal(streamSelector('{a="}"} | line_format "{{.b}}"'), '{a="}"}');
});

test("counts a field with all of its parsers, and ignores their errors", () => {
  assert.equal(
    topValuesQuery('{a="b"}', { name: "c", source: "parsed", parsers: ["json", "logfmt"] }, 1000, 5),
    'topk(5, sum by (c) (count_over_time({a="b"} | json | logfmt | c!="" | drop __error__, __error_details__ [1s])))',
  );
});

test("counts a field that is named like a keyword", () => {
  const query = topValuesQuery('{a="b"}', { name: "offset", source: "metadata", parsers: [] }, 1000, 5);
  assert.match(query, /sum by \(offset_\)/);
});

test("escapes the labels of a stream", () => {
  const record = { timestamp: "", labels: { a: 'x"}', b: "y" }, line: "", cursor: "" };
  assert.equal(recordStreamQuery(record), '{a="x\\"}", b="y"}');
});

test("a field's name cannot change the query that counts its values", () => {
  const query = topValuesQuery('{a="b"}', { name: "c) (d", source: "metadata", parsers: [] }, 60_000, 5);
  assert.match(query, /^topk\(5, sum by \(c___d\) /);
});

test("rare lines exclude each known pattern once", () => {
  assert.equal(
    rareLinesQuery('{a="b"} # note', ['say "<_>"', 'say "<_>"'], 60_000, 5),
    String.raw`bottomk(5, sum by (__pattern__, detected_level) (count_over_time({a="b"} !> "say \"<_>\"" [1m])))`,
  );
});
