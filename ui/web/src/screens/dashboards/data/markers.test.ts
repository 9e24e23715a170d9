import assert from "node:assert/strict";
import { test } from "node:test";
import { createField } from "./frames";
import { selectMarkers } from "./markers";

const MARKERS = Array.from({ length: 12 }, (_, n) => ({ timeMs: n, label: "", subject: `cart-${n}` }));

function select(count: number, query: string, job: string): number[] {
  const frame = { refId: "A", fields: [{ ...createField("Value", "number", []), labels: { job } }] };
  return selectMarkers(MARKERS.slice(0, count), [query], [frame]).map(({ timeMs }) => timeMs);
}

test("a crowded panel marks its own services, or else the newest events", () => {
  assert.deepEqual(select(3, 'up{job="cart-1"}', "node"), [0, 1, 2]);
  assert.deepEqual(select(12, 'up{job=~"cart-10|db"}', "shop/cart-3"), [3, 10]);
  assert.deepEqual(select(12, "up", "node"), [11, 10, 9, 8, 7, 6, 5, 4]);
});
