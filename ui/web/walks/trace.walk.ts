// Walks through the trace screen.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { msToNanos } from "../src/lib/time";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { sendSpanChain } from "./support/largeData";
import { startServer } from "./support/server";
import { sendLogs, sendSpans, spanId, type TestSpan } from "./support/telemetry";

const [CHECKOUT_ID, LARGE_ID] = ["c".repeat(32), "d".repeat(32)];
const START_MS = Date.now() - 60_000;
const server = await startServer();
after(async () => {
  await closeBrowser();
  await server.stop();
});

function span(
  id: number,
  parent: number,
  name: string,
  offsetMs: number,
  rest: Partial<TestSpan> = {},
): TestSpan {
  const ids = { traceId: CHECKOUT_ID, spanId: spanId(id), parentSpanId: parent ? spanId(parent) : undefined };
  return { ...ids, service: "shop", name, startMs: START_MS + offsetMs, durationMs: 1, ...rest };
}

await sendSpans(server, [
  span(1, 0, "POST /checkout", 0, { durationMs: 400, error: "payment failed" }),
  span(2, 1, "load cart", 10, { durationMs: 220 }),
  ...Array.from({ length: 200 }, (_, index) => span(100 + index, 2, "SELECT", 20 + index)),
  span(3, 1, "Charge", 250, {
    service: "payment",
    durationMs: 100,
    error: "declined",
    attributes: { "card type": 'a"mex' },
  }),
]);
await sendLogs(server, { service_name: "payment" }, [
  [msToNanos(START_MS + 300), "card rejected", { trace_id: CHECKOUT_ID, span_id: spanId(3) }],
  [msToNanos(START_MS + 305), "another request"],
  [msToNanos(START_MS + 310), `giving up on trace ${CHECKOUT_ID}`],
]);

function row(page: Page, name: RegExp, state: { selected?: boolean; expanded?: boolean } = {}): Locator {
  return page.getByRole("treeitem", { name, ...state });
}

test("job: find and read a trace", () =>
  walk(`${server.url}/ui/traces`, async (page) => {
    await page.getByRole("button", { name: "Errors only" }).click();
    await page.getByRole("table", { name: "Traces" }).locator(`a[href*="${CHECKOUT_ID}"]`).first().click();
    await row(page, /Charge Failed payment/).waitFor();

    await page.goto(`${server.url}/ui/trace?id=${CHECKOUT_ID}`);
    await row(page, /Charge Failed payment/, { selected: true }).waitFor();
    assert.equal(await row(page, /card rejected/).getAttribute("aria-level"), "3");
    assert.equal(await row(page, /giving up/).getAttribute("aria-level"), "3");
    await page.getByRole("link", { name: /First failure payment Charge declined/ }).waitFor();
    await assertAccessible(page);

    await page.getByRole("button", { name: "Include card type" }).click();
    await page.waitForURL((url) => url.searchParams.get("q") === '{ span."card type" = "a\\"mex" }');
    await page.goBack();
    // Until the trace's lines have loaded, the link has a general query.
    await row(page, /giving up/).waitFor();
    await page.getByRole("main").getByRole("link", { name: "Logs" }).click();
    const lines = page.getByRole("table", { name: "Log lines" });
    for (const text of ["card rejected", "giving up"]) await lines.getByText(text).waitFor();
    await page.getByText("2 lines", { exact: true }).waitFor();
    assert.match(new URL(page.url()).searchParams.get("q") ?? "", /^\{service_name=~"payment"\}/);
  }));

test("folding, the keyboard, the search and the zoom keep their state in the URL", () =>
  walk(`${server.url}/ui/trace?id=${CHECKOUT_ID}&span=${spanId(2)}`, async (page) => {
    await row(page, /SELECT ×200/, { expanded: false }).waitFor();
    await page.getByRole("tree").focus();
    for (const key of ["ArrowDown", "ArrowRight", "ArrowRight"]) await page.keyboard.press(key);
    await page.getByRole("complementary", { name: "Details" }).getByText(spanId(100)).waitFor();
    for (const key of ["ArrowLeft", "ArrowLeft", "ArrowLeft", "ArrowLeft"]) await page.keyboard.press(key);
    await page.reload();
    await row(page, /load cart/, { selected: true, expanded: false }).waitFor();
    assert.equal(await row(page, /SELECT/).count(), 0);

    await page.keyboard.press("/");
    await page.keyboard.insertText(spanId(150));
    await page.getByText("1 match").waitFor();
    const names = (await page.getByRole("treeitem").allInnerTexts()).map(
      (text) => /POST|load|×|SELECT(?!\s+×)|Charge/.exec(text)?.[0],
    );
    assert.deepEqual(names, ["POST", "load", "×", "SELECT"]);

    const minimap = await page.getByRole("img", { name: "Minimap" }).boundingBox();
    assert.ok(minimap);
    await page.mouse.move(minimap.x + minimap.width / 2, minimap.y + 10);
    await page.mouse.down();
    await page.mouse.move(minimap.x + minimap.width + 20, minimap.y + 10);
    await page.mouse.up();
    await page.waitForURL(/zoom=\d+-400000000/);
    await page.getByRole("button", { name: "Reset zoom" }).waitFor();
  }));

test("a trace of 10,000 spans renders only its visible rows", async () => {
  await sendSpanChain(server, LARGE_ID, 10_000);
  await walk(`${server.url}/ui/trace?id=${LARGE_ID}`, async (page) => {
    await page.getByText("10,000 spans").waitFor();
    await page.getByRole("tree").press("End");
    await row(page, /step 9999/, { selected: true }).waitFor();
    await settle(page);
    assert.ok((await page.getByRole("treeitem").count()) < 100);
  });
});

test("a missing, invalid or unknown ID asks for another one", () =>
  walk(
    `${server.url}/ui/trace`,
    async (page) => {
      for (const [id, result] of [
        ["xyz", "Invalid trace ID"],
        ["abc", "Trace not found"],
        [CHECKOUT_ID, "First failure"],
      ] as const) {
        await page.getByRole("searchbox", { name: "Trace ID" }).fill(id);
        await page.keyboard.press("Enter");
        await page.getByText(result).waitFor();
      }
    },
    { expectsFailedRequests: true },
  ));

test("sorting by duration finds the slowest trace beyond the newest page", async () => {
  const traces = Array.from({ length: 300 }, (_, index) =>
    span(1, 0, `request ${index}`, index * 100, {
      traceId: spanId(index + 1).repeat(2),
      durationMs: index === 0 ? 900 : 10 + (index % 7),
    }),
  );
  await sendSpans({ url: server.url, headers: { "X-Scope-OrgID": "ranking" } }, traces);
  await walk(`${server.url}/ui/traces?tenant=ranking`, async (page) => {
    const table = page.getByRole("table", { name: "Traces" });
    await page.getByText("The newest 100").waitFor();
    await table.getByRole("button", { name: "Duration" }).click();
    await table.locator('[aria-rowindex="2"]').getByText("request 0", { exact: true }).waitFor();
    await page.getByText("The slowest 100").waitFor();
  });
});
