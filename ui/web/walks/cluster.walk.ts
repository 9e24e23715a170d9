// Walk 9: stops the only replica of some shards. The affected panels warn, and recover when it returns.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Page } from "playwright-core";
import { msToNanos } from "../src/lib/time";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { startCluster } from "./support/cluster";
import { poll } from "./support/server";
import { sendLogs, sendSamples, sendSpans } from "./support/telemetry";

const WARNING = /Incomplete result: .*shard/;
/** Each screen with its query, and the table of its main panel. */
const SCREENS = [
  ["metrics", "orders", "Series"],
  ["logs", '{service_name=~".+"}', "Log lines"],
  ["traces", "{}", "Traces"],
  ["sql", "SELECT line FROM logs", "Rows"],
] as const;
/** Enough series, streams and traces for every data node to get some. */
const IDS = Array.from({ length: 24 }, (_, index) => String(index + 1));

const cluster = await startCluster();
after(async () => {
  await closeBrowser();
  await cluster.stop();
});

const startMs = Date.now() - 60_000;
await sendSamples(
  cluster.ingester,
  IDS.map((id) => `orders{shop="${id}"} 1 ${startMs}`),
);
for (const id of IDS)
  await sendLogs(cluster.ingester, { service_name: `shop-${id}` }, [[msToNanos(startMs), "open"]]);
await sendSpans(
  cluster.ingester,
  IDS.map((id) => ({
    service: "shop",
    name: "order",
    traceId: id.padStart(32, "a"),
    spanId: id.padStart(16, "b"),
    startMs,
    durationMs: 5,
  })),
);

async function countRows(page: Page, table: string): Promise<number> {
  return Number(await page.getByRole("table", { name: table }).getAttribute("aria-rowcount")) - 1;
}

test("panels warn about missing shards, the status shows the cause, and both recover", () =>
  walk(`${cluster.url}/ui/status`, async (status) => {
    const node = cluster.dataNodes[0].process;
    await status.getByText("8 healthy").waitFor();
    await node.kill();
    await status.getByRole("alert").getByText("Failing").waitFor();
    await status.getByRole("table", { name: "Shards" }).getByText("Down").first().waitFor();
    assert.match(
      await status.getByRole("table", { name: "Data nodes" }).getByRole("row").nth(1).innerText(),
      /Unreachable/,
    );
    await assertAccessible(status);

    const opened: [Page, string][] = [];
    for (const [screen, q, table] of SCREENS) {
      const page = await status.context().newPage();
      await page.goto(`${cluster.url}/ui/${screen}?${new URLSearchParams({ q })}`);
      const panel = page.getByRole("region").filter({ has: page.getByRole("table", { name: table }) });
      await panel.getByText(WARNING).waitFor();
      await page.getByRole("banner").getByText("Partial data").waitFor();
      assert.ok((await countRows(page, table)) < IDS.length);
      opened.push([page, table]);
    }

    node.start();
    await status.getByText("8 healthy").waitFor();
    for (const [page, table] of opened) {
      await poll(`the complete ${table} table`, async () => {
        await page.getByRole("button", { name: "Refresh" }).click();
        await page.locator("[aria-busy=true]").first().waitFor({ state: "detached" });
        return (await page.getByText(WARNING).count()) === 0 && (await countRows(page, table)) === IDS.length;
      });
    }
  }));

test("the cluster status is marked as stale while the server does not respond", () =>
  walk(
    `${cluster.url}/ui/status`,
    async (page) => {
      await page.getByRole("table", { name: "Other processes" }).getByText("ingester").waitFor();
      await settle(page);
      await cluster.proxy.process.kill();
      await page.getByText("Cannot reach the Tricord server").waitFor();
      await page.getByText("Stale data").waitFor();
      assert.equal(await countRows(page, "Data nodes"), 2);
      cluster.proxy.process.start();
      await page.getByText("Stale data").waitFor({ state: "detached" });
    },
    { expectsFailedRequests: true },
  ));
