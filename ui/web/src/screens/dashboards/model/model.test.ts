// Variables, steps, data sources, layout and legacy formats.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { ApiRequest } from "../../../api/client";
import { HOUR_MS } from "../../../lib/time";
import { interpolate, type Variables } from "./interpolate";
import { appendPanel, flattenPanels, placePanels, repeat, toSections, withPanels } from "./layout";
import { upgradePanel } from "./legacy";
import { type DashboardJson, type PanelJson, parseDashboard, type VariableJson } from "./schema";
import { dataSourceType, type PanelQuery, panelRange, planQueries } from "./targets";
import { extractOptions, resolveVariables } from "./variables";

const range = { startMs: 0, endMs: HOUR_MS };

function resolve(
  list: VariableJson[],
  search = "",
  respond = (_: ApiRequest): unknown => [],
): Promise<Variables> {
  const fetch = async <T>(request: ApiRequest): Promise<T> => respond(request) as T;
  return resolveVariables({
    dashboard: { title: "", templating: { list } },
    range,
    search: new URLSearchParams(search),
    fetch,
  });
}

function plan(panel: PanelJson, dashboard?: Partial<DashboardJson>): PanelQuery[] {
  const context = { dashboard: { title: "", ...dashboard }, variables: new Map(), range, scrapeMs: 15_000 };
  return planQueries(panel, context, 600);
}

test("variables are escaped for the query language", async () => {
  const host = { name: "host", type: "custom", query: "a.b,c", multi: true, includeAll: true };
  const all = await resolve([host]);
  assert.equal(interpolate("$host [[host]] $1 $other", all, "promql"), "(a\\\\.b|c) (a\\\\.b|c) $1 $other");
  assert.equal(interpolate("$host", all, "logql"), "a\\\\.b|c");
  assert.equal(interpolate("$host", all, "sql"), "'a.b','c'");
  assert.equal(interpolate("$host", all), "All");
  assert.equal(interpolate("$host", await resolve([host], "var-host=a.b"), "promql"), "a\\\\.b");
  assert.equal(interpolate("$host", await resolve([{ ...host, allValue: ".+" }]), "promql"), ".+");
});

test("a chained variable follows its parent, and drops a selection that no longer exists", async () => {
  const list = [
    { name: "pod", type: "query", query: 'label_values(up{job="$job",a=~"x,y"}, pod)' },
    { name: "job", type: "query", query: { query: "label_values(job)" } },
  ];
  const variables = await resolve(list, "var-job=web&var-pod=db-1&changed=job", ({ path, params }) =>
    path.includes("/job/") ? ["db", "web"] : params?.["match[]"] === 'up{job="web",a=~"x,y"}' && ["web-1"],
  );
  assert.equal(interpolate("$job $pod", variables), "web web-1");
});

test("a failed variable fails the queries that use it, and a cycle ends", async () => {
  const list = [
    { name: "a", type: "custom", query: "$b" },
    { name: "b", type: "custom", query: "$a" },
    { name: "c", type: "query", datasource: { type: "mysql" } },
  ];
  const variables = await resolve(list);
  assert.throws(
    () => interpolate("$c", variables, "promql"),
    /Variable c: Not supported: data source "mysql"/,
  );
});

test("a variable's regular expression filters and extracts", () => {
  const values = (regex: string, sort?: number): string[] =>
    extractOptions(["n10:80", "n9:80", "xn1"], regex, sort).map(({ value }) => value);
  assert.deepEqual(values("n.*"), ["n10:80", "n9:80"]);
  assert.deepEqual(values("/(n\\d+)/g", 3), ["n1", "n9", "n10"]);
  assert.deepEqual(values("/(?<text>.*):(?<value>.*)/"), ["80"]);
});

test("the step and the rate interval follow the minimum intervals", () => {
  const expr = "$__interval $__rate_interval $__range";
  assert.equal(plan({ targets: [{ expr }] })[0]?.text, "15s 1m 3600s");
  assert.equal(plan({ targets: [{ expr, interval: "1m" }] })[0]?.text, "1m 4m 3600s");
  assert.equal(plan({ interval: ">2m", targets: [{ expr }] })[0]?.text, "2m 135s 3600s");
  assert.equal(plan({ maxDataPoints: 60, targets: [{ expr, intervalFactor: 2 }] })[0]?.text, "2m 75s 3600s");
  assert.equal(plan({ targets: [{ expr, intervalFactor: 2 }] })[0]?.text, "30s 1m 3600s");
});

test("data sources are resolved by type, and unknown ones are named", () => {
  const __inputs = [{ name: "LOGS", pluginId: "loki" }];
  assert.equal(plan({ datasource: "$LOGS", targets: [{ expr: '{a="b"}' }] }, { __inputs })[0]?.kind, "logs");
  assert.throws(() => plan({ targets: [{ datasource: { type: "graphite" } }] }), /data source "graphite"/);
  assert.throws(() => plan({ targets: [{ datasource: { uid: "__expr__" } }] }), /server-side expressions/);
});

test("repeated panels share the width and move later panels down", async () => {
  const variables = await resolve([{ name: "n", type: "custom", query: "a,b,c", includeAll: true }]);
  const panels = [{ repeat: "n", maxPerRow: 2, gridPos: { x: 0, y: 0, w: 6, h: 4 } }, {}];
  const positions = placePanels(panels, { key: "", variables }).map(({ position }) =>
    Object.values(position).join(),
  );
  assert.deepEqual(positions, ["0,0,12,4", "12,0,12,4", "0,4,12,4", "0,8,12,8"]);
});

test("editing preserves unknown fields and collapsed rows", () => {
  const inner = { id: 7, extra: 1, gridPos: { x: 0, y: 1, w: 6, h: 4 } };
  const row = {
    type: "row",
    collapsed: true,
    extra: 2,
    gridPos: { x: 0, y: 0, w: 24, h: 1 },
    panels: [inner],
  };
  const dashboard = { title: "", schemaVersion: 39, extra: 3, panels: [row] };
  assert.deepEqual(withPanels(dashboard, flattenPanels(dashboard)), dashboard);
  assert.equal(appendPanel(flattenPanels(dashboard), {}).at(-1)?.id, 8);
});

test("new panels fill a line before they start the next one", () => {
  const row = { type: "row", gridPos: { x: 0, y: 0, w: 24, h: 1 } };
  const added: PanelJson[] = [{}, {}, {}, row, { repeat: "pod" }, {}];
  const panels = added.reduce<PanelJson[]>(appendPanel, []);

  const corners = panels.map(({ gridPos }) => `${gridPos?.x},${gridPos?.y}`);
  assert.deepEqual(corners, ["0,0", "12,0", "0,8", "0,16", "0,17", "0,25"]);
});

test("legacy rows and panels are converted", () => {
  const [section] = toSections({
    title: "",
    rows: [{ height: "150px", panels: [{ span: 8 }, { span: 6 }] }],
  });
  assert.deepEqual(section?.panels[1]?.gridPos, { x: 0, y: 4, w: 12, h: 4 });

  const stat = upgradePanel({ type: "singlestat", format: "s", valueName: "avg" } as PanelJson);
  assert.deepEqual(
    [stat.type, stat.fieldConfig?.defaults?.unit, stat.options?.reduceOptions?.calcs],
    ["stat", "s", ["mean"]],
  );
});

test("envelopes are removed, and the name of a resource is its UID", () => {
  assert.deepEqual(parseDashboard('{"dashboard":{"title":"A"}}'), { title: "A" });
  assert.deepEqual(parseDashboard('{"metadata":{"name":"a"},"spec":{"title":"A"}}'), {
    title: "A",
    uid: "a",
  });
});

test("other variables get the values of a variable, and not its display text", async () => {
  const list = [
    { name: "zone", type: "custom", query: "East : e.1,West : w.1", includeAll: true },
    { name: "host", type: "query", query: "label_values(host)", regex: "/^[[zone]]-/" },
    { name: "copy", type: "custom", query: "$zone", includeAll: true },
  ];
  const variables = await resolve(list, "", () => ["ex1-a", "w.1-a"]);
  assert.equal(interpolate("$host [[copy:csv]]", variables), "w.1 e.1,w.1");
});

test("a log query may start with a variable", async () => {
  const variables = await resolve([{ name: "stream", type: "constant", query: '{app="shop"}' }]);
  const panel = { datasource: { type: "loki" }, targets: [{ expr: '$stream |= "x"' }] };
  const context = { dashboard: { title: "" }, variables, range, scrapeMs: 15_000 };
  assert.equal(planQueries(panel, context, 600)[0]?.kind, "logs");
});

test("a data source named after Temporal is not Tempo", () => {
  assert.equal(dataSourceType("temporal-metrics", { title: "" }), undefined);
});

test("repetitions are limited, and the last one gives the reason", async () => {
  const query = Array.from({ length: 500 }, (_, index) => index).join();
  const variables = await resolve([{ name: "n", type: "custom", query, includeAll: true }]);
  const copies = repeat({ repeat: "n" }, { key: "", variables });
  const last = copies.at(-1)?.variables ?? variables;
  assert.deepEqual([copies.length, interpolate("$n", last)], [101, "400 more"]);
  assert.throws(() => interpolate("$n", last, "promql"), /only the first 100 values/);
});

test("null stands for an absent list or identifier", () => {
  const sections = (json: string): unknown[] => toSections(JSON.parse(json));
  assert.equal(sections('{"panels":null,"rows":null}').length, 0);
  assert.equal(sections('{"panels":[{"type":"row","panels":null}]}').length, 1);
  assert.equal(dataSourceType(JSON.parse('{"type":"loki","uid":null}'), { title: "" }), "loki");
});

test("an imported file does not claim to be based on a stored version", () => {
  assert.equal(parseDashboard('{"title":"A","version":1}').version, 0);
});

test("a value in a link stays even if it is not an option, except for a constant", async () => {
  const list = [
    { name: "zone", type: "custom", query: "east,west", includeAll: true },
    { name: "fixed", type: "constant", query: "x" },
  ];
  assert.equal(interpolate("$zone $fixed", await resolve(list, "var-zone=north&var-fixed=y")), "north x");
  assert.equal(interpolate("$zone", await resolve(list, "var-zone=All"), "promql"), "(east|west)");
});

test("query_result formats series and scalars as Grafana does", async () => {
  async function check(result: unknown, expected: string): Promise<void> {
    const variables = await resolve([{ name: "v", type: "query", query: "query_result(x)" }], "", () => ({
      result,
    }));
    assert.equal(interpolate("$v", variables), expected);
  }
  await check([{ metric: { job: "a", zone: "b" }, value: [1, "5"] }], '{job="a",zone="b"} 5 1000');
  await check([{ metric: { __name__: "up" }, value: [1, "5"] }], "up{} 5 1000");
  await check([1, "5"], "5");
});

test("a global pattern takes the text and the value from different matches", () => {
  const options = extractOptions(["port:80 app:web"], "/app:(?<text>\\w+)|port:(?<value>\\d+)/g");
  assert.deepEqual(options, [{ text: "web", value: "80" }]);
});

test("a chained variable with a long selector is sent as a form", async () => {
  const query = Array.from({ length: 3000 }, (_, index) => `pod-${index}`).join();
  const list = [
    { name: "pod", type: "custom", query, includeAll: true },
    { name: "node", type: "query", query: 'label_values(up{pod=~"$pod"}, node)' },
  ];
  const variables = await resolve(
    list,
    "",
    ({ isForm }) => isForm && [{ node: "b" }, {}, { node: "a" }, { node: "b" }],
  );
  assert.deepEqual(
    variables.get("node")?.options.map(({ value }) => value),
    ["a", "b"],
  );
});

test("a target's step may be the rate interval, or the fixed step of Loki and Tempo", () => {
  assert.equal(plan({ targets: [{ expr: "up", interval: "$__rate_interval", step: 2 }] })[0]?.stepMs, 60_000);
  assert.equal(plan({ datasource: "loki", targets: [{ expr: "vector(1)", step: "5s" }] })[0]?.stepMs, 5000);
  assert.equal(
    plan({ datasource: "tempo", targets: [{ query: "{} | rate()", step: "5s" }] })[0]?.stepMs,
    5000,
  );
});

test("a panel's relative time applies only to a relative range", () => {
  const context = { dashboard: { title: "" }, variables: new Map(), range, scrapeMs: 15_000 };
  const now = { timeMs: 26 * HOUR_MS, timeZone: "UTC" };
  assert.deepEqual(panelRange({ timeFrom: "10m" }, context), range);
  assert.deepEqual(panelRange({ timeFrom: "now/d" }, { ...context, now }), {
    startMs: 24 * HOUR_MS,
    endMs: now.timeMs,
  });
});

test("a graph keeps its axes and the order of its legend", () => {
  const yaxes = [{ format: "s", logBase: 2 }, { format: "bytes" }];
  const seriesOverrides = [{ alias: "size", yaxis: 2 }];
  const graph = { type: "graph", yaxes, seriesOverrides, legend: { sort: "avg", sortDesc: true } };
  const json = JSON.stringify(upgradePanel(graph));
  for (const part of ['{"type":"log","log":2}', '"custom.axisPlacement","value":"right"', '"sortBy":"Mean"'])
    assert(json.includes(part), part);
});
