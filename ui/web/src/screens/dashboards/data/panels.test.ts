// The values of gauges, bars, histograms and states, and the data links of values.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Labels } from "../../../lib/format";
import type { PanelJson } from "../model/schema";
import type { PanelQuery } from "../model/targets";
import { type Bars, toCategoryBars, toHistogramBars } from "./bars";
import { type Frame, toSeriesFrame, toTableFrame } from "./frames";
import { prepareFrames } from "./overrides";
import { describeColors, toStateRows } from "./states";
import { displayNoData, toPanelValues } from "./values";

/** Returns a series with one sample per second. Null leaves a gap. */
function series(labels: Labels, ...values: (number | null)[]): Frame {
  const points = values.flatMap((value, index) => (value === null ? [] : [[index * 1000, value] as const]));
  return toSeriesFrame({ labels, points }, { refId: "A", legend: "{{disk}}" } as PanelQuery);
}

function prepare(panel: PanelJson, ...frames: Frame[]): Frame[] {
  return prepareFrames(frames, panel, new Map());
}

function describe({ groups }: Bars): string[] {
  return groups.map(({ name, bars }) => `${name}: ${bars.map(({ value }) => value).join()}`);
}

test("a gauge without a maximum takes it from the whole series", () => {
  const steps = [{ color: "blue" }, { value: 50, color: "red" }];
  const panel = { fieldConfig: { defaults: { min: 0, thresholds: { mode: "percentage", steps } } } };
  const [value] = toPanelValues(prepare(panel, series({ disk: "a" }, 8, 2)), panel, "UTC");
  assert.deepEqual([value?.fraction, value?.color], [0.25, "--series-0"]);
});

test("an override matches a series by its metric name, its legend or `Value`", () => {
  for (const options of ["disk_free", "a", "Value"]) {
    const overrides = [{ matcher: { id: "byName", options }, properties: [{ id: "unit", value: "bytes" }] }];
    const frames = prepare(
      { fieldConfig: { overrides } },
      series({ __name__: "disk_free", disk: "a" }, 1024),
    );
    assert.equal(toPanelValues(frames, {}, "UTC")[0]?.text, "1 KiB");
  }
});

test("an empty result has the color of its mapping", () => {
  const result = { text: "Offline", color: "orange" };
  const mappings = [{ type: "special" as const, options: { match: "null", result } }];
  assert.equal(displayNoData({ fieldConfig: { defaults: { mappings } } }).color, "--series-1");
  assert.equal(displayNoData({}).color, undefined);
});

test("transformations count the increase around a counter reset", () => {
  const fields = {
    Time: {},
    disk: { operation: "groupby" },
    Value: { operation: "aggregate", aggregations: ["max", "delta"] },
  };
  const transformations = [{ id: "labelsToFields" }, { id: "groupBy", options: { fields } }];
  const [frame] = prepare({ transformations }, series({ disk: "a" }, 5, 9, 2, 3));
  assert.deepEqual(
    frame?.fields.map(({ name, values }) => `${name} ${values}`),
    ["disk a", "Value (max) 9", "Value (delta) 7"],
  );
});

test("the table of a range query is in the order of time", () => {
  const points = (timeMs: number) => [[timeMs, 1] as const];
  const input = [
    { labels: { release: "new" }, points: points(2) },
    { labels: { release: "old" }, points: points(1) },
  ];
  assert.deepEqual(toTableFrame(input, "A", "Value").fields[1]?.values, ["old", "new"]);
});

test("a bar chart groups its series by the text field, and can show their shares", () => {
  const table = (refId: string, valuesByZone: Record<string, number>): Frame =>
    toTableFrame(
      Object.entries(valuesByZone).map(([zone, value]) => ({ labels: { zone }, points: [[0, value]] })),
      refId,
      refId,
    );
  const frames = prepare({}, table("A", { east: 1, west: 2 }), table("B", { west: 6 }));
  assert.deepEqual(describe(toCategoryBars(frames, {}, "UTC")), ["east: 1", "west: 2,6"]);
  assert.deepEqual(describe(toCategoryBars(frames, { options: { stacking: "percent" } }, "UTC")), [
    "east: 1",
    "west: 0.25,0.75",
  ]);
});

test("a histogram counts values, includes empty buckets, and adds up existing buckets", () => {
  const count = (options: object, isBuckets: boolean, ...frames: Frame[]): string[] =>
    describe(toHistogramBars(prepare({}, ...frames), { options }, "UTC", isBuckets));
  const disks = [series({ disk: "a" }, 1, 9, 25), series({ disk: "b" }, 3)];

  assert.deepEqual(count({ bucketSize: 10 }, false, ...disks), [
    "0 to 10: 2,1",
    "10 to 20: ",
    "20 to 30: 1,0",
  ]);
  assert.equal(count({ bucketSize: 10, combine: true }, false, ...disks)[0], "0 to 10: 3");
  assert.deepEqual(count({}, false, series({ disk: "a" }, 4, 4)), ["4 to 5: 2"]);
  assert.deepEqual(count({}, true, series({ le: "+Inf" }, 1), series({ le: "2" }, 3, 4)), [
    "0 to 2: 7",
    "2 to ∞: 1",
  ]);
  assert.deepEqual(count({}, false), []);
});

test("equal states merge, except across a gap", () => {
  const mappings = [
    {
      type: "value" as const,
      options: { 0: { text: "Down", color: "red" }, 1: { text: "Up", color: "green" } },
    },
  ];
  const frames = prepare(
    { fieldConfig: { defaults: { mappings } } },
    series({ disk: "a" }, 1, 1, 0, null, 0),
  );
  const range = { startMs: 0, endMs: 9000 };
  const rows = toStateRows(frames, {
    range,
    maxDurationMs: 1000,
    minDurationMs: 0,
    mergesEqual: true,
    timeZone: "UTC",
  });

  assert.deepEqual(
    rows[0]?.states.map(({ text, startMs, endMs }) => `${text} ${startMs}-${endMs}`),
    ["Up 0-2000", "Down 2000-3000", "Down 4000-5000"],
  );
  assert.deepEqual(describeColors(rows), [
    { name: "Down", color: "--error" },
    { name: "Up", color: "--ok" },
  ]);
});

test("a data link encodes labels, and a label cannot choose an unsafe scheme", () => {
  const macro = (name: string): string => `$\{${name}}`;
  const links = [
    {
      title: "Disk",
      url: `https://example.com/?disk=${macro("__field.labels.disk")}&n=${macro("__value.raw")}`,
    },
    { title: "Label", url: macro("__field.labels.url") },
  ];
  const [frame] = prepare(
    { fieldConfig: { defaults: { links } } },
    series({ disk: "a&b", url: "javascript:void(0)" }, 3),
  );
  assert.deepEqual(frame?.fields[1]?.getLinks?.(3, "3"), [
    { title: "Disk", url: "https://example.com/?disk=a%26b&n=3" },
  ]);
});
