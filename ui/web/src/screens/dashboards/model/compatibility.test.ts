// Schema v2, library panels, links and the report of ignored options.

import assert from "node:assert/strict";
import { test } from "node:test";
import { toClassic } from "./classic";
import { ignoredDashboardOptions, ignoredPanelOptions } from "./ignoredOptions";
import { type Variables, withConstants } from "./interpolate";
import { upgradePanel } from "./legacy";
import { resolveLink } from "./links";
import { annotationQuery, type DashboardJson, type PanelJson } from "./schema";
import type { DashboardV2 } from "./schemaV2";
import { variableQuery } from "./variableQueries";

const NO_VARIABLES: Variables = new Map();

function kind(name: string, spec: object, group?: string): object {
  return { kind: name, group, spec };
}

function item(name: string, spec = {}): object {
  return kind("Item", { element: { name }, ...spec });
}

const QUERY = kind("PanelQuery", {
  refId: "B",
  hidden: false,
  query: kind("DataQuery", { expr: "up" }, "loki"),
});
const PANEL = kind("Panel", {
  title: "Up",
  data: kind("QueryGroup", {
    queries: [QUERY],
    transformations: [kind("Transformation", { options: {} }, "merge"), kind("limit", { id: "limit" })],
    queryOptions: { timeShift: "1d" },
  }),
  vizConfig: kind("VizConfig", { options: { textMode: "name" } }, "stat"),
});

function convert(spec: object): DashboardJson {
  return toClassic({ title: "", elements: { up: PANEL }, ...spec } as DashboardV2);
}

function check(json: object, expected: string[]): void {
  assert.deepEqual(ignoredPanelOptions({ type: "stat", ...json } as PanelJson, NO_VARIABLES), expected);
}

test("a panel of schema v2 keeps its queries, options and repetition", () => {
  const repeat = { mode: "variable", value: "zone", direction: "v" };
  const layout = kind("GridLayout", { items: [item("up", { x: 3, y: 0, width: 6, height: 4, repeat })] });
  const [panel = {}] = convert({ layout }).panels ?? [];

  assert.deepEqual(panel.targets, [
    { expr: "up", refId: "B", hide: false, datasource: { type: "loki", uid: undefined } },
  ]);
  assert.deepEqual(
    panel.transformations?.map(({ id }) => id),
    ["merge", "limit"],
  );
  assert.deepEqual(panel.gridPos, { x: 3, y: 0, w: 6, h: 4 });
  assert.deepEqual(
    [panel.type, panel.timeShift, panel.repeat, panel.repeatDirection],
    ["stat", "1d", "zone", "v"],
  );
  assert.deepEqual(ignoredPanelOptions(panel, NO_VARIABLES), []);
});

test("tabs and nested rows become rows, and what is lost is named", () => {
  const conditionalRendering = kind("ConditionalRenderingGroup", { visibility: "hide", items: [{}] });
  const grid = kind("AutoGridLayout", {
    maxColumnCount: 2,
    rowHeightMode: "short",
    items: [item("up"), item("up"), item("up")],
  });
  const rows = kind("RowsLayout", {
    rows: [kind("Row", { title: "Disks", layout: grid, conditionalRendering })],
  });
  const tabs = [
    kind("Tab", { title: "Hosts", layout: rows, repeat: { value: "zone" } }),
    kind("Tab", { title: "Pods" }),
  ];
  const dashboard = convert({ layout: kind("TabsLayout", { tabs }) });

  const lines = dashboard.panels?.map(({ title, gridPos, repeat, collapsed }) =>
    [title, gridPos?.x, gridPos?.y, repeat, collapsed && "closed"]
      .filter((part) => part || part === 0)
      .join(" "),
  );
  assert.deepEqual(lines, ["Hosts / Disks 0 0 zone", "Up 0 1", "Up 12 1", "Up 0 6", "Pods 0 11 closed"]);
  assert.match(
    ignoredDashboardOptions(dashboard, NO_VARIABLES).join(),
    /^row "Hosts \/ Disks", conditionalRendering: [^\n]*$/,
  );
});

test("the variables, annotations and time settings of schema v2 are converted", () => {
  const query = kind("DataQuery", { __legacyStringValue: "label_values(job)" }, "prometheus");
  const dashboard = convert({
    variables: [
      kind("QueryVariable", { name: "job", query, sort: "alphabeticalDesc", hide: "hideVariable" }),
      kind("TextVariable", { name: "text", query: "x" }),
      kind("DatasourceVariable", { name: "source", pluginId: "loki" }),
    ],
    annotations: [
      kind("AnnotationQuery", {
        name: "Restarts",
        enable: true,
        query: kind("DataQuery", { target: "up" }, "graphite"),
      }),
    ],
    timeSettings: { from: "now-2d", to: "now", timezone: "utc", nowDelay: "1m" },
  });

  const variables = dashboard.templating?.list?.map(({ type, query, sort, hide }) =>
    [type, query, sort, hide].join(),
  );
  assert.deepEqual(variables, ["query,label_values(job),2,2", "textbox,x,0,0", "datasource,loki,0,0"]);
  assert.deepEqual([dashboard.time?.from, dashboard.timezone], ["now-2d", "utc"]);
  assert.deepEqual(ignoredDashboardOptions(dashboard, NO_VARIABLES), [
    'timepicker.nowDelay: "1m"',
    'annotation "Restarts", which is not a PromQL or LogQL query',
  ]);
});

test("a library panel is taken from the file, also in a collapsed row", () => {
  const gridPos = { x: 6, y: 1, w: 6, h: 4 };
  const __elements = { a: { uid: "a", model: { type: "gauge", gridPos: { ...gridPos, x: 0 } } } };
  const panels = [{ type: "row", panels: [{ gridPos, libraryPanel: { uid: "a" } }] }];
  const panel = toClassic({ title: "", __elements, panels }).panels?.[0]?.panels?.[0];
  assert.deepEqual([panel?.type, panel?.gridPos], ["gauge", gridPos]);
});

test("every option outside the allow list of the panel type is named, unless it is off or empty", () => {
  check({ options: { justifyMode: "center", sparkle: false, extras: { list: [] } } }, []);
  check({ options: { sparkle: { size: 2 } }, vendor: 0 }, ['options.sparkle: {"size":2}', "vendor: 0"]);
  check({ options: { reduceOptions: { calcs: ["max"], window: 5 } } }, ["options.reduceOptions.window: 5"]);
  check({ targets: [{ format: "table" }, { format: "graph" }, { hide: true, other: 1 }] }, [
    'targets.format: "graph"',
  ]);
  check({ links: [{ url: "javascript:void(0)" }, { url: "/d/a" }] }, ["link: javascript:void(0)"]);

  const fieldConfig = {
    overrides: [{ matcher: {}, properties: [{ id: "custom.transform", value: "negative-Y" }] }],
  };
  check({ fieldConfig, type: "barchart" }, ['custom.transform: "negative-Y"']);
  check({ fieldConfig, type: "timeseries" }, []);
});

test("a link leads to an HTTP address or a dashboard, and nowhere else", () => {
  const variables = withConstants(NO_VARIABLES, {
    host: "a:80",
    __from: 1,
    __to: 2,
    "__dashboard.uid": "own",
  });
  const resolve = (url: string, keepTime = false): unknown =>
    resolveLink({ title: "T", url, keepTime }, variables);

  assert.deepEqual(resolve("http://$host/x#top", true), { title: "T", url: "http://a:80/x?from=1&to=2#top" });
  assert.deepEqual(resolve("/d/pods/slug?var-a=1&var-a=2&tenant=other&edit=1"), {
    title: "T",
    screen: "dashboard",
    params: { "var-a": ["1", "2"], uid: "pods" },
  });
  assert.deepEqual(resolve("?var-a=$host"), {
    title: "T",
    screen: "dashboard",
    params: { "var-a": ["a:80"], uid: "own" },
  });
  for (const url of [" JavaScript:void(0)", "data:text/html,x", "//example.com", "/explore"])
    assert.equal(resolve(url), undefined);
});

test("the options of transformations are named unless they are implemented", () => {
  const transform = (id: string, options: object, rest = {}): object => ({
    transformations: [{ id, options, ...rest }],
  });

  check(transform("organize", { excludeByName: { Time: true }, renameByName: { a: "b" } }), []);
  check(transform("limit", { offset: 5 }, { disabled: true }), []);
  check(transform("limit", { limitField: 1, offset: 5 }), ['transformation "limit", offset: 5']);
  check(transform("joinByField", { mode: "left" }), ['transformation "joinByField", mode: "left"']);
  check(transform("merge", {}, { topic: "annotations" }), ['transformation "merge", topic: "annotations"']);
  check(transform("timeSeriesTable", { A: { stat: "max", timeField: "End" } }), [
    'transformation "timeSeriesTable", *.timeField: "End"',
  ]);
});

test("options that are implemented only in part are named", () => {
  const chart = (defaults: object): object => ({ type: "timeseries", fieldConfig: { defaults } });
  const steps = [{ value: null }, { value: 70 }, { value: 90 }];
  const custom = { thresholdsStyle: { mode: "line" } };

  check(chart({ thresholds: { steps } }), []);
  check(chart({ custom, thresholds: { steps } }), ["threshold: 90"]);
  check(chart({ custom, thresholds: { mode: "percentage", steps } }), ["threshold: 70%", "threshold: 90%"]);
  check(chart({ custom: { lineInterpolation: "stepAfter" } }), ['custom.lineInterpolation: "stepAfter"']);
  check(chart({ unitScale: false }), ["unitScale: false"]);
  check({ options: { reduceOptions: { calcs: ["min", "max"] } } }, ['options.reduceOptions.calcs: "max"']);
  check({ type: "table", styles: [{ unit: "s", colorMode: "cell" }] }, ['styles.colorMode: "cell"']);
});

test("the defaults of recent exports are not named", () => {
  const options = { annotations: { clustering: -1 }, legend: { overflow: "ellipsis" } };
  check({ type: "timeseries", options }, []);
  check(
    {
      options: { fieldOptions: { calcs: ["sum"] } },
      fieldConfig: { defaults: { nullValueMode: "connected" } },
    },
    [],
  );
  check({ type: "gauge", options: { shape: "gauge", segmentCount: 1, textMode: "auto" } }, []);

  const properties = [{ id: "custom.hideFrom.viz", value: true }];
  check({ type: "table", fieldConfig: { overrides: [{ matcher: {}, properties }] } }, []);
});

test("empty conditions and equal variables of rows are not named", () => {
  const conditionalRendering = kind("ConditionalRenderingGroup", { visibility: "show", items: [] });
  const layout = kind("AutoGridLayout", { items: [item("up", { conditionalRendering })] });
  const rows = ["x", "x", "y"].map((query, index) => {
    const variables = [kind("TextVariable", { name: "text", query })];
    return kind("Row", { title: `R${index}`, conditionalRendering, layout, variables });
  });
  const dashboard = convert({ layout: kind("RowsLayout", { rows }) });

  assert.deepEqual(ignoredDashboardOptions(dashboard, NO_VARIABLES), ['row "R2", variables: ["text"]']);
  assert.deepEqual(ignoredPanelOptions(dashboard.panels?.[1] ?? {}, NO_VARIABLES), []);
});

test("the rows within a grid of the first alpha version keep their panels", () => {
  const row = kind("GridLayoutRow", { title: "Disks", y: 8, collapsed: true, elements: [item("up")] });
  const { panels = [] } = convert({ layout: kind("GridLayout", { items: [row, item("up")] }) });
  assert.deepEqual(
    panels.map(({ title, collapsed }) => (collapsed ? `${title} closed` : title)),
    ["Up", "Disks closed", "Up"],
  );
});

test("the query of an annotation can be in its target", () => {
  const json = { name: "Restarts", enable: true, target: { expr: "up", interval: "5m", refId: "Anno" } };
  assert.deepEqual(annotationQuery(json), { expr: "up", interval: "5m" });
  assert.deepEqual(ignoredDashboardOptions({ title: "", annotations: { list: [json] } }, NO_VARIABLES), []);
});

test("only Loki's query for label names lists them", () => {
  const variable = { name: "a", type: "query", definition: "up" };
  assert.equal(variableQuery({ ...variable, query: {} }), "up");
  assert.equal(variableQuery({ ...variable, query: { type: 0, label: "job" } }), "label_names()");
});

test("a graph that the conversion to schema v2 has only renamed keeps its options", () => {
  const __angularMigration = { autoMigrateFrom: "graph", originalOptions: { yaxes: [{ format: "bps" }] } };
  const vizConfig = kind("VizConfig", { options: { __angularMigration } }, "timeseries");
  const layout = kind("GridLayout", { items: [item("old")] });
  const [panel = {}] = convert({ elements: { old: kind("Panel", { vizConfig }) }, layout }).panels ?? [];

  assert.equal(upgradePanel(panel).fieldConfig?.defaults?.unit, "bps");
  assert.deepEqual(ignoredPanelOptions(panel, NO_VARIABLES), []);
});
