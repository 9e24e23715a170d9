// Walks through a flame graph, a diff and the profile of a span.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";
import { gunzipSync } from "node:zlib";
import type { Locator, Page } from "playwright-core";
import { assertAccessible, closeBrowser, walk } from "./support/browser";
import { sendProfile } from "./support/profiles";
import { startServer } from "./support/server";
import { sendSpans, spanId } from "./support/telemetry";

const MARKUP = '<img src=x onerror="alert(1)">';
const TRACE_ID = "0af7651916cd43dd8448eb211c80319c";
const CART = { service_name: "cart", service_repository: "https://github.com/acme/shop" };

const server = await startServer();
after(async () => {
  await closeBrowser();
  await server.stop();
});
const startMs = Date.now() - 60_000;
await sendProfile(server, { ...CART, service_git_ref: "v1" }, startMs - 20 * 60_000, [
  [["main", "checkout", "price"], 1000],
  [["main", "render"], 3000],
]);
await sendProfile(server, { ...CART, service_git_ref: "v2" }, startMs, [
  [["main", "checkout", "price"], 3000, spanId(1)],
  [["main", "render"], 1000, spanId(9)],
]);
await sendProfile(server, { service_name: "mail" }, startMs, [[["main", MARKUP], 500]]);
const span = { service: "cart", traceId: TRACE_ID, startMs, durationMs: 3000 };
await sendSpans(server, [
  { ...span, name: "checkout", spanId: spanId(1), attributes: { "pyroscope.profile.id": spanId(1) } },
  { ...span, name: "SELECT", spanId: spanId(2), parentSpanId: spanId(1) },
]);

function frame(page: Page, label: string): Locator {
  return page.getByRole("treeitem", { name: label, exact: true });
}

test("a flame graph can be searched, zoomed and downloaded, and links to the source", () =>
  walk(`${server.url}/ui/profiles`, async (page) => {
    await frame(page, "total, 8 s").waitFor();
    await assertAccessible(page);
    await page.getByRole("searchbox").fill("PRI");
    await page.getByText("Matches: 50%").waitFor();
    await page.getByRole("region", { name: "Top functions" }).getByText("1 of 4").waitFor();

    await frame(page, "checkout, 4 s").click();
    await frame(page, "render, 4 s").waitFor({ state: "detached" });
    await page.reload();
    const source = page.getByRole("region", { name: "Flame graph" }).getByRole("link", { name: "main.py:7" });
    assert.equal(await source.getAttribute("href"), "https://github.com/acme/shop/blob/v2/main.py#L7");
    await assertAccessible(page);
    await page.goBack();
    await frame(page, "render, 4 s").waitFor();

    await page.getByRole("tree").focus();
    for (const key of ["ArrowDown", "ArrowDown", "ArrowRight"]) await page.keyboard.press(key);
    await page.getByRole("tooltip").getByText("render").waitFor();
    await page.keyboard.press("Enter");
    await frame(page, "checkout, 4 s").waitFor({ state: "detached" });
    await page.keyboard.press("Escape");
    await frame(page, "checkout, 4 s").waitFor();

    const download = page.waitForEvent("download");
    await page.getByRole("button", { name: "Download pprof" }).click();
    assert.ok(gunzipSync(readFileSync(await (await download).path())).includes("checkout"));
  }));

test("a diff of two periods or versions starts with the function that grew", () =>
  walk(`${server.url}/ui/profiles?from=now-15m`, async (page) => {
    const firstRow = page.getByRole("table", { name: "Top functions" }).locator('[aria-rowindex="2"]');
    await page.getByRole("button", { name: "Compare" }).click();
    await page.getByRole("menuitem", { name: "With the previous period" }).click();
    await firstRow.filter({ hasText: "price" }).getByText("+50 pp").waitFor();
    assert.match(await firstRow.innerText(), /75%\s+25%/);
    await assertAccessible(page);

    await page.getByRole("button", { name: "Stop comparing" }).click();
    await page.getByText("+50 pp").waitFor({ state: "detached" });
    await firstRow.getByText("75%").waitFor();
    const search = new URLSearchParams({
      query: '{service_name="cart", vcs_ref_head_revision="v1"}',
      baseline_query: '{service_name="cart", vcs_ref_head_revision="v2"}',
    });
    await page.goto(`${server.url}/ui/profiles?${search}`);
    await firstRow.filter({ hasText: "render" }).getByText("+50 pp").waitFor();
  }));

test("a span without samples leads to those of its local root", () =>
  walk(`${server.url}/ui/trace?id=${TRACE_ID}&span=${spanId(2)}`, async (page) => {
    await page.getByRole("link", { name: "CPU profile" }).click();
    await page.getByText("This span has no samples").waitFor();
    await assertAccessible(page);
    await page.getByRole("link", { name: "Show the local root span" }).click();
    await frame(page, "price, 3 s").waitFor();
    assert.equal(await frame(page, "render, 1 s").count(), 0);
    await page.getByRole("button", { name: "Remove the filter" }).click();
    await frame(page, "render, 1 s").waitFor();
  }));

test("markup in a function name stays text, and the screen fits a phone", () =>
  walk(
    `${server.url}/ui/profiles`,
    async (page) => {
      await page.getByRole("button", { name: "cart Service" }).click();
      await page.getByRole("option", { name: "mail" }).click();
      await frame(page, `${MARKUP}, 500 ms`).hover();
      await page.getByRole("tooltip").getByText(MARKUP).waitFor();
      assert.equal(await page.locator('img[src="x"]').count(), 0);
      assert.ok(await page.locator(".screen").evaluate(({ scrollWidth }) => scrollWidth <= innerWidth));
      await assertAccessible(page);
    },
    { viewport: { width: 390, height: 844 }, colorScheme: "dark" },
  ));

test("a tenant without profiles learns how to send them", () =>
  walk(`${server.url}/ui/profiles?tenant=shop`, (page) => page.getByText("Pyroscope SDK").waitFor()));
