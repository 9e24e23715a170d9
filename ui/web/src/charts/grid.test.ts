// Tests the alignment of series to columns.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { SeriesPoint } from "../api/series";
import { alignPoints, columnAt, columnRange, createGrid, isolatedColumns } from "./grid";

const RANGE = { startMs: 1000, endMs: 7000 };

test("missing and infinite values are gaps, and a point between gaps is isolated", () => {
  const points: SeriesPoint[] = [
    [1000, 1],
    [2000, 2],
    [4000, 0],
    [5000, Number.POSITIVE_INFINITY],
    [9000, 9],
  ];
  const values = alignPoints(createGrid([{ points }], RANGE, 1000, false), points);
  assert.deepEqual(values, [1, 2, null, 0, null, null, null]);
  assert.deepEqual(isolatedColumns(values), [3]);
});

test("a bin covers the step that ends at its time", () => {
  const grid = createGrid([{ points: [[2500, 1]] }], RANGE, 1000, true);
  assert.deepEqual(columnRange(grid, columnAt(grid, 3600), columnAt(grid, 1600)), {
    startMs: 1500,
    endMs: 4500,
  });
  assert.equal(columnRange(grid, 0, grid.columns - 1).endMs, 7500);
});
