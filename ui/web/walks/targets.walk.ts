// Walks through scrape pools and healthy, failing and dropped targets.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { after, test } from "node:test";
import { assertAccessible, closeBrowser, walk } from "./support/browser";
import { poll, startServer, temporaryDirectory } from "./support/server";

const exporter = createServer((request, response) => {
  response.writeHead(request.url === "/metrics" ? 200 : 503, { "Content-Type": "text/plain; version=0.0.4" });
  response.end("queue_length 7\n");
}).listen(0, "127.0.0.1");
await once(exporter, "listening");
const address = `127.0.0.1:${(exporter.address() as AddressInfo).port}`;
const config = join(temporaryDirectory(), "prometheus.yml");
writeFileSync(
  config,
  `global: {scrape_interval: 1s}
scrape_configs:
- job_name: mail
  static_configs:
  - {targets: ['${address}'], labels: {zone: east}}
  - {targets: ['${address}'], labels: {zone: west}}
  relabel_configs:
  - {source_labels: [zone], regex: west, action: drop}
- job_name: search
  metrics_path: /broken
  static_configs: [{targets: ['${address}']}]
`,
);
const server = await startServer("--scrape-config", config);
after(async () => {
  await closeBrowser();
  await server.stop();
  exporter.close();
});

test("targets are listed with failing ones first, and lead to their up series", async () => {
  await poll("the first scrapes", async () => {
    const targets = await (await fetch(`${server.url}/api/v1/targets`)).text();
    return targets.includes('"health":"up"') && targets.includes('"health":"down"');
  });
  await walk(`${server.url}/ui/targets`, async (page) => {
    const pools = page.getByRole("table", { name: "Scrape pools" });
    const targets = page.getByRole("table", { name: "Targets" });
    const details = page.getByRole("complementary", { name: "Target" });
    await pools.locator('[aria-rowindex="2"]').getByText("search").waitFor();
    await targets
      .locator('[aria-rowindex="2"]')
      .getByText(/\b503\b/)
      .waitFor();
    await assertAccessible(page);

    await page.getByRole("radio", { name: "Dropped" }).click();
    await targets.getByText("zone=west").click();
    await details.getByText("drop this target").waitFor();
    await details.getByRole("button", { name: "Close" }).click();

    await page.getByRole("radio", { name: "Down" }).click();
    await pools.getByText("mail").click();
    await page.getByText("No targets match").waitFor();
    await page.getByRole("button", { name: "Show all pools" }).click();
    await page.getByRole("radio", { name: "All" }).click();
    await page.getByRole("searchbox").fill("zone=east");
    await page.reload();
    await page.getByRole("region", { name: "Active targets" }).getByText("1 of 2").waitFor();

    await targets.getByText("zone=east").click();
    await details.getByText("__metrics_path__").waitFor();
    await assertAccessible(page);
    await details.getByRole("link", { name: "Query up" }).click();
    await page.waitForURL(/\/ui\/metrics/);
    const query = new URL(page.url()).searchParams.get("q");
    assert.equal(query, `up{instance="${address}", job="mail", zone="east"}`);
  });
});

test("another tenant sees how to start scraping", () =>
  walk(`${server.url}/ui/targets?tenant=shop`, async (page) => {
    await page.getByText("--scrape-config 'shop@prometheus.yml'").waitFor();
    await assertAccessible(page);
  }));
