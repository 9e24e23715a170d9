// Units, reducers, transformations, overrides and value mappings.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Variable } from "../model/interpolate";
import { upgradePanel } from "../model/legacy";
import { type PanelJson, type Transformation, withoutNulls } from "../model/schema";
import { createDisplay } from "./display";
import { createField, type Frame, rowIndexes, toTableFrame } from "./frames";
import { prepareFrames } from "./overrides";
import { getReducer } from "./reducers";
import { dashboardFormatter } from "./units";
import { displayNoData, toPanelValues } from "./values";

function table(refId: string, valuesByPod: Record<string, number>): Frame {
  const series = Object.entries(valuesByPod).map(([pod, value]) => ({
    labels: { app: "shop", pod },
    points: [[1, value] as const],
  }));
  return toTableFrame(series, refId, `Value #${refId}`);
}

const FRAMES = [table("A", { a: 1, b: 4 }), table("B", { b: 8, c: 2 })];

/** Returns the texts of the values that a panel shows. */
function show(json: object, frames = FRAMES, variables = new Map<string, Variable>()): string[] {
  const panel = upgradePanel(withoutNulls(json));
  return toPanelValues(prepareFrames(frames, panel, variables), panel, "UTC").map(({ text }) => text);
}

/** Returns the first frame of the result as lines of comma-separated values. */
function transform(...transformations: Transformation[]): string[] {
  const [frame = { refId: "", fields: [] }] = prepareFrames(FRAMES, { transformations }, new Map());
  const rows = rowIndexes(frame).map((row) => frame.fields.map(({ values }) => values[row]).join());
  return [frame.fields.map(({ name }) => name).join(), ...rows];
}

test("units scale as in Grafana", () => {
  const cases: [string, number, string][] = [
    ["bytes", 1536, "1.50 KiB"],
    ["decbytes", 1536, "1.54 kB"],
    ["kbytes", 2048, "2 MiB"],
    ["Bps", 2e6, "2 MB/s"],
    ["percentunit", 0.25, "25%"],
    ["lengthm", 1500, "1.50 km"],
    ["short", 1_234_567, "1.23 Mil"],
    ["reqps", 1500, "1.50K req/s"],
    ["s", 0.25, "250 ms"],
    ["ms", 90_000, "1.50 mins"],
    ["dtdurations", 7300, "2 hours"],
    ["dateTimeAsIso", 86_400_000, "1970-01-02 00:00:00"],
    ["widgets", 3, "3 widgets"],
    ["constructor", 3, "3 constructor"],
  ];
  for (const [unit, value, text] of cases) assert.equal(dashboardFormatter(unit, null, "UTC")(value), text);
});

test("reducers skip missing values, except for `last`", () => {
  const reduce = (name: string): unknown => getReducer(name).reduce([2, Number.NaN, 6, 1, null]);
  assert.deepEqual(["mean", "lastNotNull", "last", "count", "delta"].map(reduce), [3, 1, null, 4, 5]);
});

test("merge combines the rows with equal labels", () => {
  const expected = ["Time,app,pod,Value #A,Value #B", "1,shop,a,1,", "1,shop,b,4,8", "1,shop,c,,2"];
  assert.deepEqual(transform({ id: "merge" }), expected);
});

test("a join numbers repeated names, to which later transformations refer", () => {
  const rows = transform(
    { id: "joinByField", options: { byField: "pod" } },
    {
      id: "calculateField",
      options: {
        mode: "binary",
        alias: "Share",
        binary: { left: "Value #A", operator: "/", right: "Value #B" },
      },
    },
    {
      id: "organize",
      options: {
        excludeByName: { Time: true, "app 2": true },
        renameByName: { "app 1": "App" },
        indexByName: { Share: 0 },
      },
    },
    { id: "sortBy", options: { sort: [{ field: "Value #A", desc: true }] } },
  );
  assert.deepEqual(rows, ["Share,pod,App,Value #A,Value #B", "0.5,b,shop,4,8", "NaN,a,shop,1,", "NaN,c,,,2"]);
});

test("groupBy aggregates each group", () => {
  const fields = {
    app: { operation: "groupby" },
    "Value #A": { operation: "aggregate", aggregations: ["sum"] },
  };
  assert.deepEqual(transform({ id: "groupBy", options: { fields } }), ["app,Value #A (sum)", "shop,5"]);
});

test("unsupported features are named instead of skipped", () => {
  assert.throws(() => transform({ id: "regression" }), /Not supported: transformation "regression"/);
  assert.throws(() => getReducer("mode"), /reducer "mode"/);
  const fieldConfig = { overrides: [{ matcher: { id: "byMagic" } }] };
  assert.throws(() => prepareFrames([], { fieldConfig }, new Map()), /matcher "byMagic"/);
});

test("overrides, thresholds and mappings decide the text and the color", () => {
  const steps = [{ color: "green" }, { value: 4, color: "dark-red" }];
  const panel: PanelJson = {
    fieldConfig: {
      defaults: {
        unit: "s",
        thresholds: { steps },
        mappings: [{ type: "special", options: { match: "null", result: { text: "Off" } } }],
      },
      overrides: [
        { matcher: { id: "byRegexp", options: "/#B/" }, properties: [{ id: "unit", value: "bytes" }] },
      ],
    },
  };
  const values = toPanelValues(prepareFrames(FRAMES, panel, new Map()), panel, "UTC");
  assert.deepEqual(
    values.map(({ text, color }) => `${text} ${color}`),
    ["4 s --error", "2 B --ok"],
  );
  assert.equal(displayNoData(panel).text, "Off");
});

test("a legacy mapping replaces only its own values", () => {
  const valueMaps = [
    { value: 0, text: "Down" },
    { value: "", text: "Empty" },
    { value: 4, text: "Four" },
  ];
  assert.deepEqual(show({ type: "singlestat", valueName: "current", valueMaps }), ["Four", "2"]);

  const mappings = [{ type: 2, value: "4", from: "1", to: "3", text: "Low" }];
  assert.deepEqual(show({ fieldConfig: { defaults: { mappings } } }), ["4", "Low"]);
});

test("a legacy table with empty options applies its styles, and does not format text as numbers", () => {
  const styles = [
    { pattern: "Value #A", type: "number", unit: "bytes" },
    { pattern: "/.*/", type: "string", unit: "short", decimals: 2 },
  ];
  const panel = upgradePanel({ type: "table", options: {}, styles } as PanelJson);
  const [frame] = prepareFrames([table("A", { 8080: 2048 })], panel, new Map());
  const texts = frame?.fields.map((field) => createDisplay(field, "UTC")(field.values[0] ?? null).text);
  assert.deepEqual(texts?.slice(2), ["8080", "2 KiB"]);
});

test("a special mapping matches the text of a boolean", () => {
  const mappings = [{ type: "special", options: { match: "true", result: { text: "Ready" } } }];
  const panel = { fieldConfig: { defaults: { mappings } }, options: { reduceOptions: { fields: "pod" } } };
  assert.deepEqual(show(panel, [table("A", { true: 1 })]), ["Ready"]);
});

test("options that are null have their defaults", () => {
  const fieldConfig = { defaults: null, overrides: null };
  const transformations = [{ id: "limit", options: null }];
  assert.deepEqual(show({ fieldConfig, transformations, options: { reduceOptions: { calcs: null } } }), [
    "4",
    "2",
  ]);
});

test("a transformation gets the value of a variable", () => {
  const selected = [{ text: "High", value: "3" }];
  const level = { json: { name: "level", type: "custom" }, options: selected, selected, isAll: false };
  const filters = [{ fieldName: "Value #A", config: { id: "lower", options: { value: "$level" } } }];
  const transformations = [{ id: "filterByValue", options: { filters } }];
  assert.deepEqual(show({ transformations }, FRAMES.slice(0, 1), new Map([["level", level]])), ["1"]);
});

test("a negative limit keeps the last rows", () => {
  assert.deepEqual(transform({ id: "limit", options: { limitField: -1 } }).slice(1), ["1,shop,b,4"]);
});

test("a join whose repeated keys multiply the rows is rejected", () => {
  const pods = Object.fromEntries(Array.from({ length: 100 }, (_, index) => [index, index]));
  const frames = [..."ABCDE"].map((refId) => table(refId, pods));
  const transformations = [{ id: "joinByField", options: { mode: "inner" } }];
  assert.throws(() => show({ transformations }, frames), /joins with more than/);
});

test("a pie chart omits hidden series", () => {
  const properties = [{ id: "custom.hideFrom", value: { viz: true } }];
  const overrides = [{ matcher: { id: "byFrameRefID", options: "A" }, properties }];
  assert.deepEqual(show({ type: "piechart", fieldConfig: { overrides } }), ["2"]);
});

test("a label value cannot make a transformation write to a built-in object", () => {
  const options = { columnField: "pod", rowField: "app", valueField: "Value #A" };
  const transformations = [{ id: "groupingToMatrix", options }];
  assert.deepEqual(show({ transformations }, [table("A", { a: 1 })]), ["1"]);
  assert.throws(() => show({ transformations }, [table("A", { constructor: 1 })]), /the name "constructor"/);
});

test("an override sets a nested option, and only for series", () => {
  const matcher = { id: "byName", options: "pod" };
  const overrides = [
    { matcher, properties: [{ id: "custom.hideFrom.viz", value: true }] },
    { matcher: { ...matcher, scope: "annotation" }, properties: [{ id: "unit", value: "s" }] },
  ];
  const defaults = { custom: { hideFrom: { legend: true } } };
  const [frame] = prepareFrames(FRAMES, { fieldConfig: { defaults, overrides } }, new Map());

  const { custom, unit } = frame?.fields.find(({ name }) => name === "pod")?.config ?? {};
  assert.deepEqual([custom, unit], [{ hideFrom: { legend: true, viz: true } }, undefined]);
});

test("a table of trends accepts the older reducer option, and keeps tables", () => {
  const fields = [createField("Time", "time", [1, 2]), createField("Value", "number", [9, 3])];
  const frames = [table("A", { a: 1 }), { refId: "B", fields }];
  const transformations = [{ id: "timeSeriesTable", options: { refIdToStat: { B: "max" } } }];

  const result = prepareFrames(frames, { transformations }, new Map()).map((frame) => frame.fields.at(-1));
  assert.deepEqual(
    result.map((field) => `${field?.name} ${field?.values}`),
    ["Value #A 1", "Trend #B 9"],
  );
});

test("a pie chart of all rows applies its limit", () => {
  assert.deepEqual(show({ type: "piechart", options: { reduceOptions: { values: true, limit: 2 } } }), [
    "1",
    "4",
  ]);
});
