// The SQL screen: examples, completion, exact values, errors, plans, downloads and cancellation.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { after, test } from "node:test";
import type { Page } from "playwright-core";
import { msToNanos } from "../src/lib/time";
import { EXAMPLES } from "../src/screens/sql/examples";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { startServer } from "./support/server";
import { sendLogs, sendSamples, sendSpans, spanId } from "./support/telemetry";

const TRACE_ID = "5b8efff798038103d269b633813fc60c";
const server = await startServer();
after(async () => {
  await closeBrowser();
  await server.stop();
});

const target = { url: server.url, headers: { "X-Scope-OrgID": "shop" } };
const startMs = Date.now() - 300_000;
const timeNs = String(BigInt(msToNanos(startMs)) + 1n);
await sendSpans(target, [
  { service: "cart", name: "pay", traceId: TRACE_ID, spanId: spanId(1), startMs, durationMs: 5, error: "no" },
]);
await sendLogs(target, { service_name: "cart" }, [
  [timeNs, "card declined", { trace_id: TRACE_ID, span_id: spanId(1) }],
  [msToNanos(startMs + 120_000), "retrying"],
]);
await sendSamples(
  target,
  [0, 1, 2].map(
    (minute) => `traces_spanmetrics_calls_total{service="mail"} ${minute} ${startMs + minute * 60_000}`,
  ),
);

async function run(page: Page, query: string): Promise<void> {
  await page.getByRole("textbox", { name: "SQL query" }).fill(query);
  await page.keyboard.press("Control+Enter");
}

test("every example returns rows, and the screen fits a phone", () =>
  walk(`${server.url}/ui/sql?tenant=shop`, async (page) => {
    await assertAccessible(page);
    for (const { title } of EXAMPLES) {
      await page.getByRole("link", { name: title }).click();
      await page.getByRole("table", { name: "Rows" }).waitFor();
      await page.goBack();
    }
    await page.setViewportSize({ width: 390, height: 844 });
    await page.getByRole("link", { name: "Log lines per minute by level" }).click();
    await page.locator(".chart canvas").waitFor();
    await assertAccessible(page);
    assert.ok(await page.getByRole("main").evaluate((main) => main.scrollWidth <= main.clientWidth));
  }));

test("a query is completed, run, explained and downloaded", () =>
  walk(
    `${server.url}/ui/sql?tenant=shop`,
    async (page) => {
      await page.getByRole("textbox", { name: "SQL query" }).click();
      await page.keyboard.type("SELECT time_ns, trace_id, labels, '' AS blank\nFROM lo");
      await page.getByRole("option", { name: /^logs/ }).click();
      await page.keyboard.press("Control+Enter");
      await page.getByText("The time range does not apply").waitFor();
      const rows = page.getByRole("table", { name: "Rows" });
      await rows.getByRole("cell", { name: timeNs }).click();
      assert.equal(await rows.getByText("NULL").count(), 1);
      await page.getByRole("complementary", { name: "Row" }).getByText('"service_name": "cart"').waitFor();
      await page.keyboard.press("Escape");

      await page.getByRole("button", { name: "Explain" }).click();
      await page.getByRole("dialog").getByText("DataNodeExec").waitFor();
      await page.keyboard.press("Escape");

      for (const [format, expected] of [
        ["CSV", timeNs],
        ["Parquet", "PAR1"],
      ] as const) {
        await page.getByRole("button", { name: "Download" }).click();
        const [file] = await Promise.all([
          page.waitForEvent("download"),
          page.getByRole("menuitem", { name: format }).click(),
        ]);
        assert.ok((await readFile(await file.path())).includes(expected), format);
      }
      await rows.getByRole("link", { name: TRACE_ID }).click();
      await page.waitForURL((url) => url.pathname === "/ui/trace" && url.searchParams.get("id") === TRACE_ID);
      await page.goBack();

      await run(page, "SELECT 1\nFROM logs a oops");
      await page.getByRole("alert").getByText("Line: 2, Column: 13").waitFor();
      await page.locator(".syntax-error").getByText("oops").waitFor();
      await run(page, `SELECT * FROM generate_series(1, 10001) -- ${"long ".repeat(4000)}`);
      await page.getByText("Only the first 10,000 rows").waitFor();
    },
    { expectsFailedRequests: true },
  ));

test("Cancel aborts the request", () =>
  walk(`${server.url}/ui/sql?tenant=shop`, async (page) => {
    await settle(page);
    // The query's request stays pending.
    await page.route("**/api/v1/sql", (route) =>
      route.request().postData()?.includes("limit=") ? undefined : route.fallback(),
    );
    await Promise.all([
      page.waitForRequest((request) => request.postData()?.includes("limit=") === true),
      run(page, "SELECT 6 * 7 AS answer"),
    ]);
    await Promise.all([
      page.waitForEvent("requestfailed"),
      page.getByRole("button", { name: "Cancel" }).click(),
    ]);
    await page.unroute("**/api/v1/sql");
    await page.getByRole("button", { name: "Run again" }).click();
    await page.getByRole("cell", { name: "42" }).waitFor();
  }));
