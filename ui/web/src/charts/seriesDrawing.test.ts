// Tests the positions of stacked series and of series on the right and logarithmic axes, and the CSV export.

import assert from "node:assert/strict";
import { test } from "node:test";
import { toCsv } from "../lib/csv";
import { valueFraction } from "./axes";
import type { ChartSeries } from "./chartTypes";
import { type DrawingProps, drawSeries, type SeriesDrawing } from "./seriesDrawing";
import { toSeriesTable } from "./seriesTable";

function line(values: number[], options?: Partial<ChartSeries>): ChartSeries {
  const points = values.map((value, index) => [1000 * (index + 1), value] as const);
  return { name: "a", color: "--text", points, ...options };
}

function draw(series: ChartSeries[], options?: Partial<DrawingProps>): SeriesDrawing {
  const startMs = options?.kind === "bars" ? 0 : 1000;
  return drawSeries({ series, range: { startMs, endMs: 2000 }, stepMs: 1000, height: 200, ...options });
}

test("bars stack across gaps, and an earlier period has its own stack", () => {
  const series = [line([1, 1]), line([Number.NaN, 2]), line([4, 0]), line([7, 0], { currentName: "a" })];
  assert.deepEqual(draw(series, { kind: "bars" }).tops, [
    [1, 1],
    [null, 3],
    [5, null],
    [7, 0],
  ]);
});

test("the right axis has its own scale", () => {
  const { axis, rightTicks, tops } = draw([line([0, 4]), line([0, 8000], { isOnRightAxis: true })]);
  assert.deepEqual([axis.max, tops[1]], [4, [0, 4]]);
  assert.deepEqual(rightTicks?.at(-1), { value: 4, label: "8k" });
});

test("a logarithmic axis spaces ratios evenly, and keeps zero at its lower end", () => {
  const { axis, tops } = draw([line([10, 0]), line([100, 1000])], { logBase: 10 });
  const fractions = tops.flat().map((top) => valueFraction(axis, Number(top)).toFixed(2));
  assert.deepEqual(fractions, ["0.67", "1.00", "0.33", "0.00"]);
});

test("the CSV has one column per series, and a name cannot be a formula", () => {
  const series = [line([-1.5], { name: '=HYPERLINK("x")' }), line([0, Number.NEGATIVE_INFINITY])];
  assert.deepEqual(toCsv(toSeriesTable(series, "UTC")).split("\n"), [
    `"Time (UTC)","'=HYPERLINK(""x"")","a"`,
    '"1970-01-01 00:00:01",-1.5,0',
    `"1970-01-01 00:00:02",,"'-Infinity"`,
    "",
  ]);
});

test("negative series have their own stack", () => {
  const series = [
    [5, 5],
    [-2, -2],
    [-1, 0],
    [1, 1],
  ].map((values) => line(values, { stack: "A" }));
  assert.deepEqual(
    draw(series).tops.map(([top]) => top),
    [5, -2, -3, 6],
  );
});

test("a series with a longer step fills the columns before each point, and keeps its gaps", () => {
  const points = [
    [2000, 1],
    [4000, 2],
    [8000, 3],
  ] as const;
  const range = { startMs: 1000, endMs: 8000 };
  const { values } = draw([line([], { points, stepMs: 2000 })], { range });
  assert.deepEqual(values, [[1, 1, 2, 2, null, null, 3, 3]]);
});
