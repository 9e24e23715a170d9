// Tests of the flame graph's layout, and of the choice of a profile type.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { FlameGraphData, ProfileSeries, ProfileTypeSummary } from "../../api/generated";
import { toTotalPoints, unitFormatter } from "../../api/profiles";
import {
  buildFrames,
  type FlameFrame,
  formatShareChange,
  layOutRows,
  shareChange,
  stepFrame,
  sumMatches,
} from "./flameTree";
import { completeQuery, describeType, switchService } from "./selection";

type TestNode = [parent: number, name: string, total: number, baselineTotal?: number];

function createData(...nodes: TestNode[]): FlameGraphData {
  const names = [...new Set(nodes.slice(1).map(([, name]) => name))];
  return {
    ...{ type: "", unit: "count", is_level: false, profiles: 1 },
    total: nodes[0]?.[2] ?? 0,
    baseline_total: nodes[0]?.[3],
    functions: names.map((name) => ({ name, file: "", line: 0, self: 0, total: 0 })),
    nodes: nodes.map(([parent, name, total, baseline_total]) => {
      return { parent, function: names.indexOf(name), self: 0, total, baseline_total };
    }),
  };
}

const DATA = createData(
  [-1, "", 8],
  [0, "a", 2],
  [1, "c", 1],
  [0, "b", 4],
  [3, "c", 1],
  [3, "d", 2],
  [5, "d", 2],
);
const FRAMES = buildFrames(DATA);
const frameAt = (index: number, frames = FRAMES): FlameFrame => frames[index] as FlameFrame;

function describeRows(focus: FlameFrame, minWidth = 0): string[] {
  return layOutRows(focus, minWidth).map((row) =>
    row.map(({ frame, left, width }) => `${frame.name} ${left}+${width}`).join(", "),
  );
}

test("callees start at their caller's edge, and narrow ones are left out", () => {
  const [total, callers] = ["total 0+1", "a 0+0.25, b 0.25+0.5"];
  const callees = "c 0+0.125, c 0.25+0.125, d 0.375+0.25";
  assert.deepEqual(describeRows(frameAt(0)), [total, callers, callees, "d 0.375+0.25"]);
  assert.deepEqual(describeRows(frameAt(0), 0.3), [total, "b 0.25+0.5"]);
});

test("zooming stretches a frame and its callers", () => {
  assert.deepEqual(describeRows(frameAt(3)), ["total 0+1", "b 0+1", "c 0+0.25, d 0.25+0.5", "d 0.25+0.5"]);
});

test("a frame is identified by its call path", () => {
  assert.equal(new Set(FRAMES.map(({ pathHash }) => pathHash)).size, FRAMES.length);
  const other = buildFrames(createData([-1, "", 1], [0, "b", 1], [1, "c", 1]));
  assert.equal(frameAt(2, other).pathHash, frameAt(4).pathHash);
});

test("arrow keys move between the visible frames", () => {
  const rows = layOutRows(frameAt(0), 0);
  const keys = ["ArrowUp", "ArrowDown", "ArrowLeft", "ArrowRight"];
  const targets = (index: number): number[] =>
    keys.map((key) => FRAMES.indexOf(stepFrame(rows, frameAt(index), key) as FlameFrame));
  assert.deepEqual(targets(0), [-1, 3, -1, -1]);
  assert.deepEqual(targets(4), [3, -1, 2, 5]);
});

test("a search counts nested and recursive matches once", () => {
  const sum = (names: string): number =>
    sumMatches(FRAMES, new Set(DATA.functions.filter(({ name }) => names.includes(name))));
  assert.deepEqual(["c", "d", "bc", "x"].map(sum), [2, 2, 5, 0]);
});

test("a diff compares shares, and shows the frames of both sides", () => {
  const data = createData([-1, "", 4, 400], [0, "new", 2, 0], [0, "old", 0, 200], [0, "same", 2, 200]);
  const row = "new 0+0.25, old 0.25+0.25, same 0.5+0.5";
  assert.deepEqual(describeRows(frameAt(0, buildFrames(data))), ["total 0+1", row]);
  const changes = data.nodes.map((node) =>
    formatShareChange(shareChange(data, node.total, node.baseline_total)),
  );
  assert.deepEqual(changes, ["0 pp", "+50 pp", "−50 pp", "0 pp"]);
  const emptySide = buildFrames(createData([-1, "", 0, 2], [0, "a", 0, 1]));
  assert.deepEqual(describeRows(frameAt(0, emptySide)), ["total 0+1", "a 0+0.5"]);
});

test("a stack of 50,000 frames does not overflow the call stack", () => {
  const data = createData([-1, "", 1], [0, "a", 1]);
  data.nodes = Array.from({ length: 50_000 }, (_, index) => ({
    parent: index - 1,
    function: 0,
    self: 0,
    total: 1,
  }));
  const frames = buildFrames(data);
  for (const index of [0, 49_999]) assert.equal(layOutRows(frameAt(index, frames), 0).length, 50_000);
});

test("a query without a type gets CPU time, then wall time, then any type", () => {
  const types = Object.entries({ heap: "abc", wall: "ab", cpu: "a" }).map(
    ([id, services]) => ({ id, sample_type: id, services: [...services] }) as ProfileTypeSummary,
  );
  const select = (service: string): string => `{service_name="${service}"}`;
  assert.equal(completeQuery("", types), `cpu${select("a")}`);
  assert.equal(completeQuery("{}", types), "cpu{}");
  assert.equal(completeQuery("heap", types), "heap");
  for (const [service, type] of Object.entries({ b: "wall", c: "heap", d: "" })) {
    assert.equal(completeQuery(select(service), types), type + select(service));
  }
  assert.equal(switchService(`heap${select("a")}`, "b", types), `heap${select("b")}`);
  assert.equal(switchService(`cpu${select("a")}`, "b", types), `wall${select("b")}`);
});

test("types, units and steps are presented unambiguously", () => {
  const ids = ["a:b:c::", "a:b:d::", "a:e:c::"];
  assert.deepEqual(
    ids.map((id) => describeType(id, ids)),
    ["a:b:c::", "a:b:d::", "a: e"],
  );
  assert.deepEqual(
    ["nanoseconds", "bytes", "constructor"].map((unit) => unitFormatter(unit)(2048)),
    ["2.05 µs", "2 KiB", "2.05k"],
  );
  const series: ProfileSeries[] = [{ labels: {}, points: [[10, 7]] }];
  assert.deepEqual(toTotalPoints({ type: "", unit: "", step_ms: 5, series }), [[15, 7]]);
});
