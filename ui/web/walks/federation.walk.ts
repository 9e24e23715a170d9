// Selects clusters at a federation's entry point, and stops one of its members.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { msToNanos } from "../src/lib/time";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { poll, startServer, temporaryDirectory } from "./support/server";
import { sendLogs, sendSamples, sendSpans, spanId } from "./support/telemetry";

/** Each screen with its query, and the table that has one row per cluster. */
const SCREENS = [
  ["metrics", "orders", "Series"],
  ["logs", '{service_name="shop"}', "Log lines"],
  ["traces", '{name="order"}', "Traces"],
] as const;

const [eu, us] = await Promise.all([startServer(), startServer()]);
const file = join(temporaryDirectory(), "federation.yaml");
const tenants = { default: "default" };
const members = [
  { name: "hq", local: true, tenants },
  { name: "eu", urls: [eu.url], tenants },
  { name: "us", urls: [us.url], tenants },
];
writeFileSync(file, JSON.stringify({ members }));
const hq = await startServer("--federation", file);
after(async () => {
  await closeBrowser();
  await Promise.all([hq, eu, us].map((server) => server.stop()));
});

const startMs = Date.now() - 60_000;
for (const [index, server] of [hq, eu, us].entries()) {
  const ids = { traceId: String(index + 1).repeat(32), spanId: spanId(1) };
  await sendSamples(server, [`orders ${index + 1} ${startMs}`]);
  await sendLogs(server, { service_name: "shop" }, [[msToNanos(startMs + index), `order ${index}`]]);
  await sendSpans(server, [{ service: "shop", name: "order", ...ids, startMs, durationMs: 5 }]);
}

function screenUrl(screen: string, params: Record<string, string>): string {
  return `${hq.url}/ui/${screen}?${new URLSearchParams(params)}`;
}

function selector(page: Page): Locator {
  return page.getByRole("button", { name: /^Clusters: / });
}

/** Waits until a table has `count` rows, and returns its text. */
async function waitForRows(page: Page, name: string, count: number): Promise<string> {
  const table = page.getByRole("table", { name });
  await table.and(page.locator(`[aria-rowcount="${count + 1}"]`)).waitFor();
  return table.innerText();
}

test("the keyboard selects clusters, and the selection follows to other screens", () =>
  walk(screenUrl("metrics", { q: "orders" }), async (page) => {
    assert.match(await waitForRows(page, "Series", 3), /__cluster__="eu".*__cluster__="hq"/s);
    await selector(page).press("Enter");
    await page.getByRole("menuitemcheckbox", { name: "All clusters", checked: true }).waitFor();
    await assertAccessible(page);
    for (const key of ["End", "Space", "ArrowUp", "Space", "Escape"]) await page.keyboard.press(key);
    assert.doesNotMatch(await waitForRows(page, "Series", 2), /hq/);
    assert.equal(new URL(page.url()).searchParams.get("clusters"), "eu,us");

    await page.getByRole("button", { name: "Request options" }).last().click();
    await page.getByRole("menuitem", { name: "Copy as curl" }).click();
    const command = await poll("the command", () => page.evaluate(() => navigator.clipboard.readText()));
    assert.match(command, /X-Tricord-Clusters: eu,us/);

    await page.getByRole("link", { name: "Logs", exact: true }).click();
    await page.getByRole("button", { name: "Clusters: eu, us" }).waitFor();
    await page.getByRole("table", { name: "Log lines" }).getByText("order 2").waitFor();
    assert.equal(await page.getByText("order 0").count(), 0);
    const traffic = page.waitForRequest(/metrics\/query_range/);
    await page.getByRole("link", { name: "Services", exact: true }).click();
    await page.getByRole("table", { name: "Services" }).getByText("shop").waitFor();
    assert.equal(await (await traffic).headerValue("X-Tricord-Clusters"), "eu,us");
    assert.equal(await page.getByText("local cluster").count(), 0);
    await page.getByRole("link", { name: "Alerts", exact: true }).click();
    await page.getByText("Alerts and rules come only from the local cluster (hq).").waitFor();
  }));

test("log lines show their cluster, which the sidebar filters by", () =>
  walk(screenUrl("logs", { q: '{service_name="shop"}' }), async (page) => {
    await waitForRows(page, "Log lines", 3);
    await page.getByRole("table", { name: "Log lines" }).getByText("us", { exact: true }).waitFor();
    const value = page
      .getByRole("list", { name: "Values of __cluster__" })
      .getByRole("listitem")
      .filter({ hasText: "eu" });
    await value.hover();
    await value.getByRole("button", { name: "Include eu" }).click();
    assert.match(await waitForRows(page, "Log lines", 1), /order 1/);
    assert.equal(new URL(page.url()).searchParams.get("q"), '{service_name="shop", __cluster__="eu"}');
  }));

test("the live tail restarts with the selected clusters", () =>
  walk(screenUrl("logs", { q: '{service_name="shop"}', live: "1" }), async (page) => {
    await waitForRows(page, "Log lines", 3);
    await selector(page).click();
    await page.getByRole("menuitemcheckbox", { name: /^us/ }).click();
    await page.keyboard.press("Escape");
    assert.match(await waitForRows(page, "Log lines", 1), /order 2/);
  }));

test("a link with an unknown cluster offers the remaining selection", () =>
  walk(
    screenUrl("metrics", { q: "orders", clusters: "eu,mars" }),
    async (page) => {
      await page.getByText("has no cluster named mars").waitFor();
      await page.getByRole("button", { name: "Show eu" }).click();
      assert.match(await waitForRows(page, "Series", 1), /__cluster__="eu"/);
    },
    // The requests of the top bar do not wait for the list of clusters.
    { expectsFailedRequests: true },
  ));

test("a server without federation has no selector, and offers to clear a selection", () =>
  walk(
    `${eu.url}/ui/metrics?q=orders&clusters=eu`,
    async (page) => {
      await page.getByRole("button", { name: "Clear the selection" }).click();
      await waitForRows(page, "Series", 1);
      assert.equal(await selector(page).count(), 0);
    },
    { expectsFailedRequests: true },
  ));

test("a stopped member is named until it is deselected or returns", async () => {
  await us.stop();
  await walk(screenUrl("metrics", {}), async (page) => {
    const warning = page.getByText(/Incomplete result: .*cluster us/).first();
    for (const [screen, q, table] of SCREENS) {
      await page.goto(screenUrl(screen, { q }));
      await waitForRows(page, table, 2);
      await warning.waitFor();
    }
    await selector(page).click();
    await page.getByRole("menuitemcheckbox", { name: /^us Unavailable/ }).waitFor();
    await assertAccessible(page);
    await page.getByRole("menuitemcheckbox", { name: /^eu/ }).click();
    await page.keyboard.press("Escape");
    await waitForRows(page, "Traces", 1);
    await warning.waitFor({ state: "detached" });

    await page.goBack();
    await page.getByRole("button", { name: "Clusters: All clusters, 1 unavailable" }).waitFor();
    await us.restart();
    await poll("the complete result", async () => {
      await page.getByRole("button", { name: "Refresh" }).click();
      await settle(page);
      return (await warning.count()) === 0;
    });
    await waitForRows(page, "Traces", 3);
  });
});
