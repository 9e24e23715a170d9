import assert from "node:assert/strict";
import { test } from "node:test";
import { durationCondition, formatBox, parseBox, toDurationRows } from "./spanSeries";

test("the heatmap has a row for every bucket between the smallest and the largest", () => {
  const rows = toDurationRows([
    { labels: { __bucket: "0.004194304" }, points: [[1000, 2]] },
    { labels: { __bucket: "0.001048576" }, points: [[1000, 7]] },
  ]);
  assert.deepEqual(rows, [
    { lower: 0.000524288, upper: 0.001048576, points: [[1000, 7]] },
    { lower: 0.001048576, upper: 0.002097152, points: [] },
    { lower: 0.002097152, upper: 0.004194304, points: [[1000, 2]] },
  ]);
  assert.deepEqual(toDurationRows([]), []);
});

test("a box keeps the exact bounds of its buckets", () => {
  const box = { startMs: 1000, endMs: 2000, lower: 0.000524288, upper: 1.073741824 };
  assert.deepEqual(parseBox(formatBox(box)), box);
  assert.equal(durationCondition(box), "duration > 524288ns && duration <= 1073741824ns");
});

test("an invalid box is ignored", () => {
  for (const text of ["", "1_2_3", "2_1_3_4", "1_2_4_4", "1_2_3_x", `1_${"9".repeat(20)}_3_4`]) {
    assert.equal(parseBox(text), undefined, text);
  }
});
