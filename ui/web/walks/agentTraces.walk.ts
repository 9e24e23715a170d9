// Walks through traces with DeepFlow captures, inferred parents, cycles and native trace IDs.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { msToNanos } from "../src/lib/time";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { startServer } from "./support/server";
import { type AttributeMap, sendLogs, sendSpans, spanId, type TestSpan } from "./support/telemetry";

const START_MS = Date.now() - 60_000;
const [SERVER, CLIENT] = [2, 3];
const POINTS = ["Client Process", "Client NIC", "Server NIC", "Server Process"];
const server = await startServer("--proxy-rpc-id-attribute=rpc.id");
after(async () => {
  await closeBrowser();
  await server.stop();
});

/** Returns a span that is centered in a trace of 300 ms. */
function span(traceId: string, id: number, parent: number, rest: Partial<TestSpan> = {}): TestSpan {
  const { durationMs = 300 } = rest;
  const ids = { traceId, spanId: spanId(id), parentSpanId: parent ? spanId(parent) : undefined };
  return {
    ...ids,
    service: "web",
    name: `step ${id}`,
    startMs: START_MS + 150 - durationMs / 2,
    durationMs,
    ...rest,
  };
}

function captureResource(point: string): AttributeMap {
  return {
    "df.capture_info.signal_source": point.endsWith("NIC") ? "Packet" : "eBPF",
    "df.capture_info.observation_point": point,
    "df.capture_info.agent": point.startsWith("Client") ? "node-1" : "node-2",
    "df.transport.req_tcp_seq": 1001,
    "df.transport.resp_tcp_seq": 7001,
  };
}

test("completion adds captures, and the slowest hop is named", async () => {
  const id = "a".repeat(32);
  const name = "POST /orders";
  await sendSpans(server, [
    span(id, 1, 0, { name, kind: CLIENT }),
    span(id, 2, 1, { name, service: "orders", durationMs: 210 }),
  ]);
  for (const [index, point] of POINTS.entries()) {
    const side = index < 2 ? { kind: CLIENT } : { kind: SERVER, service: "orders" };
    const fields = { ...side, name, durationMs: [298, 296, 216, 214][index] };
    const attributes = { "df.span.native.trace_id": id, "df.span.native.span_id": spanId(1) };
    const row = 10 + index;
    // Without the trace header, a capture is a separate trace and its own parent.
    const capture = point.endsWith("NIC")
      ? span(spanId(row).padEnd(32, "0"), row, row, fields)
      : span(id, row, 1, { ...fields, attributes });
    await sendSpans(server, [capture], captureResource(point));
  }
  await walk(`${server.url}/ui/trace?id=${id}`, async (page) => {
    await page.getByText("4 spans").waitFor();
    await page.getByRole("button", { name: "Complete with DeepFlow" }).click();
    await page.getByText("6 spans").waitFor();
    await page.reload();
    await page.getByRole("link", { name: "Slowest hop Client NIC → Server NIC web → orders: 80 ms" }).click();
    await page.getByRole("treeitem", { name: "80 ms to Server NIC", selected: true }).waitFor();
    await page.getByRole("complementary").getByText("inferred from TCP sequence numbers").waitFor();
    assert.deepEqual(await page.locator(".trace-point").allInnerTexts(), POINTS);
    await assertAccessible(page);
    await page.getByRole("button", { name: "Complete with DeepFlow", pressed: true }).click();
    await page.getByText("4 spans").waitFor();

    // The captures do not count as requests of the service.
    await page.goto(`${server.url}/ui/service?name=orders`);
    await page.getByRole("table", { name: "Endpoints" }).getByText(name).click();
    await page.waitForURL(/\/ui\/traces.*signal_source/);
  });
});

test("completion warns when it reaches its limit", async () => {
  const id = "b".repeat(32);
  const captures = Array.from({ length: 1001 }, (_, index) =>
    span(id, index + 1, 0, { service: "batch", startMs: START_MS - 600_000 }),
  );
  await sendSpans(server, captures, captureResource("Client NIC"));
  await walk(`${server.url}/ui/trace?id=${id}&complete=true`, (page) =>
    page.getByText("Trace completion stopped").waitFor(),
  );
});

test("cycles keep every span, and a lost span keeps its position by RpcID", async () => {
  const [cyclic, lossy] = ["c".repeat(32), "d".repeat(32)];
  await sendSpans(server, [
    span(cyclic, 1, 1),
    span(cyclic, 2, 3),
    span(cyclic, 3, 2),
    span(lossy, 1, 0, { attributes: { "rpc.id": "0" } }),
    span(lossy, 3, 2, { attributes: { "rpc.id": "0.1.1" }, durationMs: 100 }),
  ]);
  await walk(`${server.url}/ui/trace?id=${cyclic}`, async (page) => {
    await settle(page);
    assert.equal(await page.getByRole("treeitem").count(), 3);
    assert.equal(await page.getByRole("alert").count(), 0);
    await page.goto(`${server.url}/ui/trace?id=${lossy}`);
    await page.getByRole("link", { name: "Incomplete trace 1 missing span" }).click();
    await page.getByRole("treeitem", { name: "Missing span", level: 2, selected: true }).waitFor();
    await page.getByRole("treeitem", { name: "Parent inferred from the RpcID path" }).first().waitFor();
    await page.getByText("2 spans").waitFor();
  });
});

test("a native trace ID opens its trace from a log line, the palette and the ID input", async () => {
  const [nativeId, id] = ["00112233445566778899aabbccddeeff.1.258", "00112233455566778a98aabbccddeeff"];
  await sendSpans(server, [span(id, 1, 0, { attributes: { "agent.trace_id": nativeId } })]);
  await sendLogs(server, { service_name: "web" }, [
    [msToNanos(START_MS + 1), `order placed [TID:${nativeId}]`],
    [msToNanos(START_MS + 2), `another request [TID:${nativeId}0]`],
    [msToNanos(START_MS + 3), "mail sent", { trace_id: id }],
  ]);
  await walk(`${server.url}/ui/trace`, async (page) => {
    await page.getByRole("searchbox", { name: "Trace ID" }).fill(`TID:${nativeId}`);
    await page.keyboard.press("Enter");
    await page.getByText("2 log lines").waitFor();
    await page.getByRole("main").getByRole("link", { name: "Logs" }).click();
    await page.getByText("2 lines", { exact: true }).waitFor();
    await page.getByRole("table", { name: "Log lines" }).getByText("order placed").click();
    await page.getByRole("link", { name: "Open trace" }).click();
    await page.getByText(id, { exact: true }).waitFor();
    await page.getByRole("link", { name: "Related" }).click();
    await page.waitForURL(new RegExp(`related=trace_id%3D${id}`));
    await settle(page);

    await page.keyboard.press("Control+k");
    await page.getByRole("dialog").locator("input").fill(nativeId);
    await page.getByRole("dialog").getByText("Open trace").click();
    await page.waitForURL(({ search }) => search.endsWith(`id=${nativeId}`));
  });
});
