// Tests how the options of a time series panel become axes, stacks and a legend.

import assert from "node:assert/strict";
import { test } from "node:test";
import { createField, type Frame } from "../data/frames";
import type { FieldConfig } from "../model/schema";
import { type PanelChart, toChart, toDrawnSeries, toLegendOptions } from "./chartSeries";

/** Returns a chart whose series have the values 1, 2 and so on. */
function chart(...configs: FieldConfig[]): PanelChart {
  const frames = configs.map((config, index): Frame => {
    const values = { ...createField("Value", "number", [index + 1]), config };
    return { refId: "A", fields: [createField("Time", "time", [0]), values] };
  });
  return toChart(
    toDrawnSeries(frames, {}, () => 1000, "UTC"),
    "UTC",
  );
}

test("a second unit or an explicit placement selects the right axis", () => {
  const right = { custom: { axisPlacement: "right" } };
  const sides = (...configs: FieldConfig[]): unknown[] =>
    chart(...configs).series.map((line) => line.isOnRightAxis);

  assert.deepEqual(sides({ unit: "s" }, { unit: "bytes" }, { unit: "s" }), [false, true, false]);
  assert.deepEqual(sides(right, {}), [true, false]);
  assert.deepEqual(sides(right, right), [false, false]);
});

test("each axis has its own scale, and no unit if its series disagree", () => {
  const logarithmic = { unit: "bytes", custom: { scaleDistribution: { type: "log", log: 2 } } };
  const { logBase, rightAxis } = chart({ unit: "s" }, logarithmic, { unit: "percent" });
  assert.deepEqual([logBase, rightAxis?.logBase, rightAxis?.formatValue?.(5)], [undefined, 2, "5"]);
});

test("shares add up to 100% within each stack", () => {
  const share = (group: string): FieldConfig => ({ custom: { stacking: { mode: "percent", group } } });
  const { series } = chart(share("A"), share("B"), share("A"));
  assert.deepEqual(
    series.map(({ points }) => points[0]?.[1]),
    [0.25, 1, 0.75],
  );
});

test("the legend is sorted by Grafana's name of a column", () => {
  const legend = (calcs: string[]): unknown =>
    toLegendOptions({ options: { legend: { calcs, sortBy: "Last *", sortDesc: true } } });
  assert.deepEqual(legend(["lastNotNull"]), { columns: ["Last"], sort: "-Last" });
  assert.deepEqual(legend(["last", "lastNotNull"]), { columns: ["Last", "Last *"], sort: "-Last *" });
});
